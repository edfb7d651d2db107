"""Since cluster version 8, a version comes back with its own TTL, and a folder revert knows what was permanent."""

import pytest

from fileserver.model.attributes.metadata_table import Origin
from fileserver.model.commands import (
    CopyVersion,
    DeleteVersion,
    Fetch,
    Patch,
    RenameAll,
    Revert,
    RevertAll,
    SetAttributes,
    SetRule,
    Touch,
    WriteKeepingExpiry,
)
from fileserver.model.files import MAX_EXPTIME_SECONDS
from fileserver.model.keeping.kept import RuleState
from fileserver.model.keeping.ttls import Chosen, lost_deadline_after
from fileserver.store.invariants.check import check_invariants
from fileserver.store.tables.kept.former_names import RENAMES_MAX
from tests.support.store.commands import (
    SECOND_US,
    append,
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
NOW_US = 1000 * SECOND_US
BY_VERSION = [Revert(NAME, 1), CopyVersion(NAME, 1, NAME)]
WAYS = [*BY_VERSION, RevertAll(b"d/", 1)]


def store_with_file(exptime=0, cluster_version=8):
    store = new_store(cluster_version=cluster_version)
    run(store, propose(SetRule(b"d/", RuleState.KEEPING.value)), write(NAME, b"old", exptime))
    return store


def touch(seconds, name=NAME):
    return propose(Touch(name, seconds))


def after(store, command):
    """Revert much later in a store from a snapshot. Return the file's content and TTL, or None."""
    run(store, write(b"elsewhere"), clock_us=NOW_US)
    store = restored(store.snapshot(), store.cluster_version)
    run(store, propose(command), clock_us=NOW_US)
    check_invariants(store)
    file = store.table.get(NAME)
    return None if file is None else (file.content, file.exptime(NOW_US))


@pytest.mark.parametrize("command", WAYS)
@pytest.mark.parametrize("ttl", [0, 1, 5000, MAX_EXPTIME_SECONDS])
@pytest.mark.parametrize("later_ttl", [0, 70])
def test_a_deleted_file_has_the_ttl_of_the_chosen_version(command, ttl, later_ttl):
    store = store_with_file(ttl)
    run(store, write(NAME, b"new", later_ttl), delete(NAME))
    assert after(store, command) == (b"old", ttl)


def test_a_version_that_is_replaced_within_a_run_of_plain_writes_has_its_ttl():
    store = store_with_file()
    run(store, write(NAME, b"first", 30), write(NAME, b"second", 60), write(NAME, b"third", 90), delete(NAME))
    assert after(store, Revert(NAME, 3)) == (b"second", 60)


@pytest.mark.parametrize("ttl", [0, 50])
def test_removing_a_delete_marker_uncovers_a_version_with_its_own_ttl(ttl):
    store = store_with_file(ttl)
    run(store, write(NAME, b"new", 70), delete(NAME), propose(DeleteVersion(NAME, 2)))
    assert after(store, DeleteVersion(NAME, 3)) == (b"old", ttl)


EXPIRING = [
    [touch(1)],
    [propose(Fetch(NAME, exptime=1))],
    [write(NAME, b"new", 1)],
    [append(NAME, b"more", 1)],
    [touch(500), touch(1)],
    [touch(500), write(b"d/other"), touch(0), touch(1)],
    [touch(1), propose(Patch(NAME, 0, b"x", 100))],
    [together(propose(SetAttributes(NAME, (("mtime", "5"),))), touch(1))],
    [together(touch(1), propose(SetAttributes(NAME, (("mtime", "5"),))))],
    [rename(NAME, b"d/b"), touch(1, b"d/b")],
    [touch(1), rename(NAME, b"outside")],
    [write(b"d/b", b"new", 1), rename(b"d/b", NAME)],
]


@pytest.mark.parametrize("changes", EXPIRING)
def test_a_folder_revert_brings_back_a_file_that_was_permanent(changes):
    store = store_with_file()
    assert all(isinstance(result, int | tuple) for result in run(store, *changes))
    assert after(store, RevertAll(b"d/", 1)) == (b"old", 0)


def test_a_folder_revert_skips_a_file_that_was_touched_before_the_instant():
    store = store_with_file()
    run(store, touch(5), write(b"d/other"))
    assert after(store, RevertAll(b"d/", 2)) is None


@pytest.mark.parametrize(
    ("command", "ttl"), [(Revert(NAME, 1), 50), (RevertAll(b"d/", 1), 0), (RevertAll(b"d/", 2), 50)]
)
def test_a_touch_counts_unless_it_followed_the_chosen_instant(command, ttl):
    store = store_with_file()
    run(store, touch(50), write(b"d/other"), delete(NAME))
    assert after(store, command) == (b"old", ttl)


def test_a_renewal_does_not_make_an_earlier_deadline_recent():
    store = store_with_file(5)
    run(store, write(b"d/other"), touch(9))
    assert after(store, RevertAll(b"d/", 1)) is None


def test_only_a_deadline_under_a_rule_is_recorded():
    store = store_with_file()
    run(store, write(b"elsewhere"), touch(5, b"elsewhere"), touch(5))
    assert store.table.get(b"elsewhere").origin == ()
    assert Origin(*store.table.get(NAME).origin).deadline_since == 3
    run(store, touch(0))
    assert Origin(*store.table.get(NAME).origin) == Origin(permanent_since=3)


def test_a_transaction_that_deletes_and_reverts_a_file_keeps_its_deadline():
    store = store_with_file(50)
    run(store, together(delete(NAME), propose(Revert(NAME, 1))))
    assert store.table.get(NAME).deadline_us == 50 * SECOND_US


@pytest.mark.parametrize("targets", [[b"d/b"], [b"outside"], [b"d/b", b"d/c", b"outside"]])
def test_a_file_that_expired_after_a_rename_does_not_return(targets):
    store = store_with_file(5)
    run(store, *map(rename, [NAME, *targets[:-1]], targets))
    assert after(store, RevertAll(b"d/", 1)) is None
    assert after(store, Revert(NAME, 1)) == (b"old", 5)


@pytest.mark.parametrize("change", [touch(0, b"d/b"), delete(b"d/b"), write(b"d/b", b"other", 5)])
def test_a_renamed_file_that_did_not_expire_returns(change):
    store = store_with_file(5)
    run(store, rename(NAME, b"d/b"), change)
    assert after(store, RevertAll(b"d/", 1)) == (b"old", 5)


def update(name):
    return propose(WriteKeepingExpiry(name, b"updated"))


@pytest.mark.parametrize(
    "changes",
    [
        [rename(NAME, b"d/b"), update(b"d/b")],
        [together(rename(NAME, b"d/b"), update(b"d/b"))],
        [rename(NAME, b"outside"), update(b"outside"), update(b"outside")],
        [rename(NAME, b"d/b"), append(b"d/b", b"more"), update(b"d/b"), append(b"d/b", b"more"), update(b"d/b")],
        [rename(NAME, b"d/b"), update(b"d/b"), rename(b"d/b", b"d/c"), update(b"d/c")],
        [append(NAME, b"more"), update(NAME), append(NAME, b"more"), rename(NAME, b"d/b")],
    ],
)
def test_a_write_that_keeps_the_deadline_does_not_hide_the_expiry_of_a_renamed_file(changes):
    store = store_with_file(5)
    run(store, *changes, date_us=SECOND_US)
    assert after(restored(store.snapshot(), 8), RevertAll(b"d/", 1)) is None


def test_such_a_write_records_nothing_before_the_upgrade():
    store = store_with_file(5, cluster_version=7)
    run(store, rename(NAME, b"d/b"), update(b"d/b"), date_us=SECOND_US)
    assert store.table.get(b"d/b").origin == ()


def test_a_rename_by_prefix_may_leave_no_tombstone():
    store = store_with_file(5)
    run(store, write(b"d/d/a", b"other", 5), propose(RenameAll(b"d/", b"d/d/", merges=True)))
    assert after(store, RevertAll(b"d/", 2)) is None
    assert store.kept.index.next_of(b"d/d/a").rename


def test_an_expiry_follows_a_limited_number_of_renames():
    store = store_with_file(5)
    names = [NAME, *(b"d/%d" % number for number in range(RENAMES_MAX + 1))]
    run(store, *map(rename, names, names[1:]))
    assert after(store, RevertAll(b"d/", 1)) == (b"old", 5)


@pytest.mark.parametrize("change", [touch(1), write(NAME, b"new", 1)])
def test_versions_without_a_record_stay_expired(change):
    store = store_with_file(cluster_version=7)
    run(store, change)
    run(store, write(b"elsewhere"), clock_us=5 * SECOND_US)
    store.upgrade(8)
    assert after(store, RevertAll(b"d/", 1)) is None


@pytest.mark.parametrize(("version", "expected"), [(1, (b"old", 0)), (2, (b"new", 70))])
def test_a_version_without_a_record_takes_only_the_ttl_of_its_own_tombstone(version, expected):
    store = store_with_file(cluster_version=7)
    run(store, write(NAME, b"new", 70), delete(NAME))
    store.upgrade(8)
    assert after(store, Revert(NAME, version)) == expected


@pytest.mark.parametrize(("purged", "expected"), [([], (b"new", 70)), ([2], (b"old", 0))])
def test_so_does_one_that_is_uncovered(purged, expected):
    store = store_with_file(cluster_version=7)
    run(store, write(NAME, b"new", 70), delete(NAME))
    store.upgrade(8)
    run(store, *(propose(DeleteVersion(NAME, version)) for version in purged))
    assert after(store, DeleteVersion(NAME, 3)) == expected


def test_a_file_from_before_the_upgrade_is_protected_afterwards():
    store = store_with_file(cluster_version=7)
    store.upgrade(8)
    run(store, touch(1))
    assert after(store, RevertAll(b"d/", 1)) == (b"old", 0)


@pytest.mark.parametrize(("cluster_version", "is_undated"), [(7, True), (8, False)])
@pytest.mark.parametrize(("ttl", "changes"), [(50, []), (0, [touch(50)])])
def test_a_deadline_from_before_the_upgrade_is_undated(ttl, changes, cluster_version, is_undated):
    store = store_with_file(ttl, cluster_version)
    run(store, *changes)
    store.upgrade(8)
    store = restored(store.snapshot(), 8)
    run(store, delete(NAME))
    assert Origin(*store.kept.find(NAME, 1).origin).deadline_undated is is_undated
    assert after(store, Revert(NAME, 1)) == (b"old", 50)


@pytest.mark.parametrize(("at", "is_lost"), [(Chosen(1), True), (Chosen(2), False), (Chosen(1, NOW_US), False)])
def test_the_removal_of_a_deadline_is_dated(at, is_lost):
    store = store_with_file(50)
    run(store, touch(0), delete(NAME), date_us=NOW_US)
    assert lost_deadline_after(store.kept.find(NAME, 1).file(), at) is is_lost
