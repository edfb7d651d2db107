"""Changes that clients send again are made once. `test_store_model` covers all combinations."""

from __future__ import annotations

import cbor2

from fileserver.model.errors import (
    NOT_FOUND,
    STAGING_LOST,
    Invalid,
    OutcomeUnknown,
    Reason,
    WrongVersion,
)
from fileserver.store.formats.snapshot_chunks import CLIENTS
from fileserver.store.tables.clients import CLIENT_BYTES
from tests.stage6_speed.counting import peak_bytes
from tests.support.store.commands import (
    SECOND_US,
    append,
    cas,
    content_of_file,
    delete,
    new_store,
    once,
    part,
    restored,
    run,
    together,
    write,
)

HOUR_US = 3600 * SECOND_US


def test_a_change_that_is_sent_again_has_the_same_result() -> None:
    store = new_store()
    for _ in range(3):
        assert run(store, once(b"anna", 1, append(b"log", b"x"))) == [1]
    assert content_of_file(store, b"log") == b"x"
    assert run(store, once(b"anna", 2, append(b"log", b"y"))) == [2]


def test_a_refusal_and_a_deletion_are_results_too() -> None:
    store = new_store()
    assert run(store, once(b"anna", 1, cas(b"x", 7, b"new"))) == [NOT_FOUND]
    run(store, write(b"x"))
    assert run(store, once(b"anna", 1, cas(b"x", 7, b"new"))) == [NOT_FOUND]
    assert run(store, once(b"anna", 2, delete(b"x"))) == run(store, once(b"anna", 2, delete(b"x"))) == [0]


def test_a_late_copy_of_an_earlier_change_is_refused() -> None:
    store = new_store()
    run(store, once(b"anna", 1, write(b"x", b"old")))
    run(store, once(b"anna", 5, write(b"x", b"new")))
    assert run(store, once(b"anna", 1, write(b"x", b"old"))) == [Invalid(Reason.NUMBER_PASSED, (5,))]
    assert content_of_file(store, b"x") == b"new"


def test_a_client_is_forgotten_an_hour_after_its_last_change() -> None:
    store = new_store()
    run(store, once(b"anna", 1, write(b"x")))
    assert run(store, once(b"anna", 2, write(b"x")), clock_us=HOUR_US - 1) == [2]
    assert run(store, once(b"anna", 2, write(b"x")), clock_us=2 * HOUR_US - 2) == [2]
    assert run(store, once(b"anna", 2, write(b"x")), clock_us=2 * HOUR_US - 1) == [
        OutcomeUnknown(Reason.CLIENT_UNKNOWN)
    ]
    assert run(store, once(b"anna", 1, write(b"x"))) == [3]


def test_a_change_whose_upload_was_lost_can_be_sent_again() -> None:
    store = new_store()
    assert run(store, once(b"anna", 1, write(b"x", 7))) == [STAGING_LOST]
    assert run(store, part(7, b"big"), once(b"anna", 1, write(b"x", 7))) == [0, 1]


def test_the_upload_of_a_repeated_change_is_dropped() -> None:
    store = new_store()
    for _ in range(2):
        assert run(store, part(7, b"big"), once(b"anna", 1, write(b"x", 7))) == [0, 1]
    assert run(store, write(b"y", 7)) == [STAGING_LOST]


def test_snapshots_have_the_clients() -> None:
    store = new_store()
    for number in range(3000):
        run(store, once(b"%d" % number, 1, write(b"x") if number % 2 else cas(b"x", 7)))
    copy = restored(store.snapshot())
    assert copy.state_hash() == store.state_hash()
    assert list(copy.snapshot()) == list(store.snapshot())
    assert run(copy, once(b"7", 1, write(b"x"))) == run(store, once(b"7", 1, write(b"x"))) == [4]
    assert run(copy, once(b"8", 1, write(b"x"))) == [WrongVersion(4)]


def test_forgotten_clients_take_no_memory_for_long() -> None:
    """Snapshots show what is kept. Each hour has as many new clients as the one before."""
    store = new_store()
    for hour in range(6):
        for number in range(1000):
            run(store, once(b"%d/%d" % (hour, number), 1, write(b"x")), clock_us=hour * HOUR_US)
    chunks = map(cbor2.loads, store.snapshot())
    assert sum(len(chunk[1]) for chunk in chunks if chunk[0] == CLIENTS) < 2500


def test_one_change_of_a_batch_that_was_made_before() -> None:
    """Its neighbours are made, and remembered, even if one client has several."""
    store = new_store()
    run(store, *(once(client, 1, append(client, b"1")) for client in (b"anna", b"ben")))
    changes = (
        (once(b"anna", 2, write(b"anna", b"2"))),
        (once(b"anna", 3, write(b"anna", b"3"))),
        (once(b"new", 1, write(b"new", b"1"))),
        (once(b"ben", 1, write(b"ben", b"again"))),
    )
    assert run(store, *changes) == [3, 4, 5, 2]
    assert run(store, *changes) == [Invalid(Reason.NUMBER_PASSED, (3,)), 4, 5, 2]
    assert [content_of_file(store, name) for name in (b"anna", b"ben")] == [b"3", b"1"]


def test_writes_with_and_without_an_identity_in_one_batch() -> None:
    store = new_store()
    changes = (write(b"x"), once(b"anna", 1, write(b"y")), write(b"x"), once(b"anna", 2, write(b"z")))
    assert run(store, *changes) == [1, 2, 3, 4]
    assert run(store, *changes) == [5, Invalid(Reason.NUMBER_PASSED, (2,)), 6, 4]


def test_a_new_client_inherits_nothing_from_a_forgotten_one() -> None:
    store = new_store()
    run(store, once(b"anna", 1, write(b"x")), once(b"anna", 9, write(b"x")))
    snapshot = store.snapshot()
    assert run(store, once(b"ben", 1, write(b"x")), once(b"ben", 2, write(b"x")), clock_us=HOUR_US) == [3, 4]
    assert run(store, once(b"anna", 10, write(b"x"))) == [OutcomeUnknown(Reason.CLIENT_UNKNOWN)]
    assert run(restored(snapshot), once(b"anna", 9, write(b"x"))) == [2]


def test_a_client_that_keeps_writing_is_forgotten_an_hour_after_its_last_change() -> None:
    store = new_store()
    for number in range(1, 6):
        assert run(store, once(b"anna", number, write(b"x")), clock_us=number * HOUR_US // 3) == [number]
    last_us = store.clock_us
    assert run(store, once(b"anna", 5, write(b"x")), clock_us=last_us + HOUR_US - 1) == [5]
    assert run(store, once(b"anna", 6, write(b"x")), clock_us=last_us + HOUR_US) == [
        OutcomeUnknown(Reason.CLIENT_UNKNOWN)
    ]


def test_a_transaction_whose_upload_was_lost_can_be_sent_again() -> None:
    store = new_store()
    whole = together(write(b"a", b"one"), write(b"b", b"two"), staging=7)
    assert run(store, once(b"anna", 1, whole)) == [STAGING_LOST]
    assert run(store, part(7, b"onetwo"), once(b"anna", 1, whole)) == [0, 2]
    assert content_of_file(store, b"b") == b"two"


def test_the_estimate_leaves_out_forgotten_clients() -> None:
    clients = new_store().clients
    for number in range(10_000):
        clients.record(b"%d" % number, 1, 0, number * SECOND_US // 10)
    assert clients.estimate_bytes(1000 * SECOND_US) == 10_000 * CLIENT_BYTES
    assert 5000 <= clients.estimate_bytes(4100 * SECOND_US) / CLIENT_BYTES < 6100
    assert clients.estimate_bytes(4600 * SECOND_US) == 0


def test_a_snapshot_does_not_copy_the_clients() -> None:
    store = new_store()
    for number in range(10_000):
        store.clients.record(b"%d" % number, 1, 0, 0)
    assert peak_bytes(lambda: store.snapshot().close()) < 60_000


def test_a_snapshot_has_the_clients_as_they_were_when_it_began() -> None:
    store = new_store()
    clients = store.clients
    for number in range(3000):
        clients.record(b"%d" % number, 1, number, 0)
    expected, snapshot = [*store.snapshot()], store.snapshot()
    for number in (2, 3):
        clients.record(b"1500", number, 0, 1)
        assert clients.record_all([b"2500", b"new %d" % number], [number, 1], range(2), 1)
    for number in range(2000):
        clients.record(b"later %d" % number, 1, 0, HOUR_US)
    assert len(clients) == 2004
    assert [*snapshot] == expected
