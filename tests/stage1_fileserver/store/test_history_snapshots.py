"""The history in snapshots, with and without contents, and damaged."""

from __future__ import annotations

import lzma
import tracemalloc
from pathlib import Path
from typing import Any

import cbor2
import pytest

from fileserver.model.access.users import Author
from fileserver.model.commands import ForgetContent, Proposal, Purge, SetRule, Write
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.keeping.kept import RuleState
from fileserver.store.formats.snapshot_chunks import (
    ATTRIBUTES,
    CHANGES,
    CLIENTS,
    FLAGGED,
    HISTORY,
    LINEAGE,
    SPANS,
    WRITES,
    BadSnapshot,
)
from fileserver.store.store import Store
from fileserver.store.tables.history import search
from fileserver.store.tables.history.history import GRACE_US, History
from tests.support.store.commands import (
    append,
    by,
    delete,
    new_store,
    propose,
    rename,
    restored,
    run,
    write,
)


def listed(store: Store) -> list[Any]:
    history = store.history
    return [*history.changes(history.first_version, history.next_version)]


def test_contents_that_are_gone_stay_gone() -> None:
    """The oldest changes of each kind have lost their contents, and the others not."""
    store = new_store(History(3000))
    run(store, write(b"a", b"x" * 900), write(b"b", b"x" * 900))
    run(store, append(b"log", b"1"))
    run(store, write(b"a", b"x" * 900, exptime=9))
    run(store, append(b"log", b"2"), delete(b"b"))
    run(store, write(b"a", b"y" * 900), write(b"c", b"y" * 900))
    copy = restored(store.snapshot())
    assert store.history.first_with_content > 3
    assert listed(copy) == listed(store)
    assert copy.saved_history_bytes == 3000
    copy.history.limit_bytes = 3000  # Snapshots record it.
    assert list(copy.snapshot()) == list(store.snapshot())


def test_writes_keep_their_clients_and_deadlines() -> None:
    store = new_store()
    run(store, by(Author(b"anna"), write(b"a", b"1")), write(b"a", b"2", exptime=1))
    chunks = list(store.snapshot())
    assert [(event.client, event.deadline_us) for event in listed(restored(chunks))] == [(b"anna", 0), (b"", 10**6)]


def test_a_series_of_appends_goes_bit_by_bit() -> None:
    store = new_store(History(1000))
    for _ in range(5):
        run(store, append(b"log", b"x" * 100))
    assert 1 < store.history.first_with_content < 5
    run(store, write(b"other", b"x" * 800))
    assert store.history.first_with_content >= 6
    run(store, append(b"log", b"more"))
    assert store.history.file(7).content == b"x" * 500 + b"more"


@pytest.mark.parametrize(
    "chunk",
    [
        pytest.param([CHANGES, [["name"], [b""], [0], 0]], id="text as a name in a run of writes"),
        pytest.param([CHANGES, [1, "name", b"", 0, 0, 0, 0, b""]], id="text as a name"),
        pytest.param([CHANGES, [1, b"name", b"xy", 0, 1, 0, 0, b""]], id="a content of another size"),
        pytest.param([CHANGES, [2, b"name", b"", 0, 0, 0, 0, b""]], id="an unknown kind of event"),
        pytest.param([CHANGES, [1, b"name", 0, 0, 0, 0, 0, b""]], id="the content of a file that doesn't exist"),
        pytest.param([WRITES, [[b"a"], [b""], [0], 0, [], [b"anna", b"bob"]]], id="more clients than writes"),
        pytest.param([ATTRIBUTES, [b"x", ["key", 5]]], id="a number as an attribute"),
        pytest.param([ATTRIBUTES, [b"x", ["key", "value"]]], id="attributes of a file that doesn't exist"),
        pytest.param([HISTORY, 1, 1, 1, 0], id="a second head"),
        pytest.param([LINEAGE, 1, 0, 5, 1], id="an append without its content"),
        pytest.param([CLIENTS, ["anna"], b"\1" + b"\0" * 7, 0, [1]], id="text as a client"),
        pytest.param([FLAGGED, [b"x"], 0], id="flags that are 0"),
    ],
)
def test_damaged_chunks(chunk: list[Any]) -> None:
    restore = new_store().begin_restore()
    for good in list(new_store().snapshot())[:-1]:
        restore.feed(good)
    with pytest.raises(BadSnapshot):
        restore.feed(cbor2.dumps(chunk))


def test_changes_without_a_head() -> None:
    restore = new_store().begin_restore()
    restore.feed(next(new_store().snapshot()))
    with pytest.raises(BadSnapshot, match="head of the history"):
        restore.feed(cbor2.dumps([CHANGES]))


def test_a_restored_store_keeps_to_the_limits_of_its_own_history() -> None:
    stores = new_store(History(1000, changes_min=10)), new_store(History(1000, changes_min=10))
    run(stores[0], write(b"a", b"x"))
    restore = stores[1].begin_restore()
    for chunk in stores[0].snapshot():
        restore.feed(chunk)
    restore.finish()
    for store in stores:
        for _ in range(300):
            run(store, write(b"a", b"x"))
    assert stores[1].history.first_version == stores[0].history.first_version > 1


def test_changes_that_release_0_2_left_in_an_empty_history_are_dropped() -> None:
    store = new_store(cluster_version=1)
    run(store, write(b"large", bytes(300_000)), write(b"large", b"small"), append(b"log", b"line"))
    run(store, append(b"ended", b"line"), delete(b"ended"))
    head = cbor2.dumps((HISTORY, 6, 6, 6, 2))  # As after history_bytes was set to 0.
    copy = restored([head if cbor2.loads(chunk)[0] == HISTORY else chunk for chunk in store.snapshot()])
    assert (copy.state_hash(), list(copy.history.changes(1, 9))) == (store.state_hash(), [])


def pair() -> Proposal:
    return Proposal((Write(b"a", b""), Write(b"b", b"")), is_transaction=True)


@pytest.mark.full
def test_transactions_are_kept_as_long_as_their_changes() -> None:
    store = new_store(History(1_100_000))
    for _ in range(3000):
        run(store, pair(), write(b"c", b""))
    history = restored(store.snapshot()).history
    assert history.transactions is not None
    assert history.transactions == store.history.transactions
    assert 1 < history.first_version <= history.transactions.bounds[1]
    assert [*map(history.transactions.end_of, range(8995, 9001))] == [8996, 8996, 8997, 8999, 8999, 9000]


@pytest.mark.parametrize("bounds", [[], [1], [2, 1], [1, 3], [1, "2"]])
def test_damaged_transactions(bounds: list[Any]) -> None:
    store = new_store()
    run(store, pair())
    *chunks, _, rows, end = store.snapshot()
    damaged = [cbor2.dumps((SPANS, *bounds))] if bounds else []
    with pytest.raises(BadSnapshot):
        restored([*chunks, *damaged, rows, end])


def test_transactions_that_the_history_does_not_announce() -> None:
    *chunks, end = new_store(cluster_version=1).snapshot()
    with pytest.raises(BadSnapshot, match="unexpected"):
        restored([*chunks, cbor2.dumps((SPANS, 1, 2)), end])


def test_large_content_in_the_history_of_release_0_3_gets_its_own_budget() -> None:
    store = restored(cbor2.loads(lzma.decompress((Path(__file__).parent / "history-4e90a439.cbor.xz").read_bytes())))
    large = PIECE_BYTES + 1
    for history in store.history, restored(store.snapshot()).history:
        assert (history.small_bytes, history.lineages.large_bytes) == (5 * 150 + 4, 3 * large + 6)
        assert search.replaced_file(history, b"old", 1).size == large + 3
        assert [history.file(version).size for version in (2, 3, 4, 6)] == [large + 1, large + 2, large, 4]
    run(store, propose(ForgetContent(6)))
    assert [*map(store.history.has_content, (2, 3, 4, 6))] == [False, False, True, True]


@pytest.mark.parametrize("later_files", [1, 3])
def test_a_log_of_release_0_3_brings_back_no_blob_that_it_has_removed(later_files: int) -> None:
    store, large = new_store(History(3 * PIECE_BYTES), cluster_version=2), bytes(PIECE_BYTES + 1)
    run(store, write(b"a", large), delete(b"a"), *[write(b"%d" % each, large) for each in range(later_files)])
    store.upgrade(3)
    assert store.history.has_content(1) is (later_files == 1)


@pytest.mark.parametrize("cluster_version", [2, 3, 4])
def test_a_server_that_missed_the_upgrade_from_release_0_3_gets_the_same_history(cluster_version: int) -> None:
    store, large = new_store(History(3 * PIECE_BYTES), cluster_version), bytes(PIECE_BYTES + 1)
    run(store, write(b"a", large), delete(b"a"), *[write(b"%d" % each, large) for each in range(3)])
    late = new_store(History(3 * PIECE_BYTES), cluster_version=2)
    restore = late.begin_restore()
    for chunk in store.snapshot():
        restore.feed(chunk)
    restore.finish()
    late.upgrade(cluster_version)
    for each in store, late:
        each.advance(each.clock_us)  # Like every entry that raises the version.
        each.upgrade(4)
        assert each.history.has_content(1) is (cluster_version > 2)


@pytest.mark.parametrize("cluster_version", [3, 4])
@pytest.mark.parametrize("loss", [write(b"a"), append(b"a", b"x"), delete(b"a")])
def test_attributes_are_in_snapshots_until_they_are_purged(cluster_version: int, loss: Proposal) -> None:
    """Release 0.4.0 couldn't read them."""
    store, private = new_store(cluster_version=cluster_version), (("checksum-x", "secret"), ("mode", "33152"))
    run(store, propose(Write(b"a", b"old", 0, private)))
    run(store, loss, write(b"other"))
    history = restored(store.snapshot()).history
    assert search.with_details(history, b"a", history.file(1)).attributes == (private if cluster_version == 4 else ())
    run(store, propose(Purge(b"a")))
    assert b"secret" not in b"".join(store.snapshot())


def test_replaced_attributes_count_against_the_limit() -> None:
    store = new_store(History(50_000))
    run(store, *[propose(Write(b"a", b"", 0, (("note", f"{each:8000}"),))) for each in range(100)])
    store.advance(GRACE_US)
    assert 40_000 < sum(map(len, store.snapshot())) < 100_000


@pytest.mark.parametrize("has_rule", [False, True])
def test_content_of_kept_versions_and_renamed_files_is_loaded_once(has_rule: bool) -> None:
    store, names, size = new_store(), [b"%d" % number for number in range(50)], 20_000
    if has_rule:
        run(store, propose(SetRule(b"", int(RuleState.KEEPING), 0, 2)))
    run(store, *[write(name, name.ljust(size), flags=int(name) % 2) for name in names])
    run(store, *[delete(name) if has_rule else rename(name, b"new" + name) for name in names])
    chunks = [*store.snapshot()]
    tracemalloc.start()
    try:
        copy = restored(chunks)
        loaded_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert listed(copy) == listed(store)
    assert loaded_bytes < 1.4 * size * len(names)
