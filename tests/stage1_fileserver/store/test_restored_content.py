"""Quotas count content once, however it comes back."""

import random

import pytest

from fileserver.model.commands import CopyVersion, DeleteVersion, Patch, Purge, Revert, RevertAll
from fileserver.model.errors import OVER_QUOTA_KEPT
from fileserver.model.versions import REVERTS_CHARGED_ONCE_SINCE, SUPPORTED_VERSION
from fileserver.store.invariants.kept import check_kept
from fileserver.store.invariants.quotas import check_quotas
from tests.support.store.commands import (
    SECOND_US,
    append,
    content_of_file,
    delete,
    new_store,
    propose,
    quota,
    rename,
    restored,
    run,
    together,
    write,
)
from tests.support.store.imports import from_backup, imports_of
from tests.support.store.retention import SUSPENDED, keep, large, prune

GOOD = b"g" * 1000
REVERT = propose(Revert(b"s/a", 1))
ATTACKS = {
    "deletion": [delete(b"s/a")],
    "overwrite": [write(b"s/a", b"pay")],
    "append": [append(b"s/a", b"pay")],
    "patch": [propose(Patch(name=b"s/a", size_max=1 << 30, offset=5, content=b"pay"))],
    "rename": [rename(b"s/a", b"s/a.locked")],
    "rename and overwrite": [rename(b"s/a", b"s/a.locked"), write(b"s/a.locked", b"pay")],
}
RECOVERIES = {
    "file": REVERT,
    "folder": propose(RevertAll(b"s/", 1)),
    "copy": propose(CopyVersion(b"s/a", 1, b"s/a", (), True)),
}


def filled(cluster_version=SUPPORTED_VERSION):
    store = new_store(cluster_version=cluster_version)
    run(store, keep(seconds=10), quota(b"s/", 1500), write(b"s/a", GOOD))
    return store


def used(store):
    check_kept(store.kept)
    check_quotas(store)
    return store.table.quotas.by_prefix[b"s/"].used_bytes


@pytest.mark.parametrize("attack", ATTACKS)
@pytest.mark.parametrize("recovery", RECOVERIES)
def test_a_recovery_adds_nothing_to_the_usage(attack, recovery):
    store = filled()
    for _ in range(3):
        assert all(isinstance(result, int) for result in run(store, *ATTACKS[attack]))
        before = used(store)
        run(store, RECOVERIES[recovery])
        assert content_of_file(store, b"s/a") == GOOD
        assert used(store) == before
    assert used(restored(store.snapshot())) == before
    run(store, delete(b"s/a.locked"), propose(Purge(b"s/", is_prefix=True)))
    assert used(store) == len(GOOD)


def test_the_usage_never_jumps_while_versions_age():
    store = filled()
    for second in range(4):
        run(store, delete(b"s/a"), REVERT, clock_us=second * SECOND_US)
    for second in range(9, 15):
        prune(store, second * SECOND_US)
        assert used(store) == len(GOOD)
    assert not store.kept.versions


def test_versions_can_be_deleted_in_any_order():
    store = filled()
    versions = [1, *run(store, *[REVERT] * 120)]
    random.Random(1).shuffle(versions)
    for version in versions:
        assert used(store) == len(GOOD)
        run(store, propose(DeleteVersion(b"s/a", version)))
    assert used(store) == 0


@pytest.mark.parametrize(("dump_format", "copies"), [(SUPPORTED_VERSION, 1), (REVERTS_CHARGED_ONCE_SINCE - 1, 2)])
def test_a_backup_has_the_discount_if_its_format_can(dump_format, copies):
    store = filled()
    run(store, delete(b"s/a"), REVERT)
    new = from_backup(store, imports_of(store, dump_format=dump_format))
    run(new, quota(b"s/", 1500))
    assert used(new) == copies * len(GOOD)


def test_new_content_gets_no_discount():
    store = filled()
    patch = propose(Patch(name=b"s/a", size_max=1 << 30, offset=0, content=b"x" * 1000))
    run(store, quota(b"s/", 9000), together(REVERT, patch))
    assert used(store) == 2000


def test_content_that_compaction_will_rewrite_gets_no_discount():
    store = filled()
    run(store, quota(b"s/", 1 << 30), write(b"s/a", large(b"x")))
    run(store, *(propose(Patch(name=b"s/a", size_max=1 << 30, offset=1000 * at, content=b"y")) for at in range(1, 200)))
    before = used(store)
    run(store, propose(Revert(b"s/a", store.version)))
    assert used(store) >= before + store.table.get(b"s/a").size


def test_a_version_that_the_revert_destroys_gives_no_discount():
    store = filled()
    run(store, keep(state=SUSPENDED), write(b"s/a", b"null"), propose(Revert(b"s/a", 2)))
    assert used(store) == len(GOOD) + 4


def test_a_shared_version_frees_nothing_when_it_exceeds_the_limit():
    store = filled()
    run(store, keep(versions=1), REVERT)
    assert run(store, write(b"s/a", b"x" * 1000)) == [OVER_QUOTA_KEPT]


def test_a_later_quota_shows_no_negative_usage():
    store = filled()
    run(store, rename(b"s/a", b"s/b"), REVERT, rename(b"s/a", b"s/c"), quota(b"s/a", 5))
    assert store.table.quotas.by_prefix[b"s/a"].shown_bytes == 0


def test_released_cluster_versions_charge_twice():
    store = filled(REVERTS_CHARGED_ONCE_SINCE - 1)
    run(store, delete(b"s/a"), REVERT)
    assert used(store) == 2 * len(GOOD)
