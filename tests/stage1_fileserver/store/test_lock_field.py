"""A lock is one version of a file. Only a whole write with the mark and a TTL creates one, and nothing inherits it."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fileserver.model.commands import (
    ANY_VERSION,
    KEEP_EXPTIME,
    AddToCounter,
    Append,
    Cas,
    CheckUnlocked,
    Copy,
    CopyVersion,
    DeleteVersion,
    Fetch,
    Patch,
    RenameAll,
    Revert,
    RevertAll,
    SetAttributes,
    SetRule,
    SetTags,
    Touch,
    TouchVersion,
    Truncate,
    Write,
    WriteKeepingExpiry,
)
from fileserver.model.errors import Invalid, Reason, WrongVersion
from fileserver.model.keeping.kept import RuleState
from fileserver.model.locks.lock_marks import LOCK_MARK, is_lock, was_lock
from fileserver.model.s3.puts import put_of
from fileserver.model.versions import HELD_LOCKS_GUARDED_SINCE, LOCK_FIELD_SINCE
from fileserver.protocol.details import encode_entry
from fileserver.store.invariants.check import check_invariants
from fileserver.store.queries.past import Past
from fileserver.store.tables.files.packed import entries
from tests.support.store.commands import (
    SECOND_US,
    delete,
    new_store,
    propose,
    rename,
    restored,
    run,
    together,
    write,
)

pytestmark = pytest.mark.covered
NAME = b"d/a"
OTHER = b"d/b"
MARK = (LOCK_MARK,)
LOCK = propose(Write(NAME, b"1", 10, MARK))
KEEP = propose(SetRule(b"d/", RuleState.KEEPING.value, 0, 0))
INTO_DATA = {
    "append": (NAME, propose(Append(NAME, b"+", 100, 10))),
    "patch": (NAME, propose(Patch(NAME, 0, b"x", 100, MARK))),
    "truncate": (NAME, propose(Truncate(NAME, 0, 100))),
    "incr": (NAME, propose(AddToCounter(NAME, 1, 0, 100))),
    "keep": (NAME, propose(WriteKeepingExpiry(NAME, b"x", attributes=MARK))),
    "no-ttl": (NAME, propose(Write(NAME, b"x", 0, MARK))),
    "attributes": (NAME, propose(SetAttributes(NAME, MARK))),
    "times": (NAME, propose(SetAttributes(NAME, (("mtime", "5"),)))),
    "tags": (NAME, propose(SetTags(NAME, ANY_VERSION, b"a=b"))),
    "permanent": (NAME, propose(Touch(NAME, 0))),
    "copy": (OTHER, propose(Copy(NAME, OTHER))),
    "rename": (OTHER, rename(NAME, OTHER)),
    "rename-all": (OTHER, propose(RenameAll(NAME, OTHER))),
}
RENEWALS = {
    "touch": propose(TouchVersion(NAME, 10, 1)),
    "memcached-flags": propose(Fetch(NAME, KEEP_EXPTIME, add_flags=1 << 33)),
    "no-tags": propose(SetTags(NAME, ANY_VERSION, b"")),
}


def shows_mark(store, name=NAME):
    entry = json.loads(encode_entry(name, store.lookup(name), 0))
    assert "is_lock" not in entry
    return LOCK_MARK in entry["attributes"].items()


def unguarded_store():
    """Return a store that still lets any command change a held lock."""
    return new_store(cluster_version=HELD_LOCKS_GUARDED_SINCE - 1)


def upgraded_after(*changes):
    store = new_store(cluster_version=LOCK_FIELD_SINCE - 1)
    run(store, *changes)
    store.upgrade(LOCK_FIELD_SINCE)
    return store


@pytest.mark.parametrize(
    "request_", [LOCK, propose(Cas(NAME, b"1", 0, 10, MARK)), put_of(Write(NAME, b"1", 10, MARK), None)]
)
def test_a_write_with_the_mark_and_a_ttl_creates_a_lock_that_renewals_preserve(request_):
    store = new_store()
    run(store, write(b"d/"), request_, propose(TouchVersion(NAME, 20, 2)))
    for each in (store, restored(store.snapshot())):
        assert is_lock(each.lookup(NAME))
        assert each.lookup(NAME).attributes == ()
        assert shows_mark(each)


def test_a_small_put_does_not_store_the_mark():
    store = new_store()
    run(store, write(b"d/"))
    run(store, put_of(Write(NAME, b"1", 0, MARK), None))
    assert store.lookup(NAME).attributes == ()


@pytest.mark.parametrize("is_old", [False, True], ids=["new-lock", "old-lock"])
@pytest.mark.parametrize("rule_first", [True, False], ids=["rule-first", "rule-later"])
@pytest.mark.parametrize("how", INTO_DATA)
def test_every_other_change_yields_data_that_is_kept(how, rule_first, is_old):
    name, change = INTO_DATA[how]
    first = [KEEP, LOCK] if rule_first else [LOCK]
    store = upgraded_after(*first) if is_old else unguarded_store()
    run(store, *([] if is_old else first), change, propose(Touch(name, 30)), KEEP)
    data = store.lookup(name)
    assert not is_lock(data)
    assert not shows_mark(store, name)
    run(store, delete(name), propose(Revert(name, data.version)))
    assert store.lookup(name).content == data.content
    check_invariants(store)


@pytest.mark.parametrize("is_old", [False, True], ids=["new-lock", "old-lock"])
def test_the_holder_of_a_tagged_lock_cannot_renew_it(is_old):
    store = upgraded_after(LOCK) if is_old else unguarded_store()
    run(store, *([] if is_old else [LOCK]))
    assert run(store, INTO_DATA["tags"][1], propose(TouchVersion(NAME, 10, 1))) == [2, WrongVersion(2)]
    assert store.lookup(NAME).deadline_us == 10 * SECOND_US, "the next holder has to wait for the lease"


def test_tags_leave_a_lock_and_its_version_in_cluster_version_8():
    store = upgraded_after(LOCK, INTO_DATA["tags"][1])
    assert run(store, propose(TouchVersion(NAME, 10, 1))) == [1]
    assert is_lock(store.lookup(NAME))


@pytest.mark.parametrize("how", RENEWALS)
def test_a_lock_survives_what_changes_no_visible_attribute(how):
    store = new_store()
    assert run(store, KEEP, LOCK, RENEWALS[how], propose(TouchVersion(NAME, 10, 1)))[-1] == 1
    assert is_lock(store.lookup(NAME))
    assert run(store, propose(RevertAll(b"d/", 0))) == [0]


def test_a_past_version_with_the_mark_was_a_lock_although_it_shows_no_deadline():
    past = upgraded_after(LOCK).lookup(NAME)._replace(deadline_us=0)
    assert (was_lock(past), is_lock(past)) == (True, False)
    assert not was_lock(past._replace(attributes=()))


def test_no_touch_turns_old_data_with_the_mark_into_a_lock():
    store = upgraded_after(propose(Write(NAME, b"data", 0, MARK)))
    run(store, propose(Touch(NAME, 10)), KEEP, delete(NAME))
    assert Past(store).version(NAME, 1).content == b"data"


def test_old_data_with_the_mark_stays_unpacked_as_release_0_9_demands():
    store = upgraded_after(propose(Write(NAME, b"data", 0, MARK)), write(OTHER))
    assert entries.encode_entry(NAME, store.lookup(NAME)) is None
    assert entries.encode_entry(OTHER, store.lookup(OTHER)) is not None


def test_a_lock_from_before_the_upgrade_stays_one_while_it_is_renewed():
    store = upgraded_after(KEEP, write(NAME), LOCK)
    run(store, propose(Touch(NAME, 20)))
    assert shows_mark(store)
    refusals = run(store, propose(Revert(NAME, 1)), propose(CopyVersion(NAME, 1, NAME)))
    assert refusals == [Invalid(Reason.REVERT_OF_LOCK)] * 2
    run(store, delete(NAME))
    assert store.kept.usage(b"d/")[0] == 1


@pytest.mark.parametrize(
    ("ending", "clock_us"),
    [(write(NAME), 0), (delete(NAME), 0), (INTO_DATA["append"][1], 0), (write(OTHER), 20 * SECOND_US)],
    ids=["shortcut", "delete", "append", "expiry"],
)
def test_the_history_shows_that_a_version_was_a_lock(ending, clock_us):
    store = unguarded_store()
    run(store, LOCK)
    run(store, ending, clock_us=clock_us)
    assert store.history.replaced.with_details(store.history.file(1), 2).attributes == MARK


STEPS = st.sampled_from(
    [change for _, change in INTO_DATA.values()]
    + [LOCK, *RENEWALS.values(), propose(Touch(NAME, 10)), delete(NAME), rename(OTHER, NAME), write(NAME, b"2", 10)]
)


@pytest.mark.parametrize("cluster_version", [LOCK_FIELD_SINCE, HELD_LOCKS_GUARDED_SINCE])
@given(before=st.lists(STEPS, max_size=4), after=st.lists(st.lists(STEPS, min_size=1, max_size=3), max_size=8))
def test_only_the_version_of_a_lock_request_goes_unkept(cluster_version, before, after):
    store = new_store(cluster_version=cluster_version)
    requested = set()

    def apply(change):
        held = store.lookup(NAME)
        (result,) = run(store, change)
        file = store.lookup(NAME)
        if held and is_lock(held) and file and file.version == held.version and file.deadline_us:
            assert is_lock(file), "its holder can still renew it"
        if change is LOCK:
            requested.add(result)

    for change in before:
        apply(change)
    run(store, KEEP)
    data = []
    for changes in [[write(b"elsewhere")], *after]:
        if len(changes) == 1:
            apply(changes[0])
        else:
            alone = LOCK, INTO_DATA["tags"][1], RENEWALS["no-tags"], RENEWALS["memcached-flags"]
            run(store, together(*(change for change in changes if change not in alone)))
        for name in (NAME, OTHER):
            file = store.lookup(name)
            if file is not None and not (is_lock(file) and file.version in requested):
                data.append((name, store.version, file.content))
        check_invariants(store)
    run(store, delete(NAME), delete(OTHER))
    for name, at, content in data:
        assert Past(store).file(name, at).content == content


def test_a_folder_revert_neither_replaces_a_held_lock_nor_brings_back_a_kept_one():
    store = new_store(cluster_version=7)  # Rules still kept locks.
    run(store, KEEP, write(NAME), propose(Write(OTHER, b"1", 10, MARK)), delete(OTHER))
    store.upgrade(LOCK_FIELD_SINCE)
    _, reverted, checked = run(store, LOCK, propose(RevertAll(b"d/", 2)), together(propose(CheckUnlocked(NAME))))
    assert reverted == 0
    assert is_lock(store.lookup(NAME))
    assert store.lookup(OTHER) is None
    assert checked.error.reason is Reason.IN_USE


@pytest.mark.parametrize(("later", "exptime"), [([], 50), ([write(NAME), delete(NAME)], 0)], ids=["own", "foreign"])
def test_an_old_version_is_uncovered_with_the_ttl_of_only_its_own_tombstone(later, exptime):
    store = new_store(cluster_version=7)  # Only tombstones recorded TTLs.
    run(store, KEEP, write(NAME, b"data", 50), delete(NAME), *later)
    store.upgrade(LOCK_FIELD_SINCE)
    run(store, *(propose(DeleteVersion(NAME, version)) for version in range(2, store.version + 1)))
    assert store.lookup(NAME).content == b"data"
    assert store.lookup(NAME).exptime(0) == exptime
