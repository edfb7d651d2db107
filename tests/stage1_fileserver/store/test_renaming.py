"""Copying, renaming and deleting by prefix."""

from __future__ import annotations

import pytest

from fileserver.model.attributes.metadata_table import Origin
from fileserver.model.commands import BY_PREFIX_FILES_MAX, PREFIXES_MAX, Aborted, Copy, Proposal, RenameAll, Write
from fileserver.model.errors import DENIED, NOT_FOUND, OVER_QUOTA, Invalid, Reason, WrongVersion
from fileserver.model.events import EventKind
from fileserver.model.files import PATH_BYTES_MAX
from fileserver.store.store import Store
from tests.support.store.commands import (
    by,
    check,
    copy,
    delete,
    delete_all,
    new_store,
    once,
    propose,
    quota,
    rename,
    rename_all,
    restored,
    run,
    together,
    write,
)
from tests.support.store.users import add, remove, signed_in

TEXT = (("content-type", "text/plain"),)
BEFORE = {b"a/1": b"one", b"a/2": b"two", b"ab": b"other"}


def contents(store: Store) -> dict[bytes, bytes]:
    return {name: file.content for name, file in store.view().next_slice(100)}


@pytest.fixture
def store() -> Store:
    store = new_store()
    run(store, propose(Write(b"a/1", b"one", 60, TEXT)), write(b"a/2", b"two"), write(b"ab", b"other"), date_us=5)
    return store


def test_a_copy_shares_the_content_has_a_new_date_and_never_expires(store: Store) -> None:
    original = store.lookup(b"a/1")
    assert run(store, copy(b"a/1", b"ab"), propose(Copy(b"a/1", b"c", (), keeps_attributes=False)), date_us=9) == [4, 5]
    assert store.lookup(b"a/1") == original
    assert store.lookup(b"ab") == original._replace(version=4, deadline_us=0, modified_us=9)
    assert store.lookup(b"ab").content is original.content
    assert store.lookup(b"c").attributes == ()


def test_a_rename_keeps_all_but_the_version_and_is_one_instant(store: Store) -> None:
    original = store.lookup(b"a/1")
    assert run(store, rename(b"a/1", b"ab"), date_us=9) == [4]
    assert store.lookup(b"ab") == original._replace(version=4, origin=Origin(original.version, renamed_us=9).packed)
    events = [(event.kind, event.name) for event in store.history.changes(4, 9)]
    assert events == [(EventKind.WRITE, b"ab"), (EventKind.DELETE, b"a/1")]
    assert store.history.transactions.end_of(4) == 5
    store.advance(original.deadline_us)
    assert contents(store) == {b"a/2": b"two"}


@pytest.mark.parametrize(
    ("proposal", "result"),
    [
        (copy(b"none", b"ab"), NOT_FOUND),
        (rename(b"none", b"ab"), NOT_FOUND),
        (rename(b"none", b"none"), NOT_FOUND),
        (rename(b"ab", b"ab"), 3),
        (rename_all(b"a/", b"a/"), 2),
        (rename_all(b"none/", b"a/"), 0),
        (delete_all(b"none/"), 0),
        (rename_all(b"", b"b/"), Invalid(Reason.EMPTY_PREFIX)),
        (rename_all(b"a/", b""), Invalid(Reason.EMPTY_PREFIX)),
        (delete_all(b""), Invalid(Reason.EMPTY_PREFIX)),
        (rename_all(b"a/", b"%20" * PATH_BYTES_MAX), Invalid(Reason.PATH_TOO_LONG, (PATH_BYTES_MAX,))),
        (together(rename_all(b"a/", b"b/"), delete_all(b"ab"), delete(b"a/1")), Aborted(NOT_FOUND, 2)),
        (
            together(*[delete_all(b"a/")] * (PREFIXES_MAX + 1)),
            Aborted(Invalid(Reason.TOO_MANY_PREFIXES, (PREFIXES_MAX,)), PREFIXES_MAX),
        ),
    ],
)
def test_what_changes_nothing_has_the_same_result_after_a_restore(store: Store, proposal: Proposal, result) -> None:
    assert run(store, once(b"job", 1, proposal)) == [result]
    assert (store.version, contents(store)) == (3, BEFORE)
    assert run(restored(store.snapshot()), once(b"job", 1, write(b"x"))) == [result]


@pytest.mark.parametrize(
    ("proposal", "after"),
    [
        (delete_all(b"a/"), {b"a/": None, b"a/a/": None}),
        (rename_all(b"a/", b"b/"), {b"a/": None, b"a/a/": None, b"b/": b"outer", b"b/a/": b"inner"}),
        (rename_all(b"a/", b"a/a/"), {b"a/": None, b"a/a/": b"outer", b"a/a/a/": b"inner"}),
        (rename_all(b"a/a/", b"a/"), {b"a/": b"inner", b"a/a/": None}),
    ],
)
def test_all_files_with_a_prefix_change_at_one_instant(proposal: Proposal, after: dict) -> None:
    store = new_store()
    run(store, write(b"a/", b"outer"), write(b"a/a/", b"inner"), write(b"a0", b"stays"))
    count = store.count(proposal.commands[0].name)
    assert run(store, proposal) == [count]
    assert contents(store) == {name: content for name, content in after.items() if content} | {b"a0": b"stays"}
    assert store.history.transactions.end_of(4) == store.version


def test_commands_of_a_transaction_see_each_other(store: Store) -> None:
    swap = together(
        write(b"a/3", b"three"),
        delete(b"a/2"),
        rename_all(b"a/", b"b/"),
        check(b"a/3", 0),
        rename(b"ab", b"a/1"),
        copy(b"b/3", b"c"),
        delete_all(b"b/3"),
    )
    assert run(store, swap) == [store.version]
    assert contents(store) == {b"a/1": b"other", b"b/1": b"one", b"c": b"three"}


@pytest.mark.parametrize("proposal", [copy(b"ab", b"c"), rename(b"ab", b"c"), rename_all(b"a", b"c"), delete_all(b"a")])
def test_a_repeated_request_is_executed_once(store: Store, proposal: Proposal) -> None:
    first = run(store, once(b"job", 1, proposal))
    (version,) = run(store, write(b"ab", b"again"))
    assert run(store, once(b"job", 1, proposal)) == first
    assert store.version == version


def test_a_proposal_changes_a_limited_number_of_files() -> None:
    store = new_store()
    run(store, *[write(b"a/%d" % number) for number in range(BY_PREFIX_FILES_MAX)], write(b"ab"))
    too_many = Invalid(Reason.TOO_MANY_FILES, (BY_PREFIX_FILES_MAX,))
    assert run(store, delete_all(b"a"), rename_all(b"a", b"b")) == [too_many] * 2
    assert run(store, together(delete_all(b"a/"), delete_all(b"ab"))) == [Aborted(too_many, 1)]
    assert run(store, rename_all(b"a/", b"b/"), delete_all(b"b/")) == [BY_PREFIX_FILES_MAX] * 2


@pytest.mark.parametrize(
    ("proposal", "is_allowed"),
    [
        (copy(b"a/1", b"own/2"), True),
        (copy(b"ab", b"own/2"), False),
        (copy(b"none", b"own/2"), False),
        (copy(b"own/1", b"a/3"), False),
        (copy(b"own/none", b"a/3"), False),
        (rename(b"own/1", b"own/2"), True),
        (rename(b"a/1", b"own/2"), False),
        (rename(b"own/1", b"a/3"), False),
        (rename_all(b"own/", b"own/old/"), True),
        (rename_all(b"a/", b"own/"), False),
        (rename_all(b"own/", b"a/"), False),
        (rename_all(b"own/none/", b"a/"), False),
        (delete_all(b"own/"), True),
        (delete_all(b"own"), False),
        (delete_all(b"a/"), False),
    ],
)
def test_both_names_need_permission(store: Store, proposal: Proposal, is_allowed: bool) -> None:
    run(store, write(b"own/1"), add(b"root", b"admin"))
    root = signed_in(store, b"root")
    run(store, by(root, add(b"ann", b"read a/", b"write own/")), by(root, remove(b"anyone")))
    (result,) = run(store, by(signed_in(store, b"ann"), proposal))
    assert (result != DENIED, store.version > 4) == (is_allowed, is_allowed)


@pytest.mark.parametrize(
    ("proposal", "used"),
    [
        (copy(b"a/1", b"a/3"), None),
        (copy(b"ab", b"a/1"), None),
        (rename(b"ab", b"a/3"), None),
        (rename_all(b"ab", b"a/b"), None),
        (copy(b"a/1", b"b"), (6, 2)),
        (rename(b"a/1", b"a/3"), (6, 2)),
        (rename_all(b"a/", b"a/old/"), (6, 2)),
        (rename(b"a/1", b"a/2"), (3, 1)),
        (rename_all(b"a/", b"b/"), (0, 0)),
        (delete_all(b"a/"), (0, 0)),
    ],
)
def test_a_full_quota_allows_what_adds_nothing(store: Store, proposal: Proposal, used: tuple[int, int] | None) -> None:
    run(store, quota(b"a/", 6, 2))
    assert (run(store, proposal) == [OVER_QUOTA]) == (used is None)
    assert [(each.used_bytes, each.used_files) for each in store.quotas] == [used or (6, 2)]


def test_a_folder_that_may_not_merge_needs_an_empty_target(store: Store) -> None:
    pairs = (b"a/", b"ab"), (b"nothing/", b"ab"), (b"a/", b"b/")
    assert run(store, *(propose(RenameAll(*pair, merges=False)) for pair in pairs)) == [WrongVersion(3), 0, 2]
    assert contents(store) == {b"ab": b"other", b"b/1": b"one", b"b/2": b"two"}


@pytest.mark.covered
@pytest.mark.parametrize(("cluster_version", "result"), [(7, 1), (8, Invalid(Reason.FILE_ONTO_FOLDER))])
def test_a_file_does_not_become_a_marker(cluster_version, result):
    store = new_store(cluster_version=cluster_version)
    run(store, write(b"in/a"), write(b"job-1"), write(b"empty/", b""))
    assert run(store, rename_all(b"in/a", b"done/")) == [result]
    assert run(store, rename_all(b"job-", b"jobs/"), rename_all(b"empty/", b"other/")) == [1, 1]
