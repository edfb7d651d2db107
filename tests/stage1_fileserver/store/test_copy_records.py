"""What the target of a copy records about other clients' changes."""

from random import Random

import pytest

from fileserver.model.access.users import ANONYMOUS, BY_SERVER, OPERATOR, Author
from fileserver.model.commands import (
    ANY_VERSION,
    Aborted,
    AcceptChanges,
    BeginImport,
    CopyStep,
    Delete,
    DeleteVersion,
    EndImport,
    Proposal,
    Rename,
    SetTags,
    SetUser,
    Touch,
    TouchVersion,
    TrackChanges,
    Write,
)
from fileserver.model.copies.copy_records import NO_PROGRESS, CopyProgress
from fileserver.model.errors import DENIED, NOT_FOUND, Reason
from fileserver.model.locks.lock_marks import LOCK_MARK
from fileserver.store.commands import copy_handlers
from fileserver.store.tables import copy_table
from tests.support.store.commands import new_store, restored, run

ROOT = Author(OPERATOR, BY_SERVER)
PROGRESS = CopyProgress(7, 0, b"d/a", 7, 1)


def do(store, *commands, author=ROOT):
    return run(store, *(Proposal((command,), author=author) for command in commands))[-1]


def accept(store, prefix=b"d/", source=b"main"):
    do(store, TrackChanges(prefix))
    return do(store, AcceptChanges(prefix, source, store.copies.get(prefix).tick))


def copy(store, *commands, prefix=b"d/", source=b"main", is_forced=False, transactions=0):
    """Send a transaction as the copy does, and return whether it was committed."""
    step = CopyStep(prefix, source, is_forced, transactions, *PROGRESS)
    (result,) = run(store, Proposal((step, *commands), is_transaction=True, author=ROOT))
    return not isinstance(result, Aborted)


def changed(store, prefix=b"d/"):
    return {change.name: change.is_new for change in store.copies.get(prefix).changes}


def write_many(store, prefix, count):
    do(store, *(Write(b"%b%d" % (prefix, number), b"") for number in range(count)))


@pytest.fixture
def store():
    store = new_store()
    assert accept(store) == 0
    assert copy(store, Write(b"d/a", b"1"))
    return store


@pytest.mark.parametrize(
    "command",
    [
        Write(b"d/a", b"2"),
        Write(b"d/a", b"", 10, (LOCK_MARK,)),
        Delete(b"d/a"),
        DeleteVersion(b"d/a", 1),
        Rename(b"d/a", b"elsewhere"),
        Touch(b"d/a", 100),
        SetTags(b"d/a", ANY_VERSION, b"a=b"),
    ],
)
def test_a_foreign_change_blocks_the_copy_until_it_is_accepted(store, command):
    do(store, command)
    assert changed(store) == {b"d/a": False}
    assert not store.copies.get(b"d/").are_copies_intact
    assert not copy(restored(store.snapshot()), Write(b"d/b", b"1"))
    assert accept(store) == 1
    assert copy(store, Write(b"d/b", b"1"))


def test_locks_other_prefixes_and_requests_without_effect_do_not_count(store):
    version = do(store, Write(b"d/lock", b"", 10, (LOCK_MARK,)))
    assert do(store, TouchVersion(b"d/lock", 20, version), Delete(b"d/lock", version)) == 0
    do(store, Write(b"d", b""), Touch(b"d/a", 0), Delete(b"d/a", 99))
    assert copy(store)


def test_a_change_after_the_review_stays_on_record(store):
    do(store, Write(b"d/a", b"2"), Write(b"d/new", b""))
    assert changed(store) == {b"d/a": False, b"d/new": True}
    reviewed = store.copies.get(b"d/").tick
    do(store, Delete(b"d/new"), AcceptChanges(b"d/", b"main", reviewed))
    assert changed(store) == {b"d/new": False}


def test_a_rolled_back_target_refuses_the_next_transaction(store):
    image = restored(store.snapshot())
    assert copy(store, Touch(b"d/a", 100), transactions=1)
    write_many(image, b"elsewhere", 5)
    assert not copy(image, transactions=2)
    assert not copy(new_store())
    assert copy(store, transactions=2)


def test_a_forced_copy_clears_only_what_it_replaces(store):
    do(store, Write(b"d/a", b"2"), Write(b"d/b", b"2"))
    assert copy(store, Write(b"d/a", b"1"), Touch(b"d/b", 100), is_forced=True)
    assert [*changed(store)] == [b"d/b"]


def test_another_source_is_another_client(store):
    assert not copy(store, source=b"other")
    assert copy(store, Write(b"d/a", b"2"), source=b"other", is_forced=True)
    assert [*changed(store)] == [b"d/a"]
    accept(store, source=b"other")
    assert store.copies.get(b"d/").progress == NO_PROGRESS
    assert not copy(store)


def test_copies_of_nested_prefixes(store):
    do(store, Write(b"d/a", b"2"), Write(b"d/in/b", b""), TrackChanges(b"d/in/"))
    assert [*changed(store, b"d/in/")] == [b"d/in/b"]
    accept(store, b"d/in/")
    assert copy(store, Write(b"d/in/c", b""), prefix=b"d/in/")
    do(store, Write(b"d/", b""))
    assert [*changed(store)] == [b"d/a", b"d/"]
    assert store.copies.get(b"d/").limited_to(b"d/a").progress == PROGRESS
    accept(store)
    assert [record.prefix for record in store.copies.overlapping()] == [b"d/"]


def test_a_restore_starts_a_record_for_any_source():
    store = new_store()
    do(store, TrackChanges(b"d/"), BeginImport(b"backup", 5), EndImport(b"backup", b""))
    do(store, Write(b"d/a", b""), TrackChanges(b"d/"))
    assert store.copies.get(b"d/").has_baseline
    assert [*changed(store)] == [b"d/a"]


def test_a_record_without_a_baseline_starts_over():
    store = new_store()
    do(store, TrackChanges(b"d/"), Write(b"d/a", b""), TrackChanges(b"d/"))
    assert not changed(store)


def test_the_record_of_a_former_standby_stays_small(store):
    write_many(store, b"d/", 3000)
    reviewed = store.copies.get(b"d/").tick
    assert len(changed(store)) == copy_table.NAMES_MIN
    do(store, Touch(b"d/a", 100), AcceptChanges(b"d/", b"main", reviewed))
    assert not copy(store)
    accept(store)
    assert copy(store)


@pytest.mark.parametrize("event", ["forced copy", "narrower copy", "partial acceptance"])
def test_copies_count_as_intact_only_while_all_newer_files_are_foreign(store, event):
    do(store, Write(b"d/new", b"1"))
    reviewed = store.copies.get(b"d/").tick
    do(store, Write(b"d/new", b"2"), Rename(b"d/new", b"d/renamed"), Delete(b"d/renamed"))
    assert restored(store.snapshot()).copies.get(b"d/").are_copies_intact
    if event == "forced copy":
        assert copy(store, Write(b"d/b", b""), is_forced=True)
    elif event == "narrower copy":
        do(store, TrackChanges(b"d/in/"))
        assert copy(store, Write(b"d/in/b", b""), prefix=b"d/in/")
    else:
        do(store, AcceptChanges(b"d/", b"main", reviewed))
    assert not store.copies.get(b"d/").are_copies_intact
    accept(store)
    assert store.copies.get(b"d/").are_copies_intact


@pytest.mark.parametrize("seed", range(3))
def test_intact_copies_are_unchanged_however_the_changes_are_batched(store, seed, monkeypatch):
    monkeypatch.setattr(copy_table, "RECORD_NAMES_BYTES_MAX", 0)
    monkeypatch.setattr(copy_table, "NAMES_MIN", 1)
    chance = Random(seed)
    names = [b"d/a", b"outside", *(b"d/%d" % number for number in range(8))]
    for _ in range(30):
        do(store, *map(Delete, names), Write(b"d/a", b"1"), Write(b"outside", b""))
        accept(store)
        copied = store.lookup(b"d/a")
        commands = []
        for _ in range(6):
            name, other = chance.sample(names, 2)
            commands.append(chance.choice([Write(name, b""), Delete(name), Touch(name, 100), Rename(name, other)]))
        unbatched = restored(store.snapshot())
        do(store, *commands)
        for command in commands:
            do(unbatched, command)
        for each in (store, unbatched):
            assert each.copies.get(b"d/").are_copies_intact == (each.lookup(b"d/a") == copied)


def test_narrower_records_cannot_multiply_the_names(store, monkeypatch):
    monkeypatch.setattr(copy_handlers, "ALL_NAMES_BYTES_MAX", 1000)
    write_many(store, b"d/in/", 50)
    do(store, TrackChanges(b"d/in/"))
    assert len(changed(store, b"d/in/")) == copy_table.NAMES_MIN
    assert store.copies.get(b"d/in/").overflow_tick


def test_the_writer_of_a_folder_gets_few_records_and_only_there(store, monkeypatch):
    monkeypatch.setattr(copy_handlers, "COPY_RECORDS_PER_USER_MAX", 2)
    do(store, SetUser(b"root", b"admin \ntoken salt hash\n", exists=False))
    assert do(store, SetUser(b"anyone", b"write d/own/\n", exists=True)) == 0
    for command in (TrackChanges(b"d/"), AcceptChanges(b"d/", b"main", 2**60)):
        assert do(store, command, author=ANONYMOUS) == DENIED
    write_many(store, b"d/own/", 3)
    results = [do(store, TrackChanges(b"d/own/%d" % number), author=ANONYMOUS) for number in range(3)]
    assert results[:2] == [0, 0]
    assert results[2].reason is Reason.TOO_MANY_COPIES
    assert do(store, Delete(b"d/own/1"), TrackChanges(b"d/own/2"), author=ANONYMOUS) == 0
    assert [record.prefix for record in store.copies.overlapping()] == [b"d/", b"d/own/0", b"d/own/2"]


def test_a_wider_prefix_can_replace_the_records_that_fill_the_table(store, monkeypatch):
    monkeypatch.setattr(copy_handlers, "COPY_RECORDS_MAX", 3)
    write_many(store, b"d/days/", 3)
    assert do(store, TrackChanges(b"d/days/0"), TrackChanges(b"d/days/1")) == 0
    assert do(store, TrackChanges(b"d/days/2")).reason is Reason.TOO_MANY_COPIES
    assert do(store, TrackChanges(b"d/days/")) == 0
    assert do(store, TrackChanges(b"d/days")).reason is Reason.TOO_MANY_COPIES
    do(store, AcceptChanges(b"d/days/", b"main", 0))
    assert [record.prefix for record in store.copies.overlapping()] == [b"d/", b"d/days/"]


def test_invalid_requests(store):
    assert do(store, TrackChanges(b"x" * 2000)).reason is Reason.BAD_STANDBY
    assert do(store, AcceptChanges(b"d/", b"x" * 2000, 0)).reason is Reason.BAD_STANDBY
    assert do(store, AcceptChanges(b"e/", b"main", 0)) == NOT_FOUND
    assert not copy(store, source=b"", is_forced=True)


@pytest.mark.parametrize("seed", range(3))
def test_a_restarted_server_records_the_same(store, seed, monkeypatch):
    monkeypatch.setattr(copy_table, "ALL_NAMES_BYTES_MAX", 3000)
    chance = Random(seed)
    for _ in range(30):
        prefix = chance.choice([b"", b"d/", b"d/1", b"e/"])
        tick = chance.randint(0, store.copies.last_tick + 5)
        writes = [Write(b"%b%d" % (prefix, chance.randrange(40)), b"") for _ in range(8)]
        commands = chance.choice([writes, [TrackChanges(prefix)], [AcceptChanges(prefix, b"main", tick)]])
        restarted = restored(store.snapshot())
        assert do(store, *commands) == do(restarted, *commands)
        assert store.copies.overlapping() == restarted.copies.overlapping()
        assert store.state_hash() == restarted.state_hash()
