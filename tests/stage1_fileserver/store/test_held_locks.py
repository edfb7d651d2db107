"""A held lock changes only through a touch, a delete or a cas that names its version."""

import pytest

from fileserver.model import commands as c
from fileserver.model.commands import ANY_VERSION, EXPIRE_NOW, KEEP_EXPTIME, Aborted, Proposal
from fileserver.model.errors import Reason, WrongVersion
from fileserver.model.keeping.kept import RuleState
from fileserver.model.locks.lock_marks import ANNOUNCER_KEY, LOCK_MARK
from fileserver.model.s3.puts import put_of
from fileserver.model.versions import HELD_LOCKS_GUARDED_SINCE, LOCK_FIELD_SINCE
from fileserver.store.invariants.check import check_invariants
from tests.support.store.commands import SECOND_US, new_store, propose, run, write

pytestmark = pytest.mark.covered
LOCK = b"d/lock"
DATA = b"d/data"
VERSION = 3
CHECK = c.Check(LOCK, VERSION)
NEVER_ALLOWED = [
    c.Write(LOCK, b"2"),
    c.Write(LOCK, b"2", 10, (LOCK_MARK,)),
    c.WriteKeepingExpiry(LOCK, b"2"),
    c.Cas(LOCK, b"2", ANY_VERSION),
    c.Append(LOCK, b"2", 100),
    c.Patch(LOCK, 0, b"2", 100),
    c.Truncate(LOCK, 0, 100),
    c.AddToCounter(LOCK, 1, 0, 100),
    c.SetAttributes(LOCK, (("mtime", "5"),)),
    c.Copy(DATA, LOCK),
    c.Rename(DATA, LOCK),
    c.Rename(LOCK, b"other"),
    c.RenameAll(b"d/", b"e/"),
    c.RenameAll(DATA, LOCK),
    c.DeleteAll(b"d/"),
    c.Revert(LOCK, 1),
    c.CopyVersion(LOCK, 1, LOCK),
]
NEED_A_CHECK = [c.Delete(LOCK), c.Touch(LOCK, 10), c.Touch(LOCK, 0)]
OUTSIDE_TRANSACTIONS = [
    c.SetTags(LOCK, VERSION, b"a=b"),
    c.DeleteVersion(LOCK, VERSION),
    c.Extend(LOCK, b"2", VERSION, 100),
    c.Fetch(LOCK, 50),
    c.Fetch(LOCK, EXPIRE_NOW),
]


def holding(cluster_version=HELD_LOCKS_GUARDED_SINCE):
    store = new_store(cluster_version=cluster_version)
    run(store, propose(c.SetRule(b"d/", RuleState.KEEPING.value, 0, 0)), write(LOCK), write(DATA))
    assert run(store, propose(c.Write(LOCK, b"1", 10, (LOCK_MARK,)))) == [VERSION]
    return store


def transaction(*commands):
    return Proposal(commands, is_transaction=True)


def assert_refused(store, proposal):
    before = store.lookup(LOCK)
    (result,) = run(store, proposal)
    error = result.error if isinstance(result, Aborted) else result
    assert error.reason is Reason.IN_USE
    assert error.message.startswith(f"d/lock is locked by the holder of version {VERSION}:")
    assert (store.version, store.lookup(LOCK)) == (VERSION, before)
    check_invariants(store)


@pytest.mark.parametrize("command", NEVER_ALLOWED + NEED_A_CHECK + OUTSIDE_TRANSACTIONS, ids=repr)
def test_commands_for_data_are_refused(command):
    assert_refused(holding(), propose(command))


@pytest.mark.parametrize("command", NEVER_ALLOWED, ids=repr)
def test_a_check_or_a_renewal_does_not_permit_other_changes(command):
    assert_refused(holding(), transaction(CHECK, c.TouchVersion(LOCK, 20, VERSION), command))


@pytest.mark.parametrize("command", NEED_A_CHECK, ids=repr)
def test_only_a_check_of_its_version_permits_a_touch_or_a_delete(command):
    assert_refused(holding(), transaction(c.Check(LOCK, ANY_VERSION), c.Check(DATA, 2), command))
    assert run(holding(), transaction(c.Check(LOCK, 1), command)) == [Aborted(WrongVersion(VERSION), 0)]
    assert isinstance(run(holding(), transaction(CHECK, command))[0], int)


def test_the_check_may_follow_the_touch():
    store = holding()
    assert run(store, transaction(c.Touch(LOCK, 50), CHECK)) == [VERSION]
    assert store.lookup(LOCK).exptime(0) == 50


@pytest.mark.parametrize(
    "command",
    [
        c.Delete(LOCK, VERSION),
        c.TouchVersion(LOCK, 50, VERSION),
        c.Fetch(LOCK, 50, VERSION),
        c.Fetch(LOCK, KEEP_EXPTIME, add_flags=1 << 33),
        c.Cas(LOCK, b"2", VERSION),
    ],
    ids=repr,
)
def test_its_holder_and_memcached_readers_can_change_it(command):
    store = holding()
    before = store.lookup(LOCK)
    run(store, propose(command))
    assert store.lookup(LOCK) != before


def test_a_run_of_plain_writes_is_refused_only_for_the_lock():
    store = holding()
    first, refusal, last = run(store, write(DATA), write(LOCK), write(DATA))
    assert (first, refusal.reason, last) == (VERSION + 1, Reason.IN_USE, VERSION + 2)
    assert_refused(holding(), put_of(c.Write(LOCK, b"2", 0, (("etag", "0"),)), None))


def test_a_flush_skips_it():
    store = holding()
    assert run(store, propose(c.Flush())) == [0]
    assert (store.files, store.lookup(LOCK).version) == (1, VERSION)


def test_the_name_is_free_once_the_lock_has_expired():
    assert run(holding(), write(LOCK), clock_us=10 * SECOND_US) == [VERSION + 2]


@pytest.mark.parametrize(
    ("name", "attributes"),
    [(LOCK + b".waiting-0123456789abcdef", (LOCK_MARK,)), (LOCK, ((ANNOUNCER_KEY, "1"), LOCK_MARK)), (LOCK, ())],
)
def test_waiters_announcements_and_expiring_data_are_not_protected(name, attributes):
    store = new_store()
    creation = propose(c.Write(name, b"", 10, attributes))
    run(store, creation)
    assert run(store, write(name)) == [2]
    assert run(store, creation, propose(c.DeleteAll(b"d/"))) == [3, 1]


@pytest.mark.parametrize("cluster_version", [LOCK_FIELD_SINCE - 1, HELD_LOCKS_GUARDED_SINCE - 1])
def test_a_lock_is_protected_from_the_upgrade_on(cluster_version):
    assert run(holding(cluster_version), write(LOCK)) == [VERSION + 1]
    store = holding(cluster_version)
    store.upgrade(HELD_LOCKS_GUARDED_SINCE)
    assert_refused(store, write(LOCK))
