"""A revert of a folder leaves held locks alone, and changes nothing while a mount has locked its files."""

from __future__ import annotations

import pytest

from fileserver.model.commands import Aborted, CheckUnlocked, RevertAll, SetRule, Write
from fileserver.model.errors import DENIED, Reason
from fileserver.model.keeping.kept import RuleState
from fileserver.model.locks.file_locks import in_use
from fileserver.model.locks.lock_marks import LOCK_MARK
from fileserver.store.store import Store
from tests.support.store.commands import (
    SECOND_US,
    delete,
    new_store,
    once,
    propose,
    rename,
    restored,
    run,
    together,
    write,
)
from tests.support.store.lock_table import begin, claims, lock, resume
from tests.support.store.users import add, remove, run_by

LEASE = b"word:anna@laptop"
IN_USE = in_use(b"d/a", "the mount of anna@laptop")
REVERT = propose(RevertAll(b"d/", 2))
TAKE_LOCK = propose(Write(b"d/b", b"holder", 30, (LOCK_MARK,)))


def locked_store(cluster_version: int = 5) -> Store:
    """Return a store in which a mount has a shared lock on d/a."""
    store = new_store(cluster_version=cluster_version)
    run(store, propose(SetRule(b"", RuleState.KEEPING.value)), write(b"d/a", b"old"), write(b"d/b", b"old"))
    assert run(store, begin(LEASE), lock(LEASE, b"s0-1")) == [2, 2]
    return store


@pytest.mark.parametrize("name", [b"d/a-wal", b"d/a-shm", b"d/a-journal"])
def test_nothing_changes_while_the_database_of_a_changed_file_is_locked(name: bytes) -> None:
    store = locked_store()
    run(store, write(name), write(b"d/b", b"new"))
    assert run(store, REVERT, together(write(b"d/b"), propose(CheckUnlocked(name)))) == [IN_USE, Aborted(IN_USE, 1)]
    assert store.version == 4
    assert run(store, lock(LEASE, b""), REVERT) == [4, 2]


def test_a_lock_follows_a_rename_and_ends_with_its_lease() -> None:
    store = locked_store()
    run(store, rename(b"d/a", b"d/c"))
    assert run(store, REVERT) == [in_use(b"d/c", "the mount of anna@laptop")]
    assert run(store, REVERT, clock_us=10 * SECOND_US) == [2]


def test_locks_on_unchanged_or_removed_files_are_no_obstacle() -> None:
    store = locked_store()
    assert run(store, write(b"d/a-walk"), write(b"d/b", b"new"), REVERT)[-1] == 2
    assert run(store, delete(b"d/a"), REVERT)[-1] == 1


def test_a_claim_under_a_false_name_is_no_obstacle() -> None:
    store = locked_store()
    assert run(store, lock(LEASE, b"x0-1", b"elsewhere", 2), together(propose(CheckUnlocked(b"d/b")))) == [2, 2]


def test_a_held_lock_stays_although_its_name_was_a_file() -> None:
    store = locked_store()
    assert run(store, TAKE_LOCK, REVERT) == [3, 0]
    assert run(store, together(propose(CheckUnlocked(b"d/b"))))[0].error.reason is Reason.IN_USE


def test_cluster_version_4_has_the_results_of_its_release() -> None:
    assert run(locked_store(4), TAKE_LOCK, write(b"d/a-wal"), REVERT)[-1] == 2


@pytest.mark.parametrize(("cluster_version", "regained"), [(4, 1), (5, 0)])
def test_after_an_outage_a_database_with_a_replaced_log_loses_its_lock(cluster_version: int, regained: int) -> None:
    store = locked_store(cluster_version)
    run(store, write(b"d/a-wal"), resume(LEASE), clock_us=20 * SECOND_US)
    assert len(claims(store)) == regained


def test_only_readers_of_the_locked_file_learn_its_name_and_the_machine() -> None:
    store = locked_store()
    run(store, add(b"root", b"admin"))
    for change in (add(b"narrow", b"write d/a-"), add(b"reader", b"read d/"), remove(b"anyone")):
        assert run_by(store, b"root", change) == [0]

    def check(user: bytes, name: bytes) -> object:
        return run_by(store, user, together(propose(CheckUnlocked(name))))[0].error

    assert check(b"reader", b"d/a-wal") == IN_USE
    assert check(b"narrow", b"d/a-wal") == in_use(b"d/a-wal", "a mount")
    assert check(b"narrow", b"d/a") == DENIED


def test_a_repeated_revert_gets_the_same_refusal_after_a_snapshot() -> None:
    store, request = locked_store(), once(b"me", 1, REVERT)
    assert run(store, write(b"d/a-wal"), request, lock(LEASE, b""))[1] == IN_USE
    assert run(restored(store.snapshot()), request) == [IN_USE]
