"""Expiry: which files expire when, and in steps if there are many."""

from __future__ import annotations

import pytest

from fileserver.model.commands import CopyStaging, Proposal, Staged, Write
from fileserver.model.content.contents import PIECE_BYTES, as_content
from fileserver.model.errors import STAGING_LOST
from fileserver.model.events import EventKind
from fileserver.model.files import remaining_seconds
from fileserver.store import store as store_module
from fileserver.store.invariants.check import check_invariants
from fileserver.store.store import Store
from fileserver.store.tables.files.file_table import DUE_FILES_SEARCHED
from fileserver.store.tables.history.history import History
from tests.support.store.commands import (
    SECOND_US,
    append,
    cas,
    content_of_file,
    delete,
    new_store,
    part,
    propose,
    quota,
    restored,
    run,
    touch,
    write,
)

pytestmark = pytest.mark.core


def test_a_file_exists_until_its_deadline() -> None:
    store = new_store()
    run(store, write(b"x", b"1", exptime=2), clock_us=5)
    assert store.next_deadline_us() == 5 + 2 * SECOND_US
    store.advance(4 + 2 * SECOND_US)
    assert content_of_file(store, b"x") == b"1"
    assert store.version == 1
    store.advance(5 + 2 * SECOND_US)
    assert store.lookup(b"x") is None
    assert (store.version, store.files, store.bytes) == (2, 0, 0)
    assert store.next_deadline_us() is None


def test_each_expiry_takes_a_version_before_the_batch_that_comes_with_it() -> None:
    store = new_store()
    run(store, write(b"late", exptime=3), write(b"early", exptime=1), write(b"stays"))
    assert run(store, write(b"next"), clock_us=3 * SECOND_US) == [6]
    assert [store.lookup(name) is None for name in (b"late", b"early", b"stays")] == [True, True, False]


def test_an_expired_file_is_absent_for_the_commands_of_the_same_batch() -> None:
    store = new_store()
    run(store, write(b"x", b"old", exptime=1))
    assert run(store, cas(b"x", 0, b"new"), append(b"x", b"er"), clock_us=SECOND_US) == [3, 4]
    assert content_of_file(store, b"x") == b"newer"


def test_the_clock_never_goes_back() -> None:
    store = new_store()
    store.advance(5 * SECOND_US)
    store.advance(3 * SECOND_US)
    assert run(store, write(b"x", exptime=1), clock_us=SECOND_US) == [1]
    assert store.clock_us == 5 * SECOND_US
    assert store.next_deadline_us() == 6 * SECOND_US


def test_write_and_cas_replace_the_expiry() -> None:
    store = new_store()
    run(store, write(b"x", exptime=1), write(b"x"), write(b"y", exptime=1), cas(b"y", 3))
    assert store.next_deadline_us() is None
    run(store, write(b"x", exptime=9), write(b"x", exptime=4))
    assert store.next_deadline_us() == 4 * SECOND_US


def test_append_keeps_the_expiry_unless_it_sets_one() -> None:
    store = new_store()
    run(store, append(b"x", b"1"), append(b"y", b"1", exptime=7), write(b"z", exptime=5))
    assert store.next_deadline_us() == 5 * SECOND_US
    run(store, append(b"y", b"2"), append(b"z", b"2", exptime=0), clock_us=SECOND_US)
    assert store.next_deadline_us() == 7 * SECOND_US
    run(store, append(b"y", b"3", exptime=2), clock_us=SECOND_US)
    assert store.next_deadline_us() == 3 * SECOND_US


def test_a_batch_of_writes_ends_the_expiry_of_its_files_only() -> None:
    store, other = new_store(), new_store()
    names = [b"%d" % number for number in range(20)]
    run(store, *(write(name, exptime=5 + int(name)) for name in names))
    run(other, *(write(name) for name in names))
    for each in (store, other):
        run(each, *(write(name) for name in names[:18]))
    assert store.next_deadline_us() == 23 * SECOND_US
    assert store.state_hash() != other.state_hash()
    for each in (store, other):
        run(each, write(names[18]), write(names[19]))
    assert store.next_deadline_us() is None
    assert store.state_hash() == other.state_hash()


def test_touch_changes_the_expiry_and_nothing_else() -> None:
    store = new_store()
    run(store, write(b"x", b"content", exptime=5))
    before = store.lookup(b"x")
    assert before is not None
    assert run(store, touch(b"x", 9), clock_us=SECOND_US) == [1]
    after = store.lookup(b"x")
    assert after is not None
    assert after == before._replace(deadline_us=10 * SECOND_US)
    assert run(store, touch(b"x", 0)) == [1]
    assert store.next_deadline_us() is None
    assert store.version == 1


def test_a_file_expires_at_its_last_deadline_only() -> None:
    store = new_store()
    for exptime in range(1, 500):
        run(
            store, write(b"x", exptime=1000 - exptime), touch(b"x", exptime), write(b"y", exptime=exptime), delete(b"y")
        )
    version = store.version
    store.advance(499 * SECOND_US - 1)
    assert (store.version, store.files) == (version, 1)
    store.advance(1000 * SECOND_US)
    assert (store.version, store.files) == (version + 1, 0)


def test_the_last_deadline_that_is_due_among_some_files() -> None:
    store = new_store()
    run(store, write(b"a/1", exptime=1), write(b"a/2", exptime=2), write(b"b", exptime=3), write(b"a/3", exptime=9))
    prefixes = (b"a/",), (b"a/1", b"c"), (b"",), (b"c",), ()
    assert [store.table.last_due_us(each, 3 * SECOND_US) // SECOND_US for each in prefixes] == [2, 1, 3, 0, 0]
    assert store.table.last_due_us((b"",), SECOND_US - 1) == 0
    run(store, *(write(b"b%d" % number, exptime=3) for number in range(DUE_FILES_SEARCHED)))
    assert store.table.last_due_us((b"c",), 4 * SECOND_US) == 3 * SECOND_US, "too many are due to search them"


@pytest.mark.parametrize("history_bytes", [0, 3000, 64 << 20])
def test_expiring_files_of_all_kinds_costs_the_history_and_quotas_as_much_as_deleting_them(history_bytes: int) -> None:
    contents = {b"small": b"x", b"n" * 400: b"x", b"medium": bytes(5000), b"large": as_content(bytes(PIECE_BYTES + 1))}
    expiring = new_store(History(history_bytes))
    deleting = new_store(History(history_bytes))
    for store in (expiring, deleting):
        run(store, quota(b"", files=10), *(write(name, content, 1, flags=7) for name, content in contents.items()))
        run(store, append(b"log", b"first", exptime=1), append(b"log", b"second"))
    run(deleting, *map(delete, contents), delete(b"log"))
    for store in (expiring, deleting):
        store.advance(SECOND_US)
        check_invariants(store)
    assert expiring.state_hash() == deleting.state_hash()
    assert expiring.history.size_bytes == deleting.history.size_bytes


def test_thousands_of_expiries_reach_the_history_in_order() -> None:
    store = new_store()
    names = [b"%d" % (number * 37 % 2500) for number in range(2500)]
    run(store, *(write(name, exptime=1) for name in names[:2400]))
    run(store, *(write(name, exptime=2) for name in names[2400:]))
    assert store.count(b"") == 2500
    store.advance(SECOND_US)
    assert store.count(b"") == 100
    assert store.table.count_due(2 * SECOND_US) == 100
    events = store.history.changes(2501, store.version + 1)
    assert [(event.kind, event.name) for event in events] == [(EventKind.EXPIRE, name) for name in names[:2400]]
    check_invariants(store)


class TestManyAtOnce:
    """Files expire in steps, so that a server can send heartbeats in between."""

    FILES = 100

    @pytest.fixture(autouse=True)
    def small_steps(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(store_module, "EXPIRED_AT_ONCE", 7)

    def filled(self, others: int) -> Store:
        """A store with 100 files that expire after one second, one that expires later, and others that never do."""
        store = new_store()
        run(store, *(write(b"%03d-stays" % number, b"stays") for number in range(others)))
        run(store, *(write(b"%03d" % (number * 37 % self.FILES), b"x", exptime=1) for number in range(self.FILES)))
        run(store, write(b"later", exptime=2))
        return store

    @pytest.mark.parametrize("others", [0, 50, 900])
    def test_the_result_is_the_same_as_in_one_step(self, others: int) -> None:
        store, at_once = self.filled(others), self.filled(others)
        view = store.view()
        before = store.state_hash()
        steps = 0
        while not store.begin_to_advance(SECOND_US):
            steps += 1
            assert store.files == others + 1 + self.FILES - 7 * steps
            assert store.state_hash() == before
        assert steps == self.FILES // 7
        store.advance(SECOND_US)
        at_once.advance(SECOND_US)
        assert store.version == others + 2 * self.FILES + 1
        assert store.state_hash() == at_once.state_hash() != before
        assert store.view().next_slice(1000) == at_once.view().next_slice(1000)
        assert store.next_deadline_us() == 2 * SECOND_US
        assert len(view.next_slice(2000)) == others + self.FILES + 1

    def test_files_expire_in_order_of_deadline_then_version(self) -> None:
        store = new_store()
        run(store, *(write(b"%d" % number, exptime=1 + (number < 7)) for number in range(21)))
        assert not store.begin_to_advance(2 * SECOND_US)
        assert not store.begin_to_advance(2 * SECOND_US)
        assert [int(name) for name, _ in store.view().next_slice(100)] == list(range(7))

    def test_a_few_expire_when_the_clock_advances(self) -> None:
        store = new_store()
        run(store, write(b"a", exptime=1), write(b"b", exptime=1), write(b"c"))
        assert store.begin_to_advance(SECOND_US // 2)
        assert store.begin_to_advance(SECOND_US)
        assert store.files == 3
        store.advance(SECOND_US)
        assert store.files == 1

    def test_a_restore_ends_it(self) -> None:
        store, other = self.filled(0), new_store()
        assert not store.begin_to_advance(SECOND_US)
        restore = store.begin_restore()
        for chunk in other.snapshot():
            restore.feed(chunk)
        restore.finish()
        assert store.state_hash() == other.state_hash()


class TestIdleStagings:
    """A dead server can't drop the content that it was staging."""

    HOUR_US = 3600 * SECOND_US

    def test_each_piece_gives_another_hour(self) -> None:
        store = new_store()
        run(store, part(1, b"slow "), part(2, b"dead"))
        store.advance(self.HOUR_US - 1)
        run(store, part(1, b"but alive"), propose(CopyStaging(1, 3)))
        store = restored(store.snapshot())
        assert store.next_deadline_us() == self.HOUR_US
        store.advance(2 * self.HOUR_US - 2)
        assert run(store, write(b"a", 1), write(b"b", 2)) == [1, STAGING_LOST]
        assert content_of_file(store, b"a") == b"slow but alive"
        store.advance(2 * self.HOUR_US - 1)
        assert (store.stagings.staged(), store.next_deadline_us()) == ([], None)

    def test_the_pieces_after_a_long_pause_make_no_file(self) -> None:
        store = new_store()
        run(store, part(1, b"first"))
        store.advance(self.HOUR_US)
        whole = Proposal((Write(b"a", b""),), staged=Staged(1, (len(b"firstlast"),)))
        assert run(store, part(1, b"last"), whole) == [0, STAGING_LOST]

    def test_the_hour_begins_with_cluster_version_3(self) -> None:
        store = new_store(cluster_version=2)
        run(store, part(1, b"old"))
        store.advance(5 * self.HOUR_US)
        assert store.next_deadline_us() is None
        store.upgrade(3)
        assert store.next_deadline_us() == 6 * self.HOUR_US


@pytest.mark.parametrize(
    ("deadline_us", "clock_us", "seconds"),
    [(0, 5, 0), (3_000_000, 0, 3), (3_000_000, 1, 3), (3_000_000, 1_000_000, 2), (3_000_000, 3_000_000, 1)],
)
def test_the_remaining_seconds_are_rounded_up(deadline_us: int, clock_us: int, seconds: int) -> None:
    assert remaining_seconds(deadline_us, clock_us) == seconds
