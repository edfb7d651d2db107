"""What makes a file the same one as before, and changes of attributes alone."""

from __future__ import annotations

from random import Random

import pytest

from fileserver.model.commands import (
    ANY_VERSION,
    Aborted,
    CheckIdentity,
    CopyVersion,
    DeleteVersion,
    Extend,
    Increment,
    Patch,
    Prepend,
    Proposal,
    Revert,
    SetAttributes,
    SetRule,
    SetTags,
    Truncate,
    Write,
)
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.errors import NOT_FOUND, Invalid, Reason, WrongVersion
from fileserver.model.events import EventKind
from fileserver.model.files import ATTRIBUTES_BYTES_MAX, Attributes, with_flags
from fileserver.store.queries.past import Past
from fileserver.store.store import Store
from fileserver.store.tables.history.history import History
from tests.support.store.commands import (
    SECOND_US,
    append,
    cas,
    copy,
    delete,
    joined,
    new_store,
    once,
    propose,
    quota,
    rename,
    rename_all,
    restored,
    run,
    together,
    touch,
    write,
)

KEEP = propose(SetRule(b"", 1))


def set_attributes(name: bytes, **attributes: str) -> Proposal:
    return propose(SetAttributes(name, tuple(sorted(attributes.items()))))


def check_identity(name: bytes, identity: int) -> Proposal:
    return propose(CheckIdentity(name, identity))


def identities(store: Store) -> dict[bytes, int]:
    return {name: store.lookup(name).identity for name in store.table.files}


def visible(store: Store, name: bytes) -> Attributes:
    return store.lookup(name).attributes


EDITS = {
    "append": append(b"a", b"1"),
    "extend": propose(Extend(b"a", b"1", ANY_VERSION, 9, add_flags=1)),
    "prepend": propose(Prepend(b"a", b"1", ANY_VERSION, 9)),
    "increment": propose(Increment(b"a", b"+1")),
    "patch": propose(Patch(b"a", 0, b"1", 9, (("mode", "0600"),))),
    "truncate": propose(Truncate(b"a", 1, 9)),
    "set-attributes": set_attributes(b"a", mode="0600"),
    "renames": together(rename(b"a", b"b"), rename_all(b"b", b"a")),
}


@pytest.mark.parametrize("edit", EDITS)
def test_edits_keep_the_identity(edit: str) -> None:
    store = new_store()
    run(store, write(b"a"), write(b"a", b"5"))
    for proposal in (EDITS[edit], EDITS[edit], touch(b"a", 9), propose(SetTags(b"a", ANY_VERSION, b"k=v"))):
        run(store, proposal, date_us=7)
        for each in (store, restored(store.snapshot())):
            assert each.version > 2
            assert (identities(each), each.table.name_of(2)) == ({b"a": 2}, b"a")


@pytest.mark.parametrize(
    "proposal",
    [
        write(b"a"),
        cas(b"a", 4),
        copy(b"a", b"a"),
        copy(b"b", b"a"),
        together(delete(b"a"), append(b"a", b"")),
        propose(Revert(b"a", 3)),
        propose(CopyVersion(b"a", 3, b"a")),
        propose(DeleteVersion(b"a", 4)),
    ],
)
def test_other_changes_make_a_new_file(proposal: Proposal) -> None:
    store = new_store()
    run(store, KEEP, write(b"a"), write(b"b", b"12"), append(b"a", b"1"), append(b"a", b"2"), date_us=7)
    assert [Past(store).version(b"a", version).identity for version in (1, 3)] == [1, 1]
    run(store, proposal, date_us=8)
    assert identities(store) == {b"a": store.version, b"b": 2}
    assert store.table.name_of(1, b"a") is None


def test_a_file_that_was_only_written_is_found_by_its_name() -> None:
    store = new_store()
    run(store, write(b"a"), write(b"b"))
    assert store.lookup(b"a").origin == ()
    assert [store.table.name_of(1, *names) for names in ((), (b"b",), (b"none", b"a"))] == [None, None, b"a"]


def test_no_two_files_have_the_same_identity_and_each_is_found() -> None:
    random, store, names = Random(1), new_store(), (b"a", b"b", b"a/a", b"a/a/a", b"a/b")
    run(store, KEEP)
    for step in range(1, 400):
        changes = []
        for name, other in (random.sample(names, 2) for _ in range(random.randint(1, 3))):
            past = random.randint(max(store.version - 5, 1), store.version + 1)
            moves = rename(name, other), rename_all(name, other), copy(name, other), propose(Revert(name, past))
            changes.append(random.choice((write(name, exptime=9), append(name, b"x"), delete(name), *moves)))
        run(store, together(*changes), clock_us=step * SECOND_US, date_us=step)
        found = {identity: name for name, identity in identities(store).items()}
        assert len(found) == store.files
        edited = {identity: name for identity, name in found.items() if store.lookup(name).version != identity}
        indexed = {each: name for each in range(store.version + 1) if (name := store.table.name_of(each))}
        assert indexed == edited


def test_a_transaction_can_require_the_same_file() -> None:
    store = new_store()
    run(store, write(b"log"), rename(b"log", b"log.1"), write(b"log"))
    appends = [together(check_identity(name, 1), append(name, b"x")) for name in (b"log", b"none", b"log.1", b"log.1")]
    assert run(store, *appends) == [Aborted(WrongVersion(4), 0), Aborted(NOT_FOUND, 0), 5, 6]
    assert run(store, together(rename(b"log.1", b"log"), check_identity(b"log", 1))) == [8]


def test_files_get_lasting_identities_only_with_the_upgrade() -> None:
    store = new_store(cluster_version=2)
    run(store, write(b"a", b"1"), append(b"a", b"2"), propose(Increment(b"a", b"+1")), rename(b"a", b"b"), date_us=7)
    assert store.lookup(b"b").origin == ()
    store.upgrade(3)
    run(store, append(b"b", b"x"))
    assert identities(store) == {b"b": 4}


def test_replicas_that_disagree_about_an_identity_have_different_hashes() -> None:
    one, other = new_store(), new_store()
    run(one, write(b"a"), write(b"b"), rename(b"a", b"b"))
    run(other, write(b"b"), write(b"a"), rename(b"a", b"b"))
    assert one.state_hash() != other.state_hash()


def test_setting_attributes_changes_nothing_else() -> None:
    store, kept = new_store(), with_flags(3, (("checksum-md5", "0"), ("empty", ""), ("mtime", "1")))
    run(store, propose(Write(b"x", b"content", 9, (*kept, ("old", "1"), ("owner", "1")))), date_us=5)
    run(store, rename(b"x", b"a"), date_us=6)
    before, change = store.lookup(b"a"), once(b"me", 1, set_attributes(b"a", old="", owner="2", none="", z="new"))
    assert run(store, change, change, set_attributes(b"none"), date_us=7) == [4, 4, NOT_FOUND]
    after = store.lookup(b"a")
    assert after._replace(attributes=()) == before._replace(version=4, attributes=())
    assert visible(store, b"a") == (*kept, ("owner", "2"), ("z", "new"))
    assert after.renamed_us == 6
    assert [event.kind for event in store.history.changes(4, 5)] == [EventKind.WRITE]
    assert joined(store.history.content(4)) == b"content"
    run(store, clock_us=9 * SECOND_US)
    assert store.files == 0


def test_attributes_cannot_grow_beyond_their_limit() -> None:
    store, too_many = new_store(), Invalid(Reason.TOO_MANY_ATTRIBUTES)
    assert run(store, write(b"a", flags=1), set_attributes(b"a", k="x" * (ATTRIBUTES_BYTES_MAX - 1))) == [1, 2]
    more = (("l", "x"),)
    assert run(store, propose(SetAttributes(b"a", more)), propose(Truncate(b"a", 0, 9, more))) == [too_many] * 2
    assert run(store, set_attributes(b"a", k="", l="x")) == [3]


@pytest.mark.parametrize("size", [1000, 2 * PIECE_BYTES])
def test_setting_attributes_needs_no_room_in_the_history_or_the_quota(size: int) -> None:
    store = new_store(History(size + 5000))
    run(store, write(b"old", bytes(size)), delete(b"old"), quota(b"", size, 1), write(b"a", b"x" * size))
    before = store.history.first_with_content
    assert run(store, *[set_attributes(b"a", mode="0600")] * 10)[-1] == 13
    store.advance(3600 * SECOND_US)
    assert store.history.first_with_content == before


def test_a_rule_keeps_the_earlier_attributes() -> None:
    store = new_store()
    run(store, KEEP, propose(Write(b"a", b"x", 0, (("mode", "0644"),))), set_attributes(b"a", mode="0"), date_us=7)
    store = restored(store.snapshot())
    assert run(store, propose(Revert(b"a", 1)), propose(Revert(b"a", 2))) == [3, 4]
    assert [Past(store).version(b"a", version).attributes for version in (3, 4)] == [
        (("mode", "0644"),),
        (("mode", "0"),),
    ]
