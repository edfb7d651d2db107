"""Since cluster version 7, every way to bring back a version preserves the expiry."""

import pytest

from fileserver.model.commands import CopyVersion, DeleteVersion, Revert, RevertAll, SetRule, Touch, Write
from fileserver.model.errors import Invalid, Reason
from fileserver.model.files import MAX_EXPTIME_SECONDS
from fileserver.model.keeping.kept import RuleState
from fileserver.model.keeping.tombstones import recorded_ttl
from fileserver.model.locks.lock_marks import LOCK_MARK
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
NAME = b"d/token"
WAYS = [Revert(NAME, 1), RevertAll(b"d/", 1), CopyVersion(NAME, 1, NAME), DeleteVersion(NAME, 2)]


def store_with_token(cluster_version=7):
    store = new_store(cluster_version=cluster_version)
    run(store, propose(SetRule(b"", RuleState.KEEPING.value)), propose(Write(NAME, b"old", 10)), clock_us=SECOND_US)
    return store


@pytest.mark.parametrize("cluster_version", [6, 7])
@pytest.mark.parametrize("command", WAYS)
def test_an_existing_file_keeps_its_exact_deadline(command, cluster_version):
    store = store_with_token(cluster_version)
    run(store, propose(Write(NAME, b"new", 50)), clock_us=SECOND_US + 7)
    run(store, propose(command), clock_us=3 * SECOND_US)
    file = store.table.get(NAME)
    assert file.content == b"old"
    keeps = cluster_version == 7 or isinstance(command, Revert)
    assert file.deadline_us == (51 * SECOND_US + 7 if keeps else 0)


@pytest.mark.parametrize(("cluster_version", "deadline_seconds"), [(6, 0), (7, 101)])
@pytest.mark.parametrize("command", WAYS)
def test_a_file_deleted_in_its_last_microsecond_still_expires(command, cluster_version, deadline_seconds):
    store = store_with_token(cluster_version)
    run(store, delete(NAME), clock_us=11 * SECOND_US - 1)
    store = restored(store.snapshot(), cluster_version)
    run(store, propose(command), clock_us=100 * SECOND_US)
    assert store.table.get(NAME).deadline_us == deadline_seconds * SECOND_US


@pytest.mark.parametrize(("cluster_version", "deadline_us"), [(6, 0), (7, 51 * SECOND_US + 7)])
@pytest.mark.parametrize("command", [Revert(NAME, 1), CopyVersion(NAME, 1, NAME)])
@pytest.mark.parametrize("removal", [delete(NAME), rename(NAME, b"d/aside")])
def test_a_file_that_the_same_transaction_removes_keeps_its_deadline(removal, command, cluster_version, deadline_us):
    store = store_with_token(cluster_version)
    run(store, propose(Write(NAME, b"new", 50)), clock_us=SECOND_US + 7)
    run(store, together(removal, propose(command)), clock_us=3 * SECOND_US)
    file = store.table.get(NAME)
    assert file.content == b"old"
    assert file.deadline_us == deadline_us


@pytest.mark.parametrize(("seconds", "deadline_us"), [(30, 33 * SECOND_US), (0, 0)])
def test_a_revert_respects_an_earlier_touch_in_its_transaction(seconds, deadline_us):
    store = store_with_token(7)
    run(store, propose(Write(NAME, b"new", 50)))
    run(store, together(propose(Touch(NAME, seconds)), delete(NAME), propose(Revert(NAME, 1))), clock_us=3 * SECOND_US)
    assert store.table.get(NAME).deadline_us == deadline_us


@pytest.mark.parametrize(("cluster_version", "count"), [(6, 1), (7, 0)])
def test_an_expired_file_stays_absent_although_its_name_was_reused(cluster_version, count):
    store = store_with_token(cluster_version)
    run(store, write(NAME), delete(NAME), clock_us=20 * SECOND_US)
    assert run(restored(store.snapshot(), cluster_version), propose(RevertAll(b"d/", 1)), clock_us=20 * SECOND_US) == [
        count
    ]


@pytest.mark.parametrize(("cluster_version", "content"), [(6, b"old"), (7, b"successor")])
def test_an_expired_file_does_not_replace_its_successor(cluster_version, content):
    store = store_with_token(cluster_version)
    run(store, propose(Write(NAME, b"successor")), propose(RevertAll(b"d/", 1)), clock_us=20 * SECOND_US)
    assert store.table.get(NAME).content == content


@pytest.mark.parametrize("cluster_version", [7, 8])
def test_copying_the_current_version_onto_itself_edits_only_its_attributes(cluster_version):
    store = store_with_token(cluster_version)
    attributes = (("colour", "red"),)
    run(store, propose(CopyVersion(NAME, 1, NAME, attributes, keeps_attributes=False)), clock_us=3 * SECOND_US)
    file = restored(store.snapshot(), cluster_version).table.get(NAME)
    assert file.content == b"old"
    assert file.attributes == attributes
    assert file.deadline_us == 11 * SECOND_US


def test_data_that_took_the_name_of_an_expired_lock_is_deleted():
    store = store_with_token()
    run(store, propose(Write(NAME, b"holder", 10, (LOCK_MARK,))), clock_us=SECOND_US)
    run(store, write(NAME), propose(RevertAll(b"d/", 2)), clock_us=20 * SECOND_US)
    assert store.table.get(NAME) is None


def test_an_expired_file_that_is_reverted_by_name_expires_again():
    store = store_with_token()
    run(store, propose(Revert(NAME, 1)), clock_us=20 * SECOND_US)
    assert store.table.get(NAME).deadline_us > 20 * SECOND_US


@pytest.mark.parametrize(
    ("text", "ttl"), [("²", 0), ("-1", 0), ("9" * 5000, 0), ("9" * 13, MAX_EXPTIME_SECONDS)], ids=range(4)
)
def test_an_imported_ttl_is_bounded(text, ttl):
    assert recorded_ttl((("quintet-ttl", text),)) == ttl


@pytest.mark.parametrize(("cluster_version", "result"), [(6, 3), (7, Invalid(Reason.REVERT_OF_LOCK))])
def test_a_held_lock_is_not_replaced(cluster_version, result):
    store = store_with_token(cluster_version)
    run(store, propose(Write(NAME, b"holder", 10, (LOCK_MARK,))), clock_us=SECOND_US)
    assert run(store, propose(Revert(NAME, 1)), clock_us=SECOND_US) == [result]


@pytest.mark.parametrize(("cluster_version", "result"), [(6, 4), (7, Invalid(Reason.REVERT_OF_LOCK))])
def test_a_released_lock_does_not_come_back(cluster_version, result):
    store = store_with_token(cluster_version)
    run(store, propose(Write(NAME, b"holder", 10, (LOCK_MARK,))), delete(NAME), clock_us=SECOND_US)
    assert run(store, propose(Revert(NAME, 2)), clock_us=SECOND_US) == [result]
