"""Purges that take several steps, and the erasure that follows them."""

from __future__ import annotations

import pytest

from fileserver.model.commands import DeleteVersion, NoteErased, Patch, Purge, SetRule
from fileserver.model.content.blobs import Blob, BlobId, Extent
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.files import VERSION_MAX
from fileserver.model.keeping.kept import PURGED_AT_ONCE, RuleState
from fileserver.store.commands.compaction import WINDOW_BYTES, window_with
from fileserver.store.content.layout import Layout
from fileserver.store.queries.listings import readable_versions
from fileserver.store.store import Store
from fileserver.store.tables.purges import DEFERRED_US
from tests.stage6_speed.counting import lines_run
from tests.support.store.commands import new_store, propose, restored, run, write
from tests.support.store.packing import sealing

WRITES = 1200
PURGE = propose(Purge(b"a"))


@pytest.fixture
def purging() -> Store:
    """Return a store that has only begun to drop a file's past from its history."""
    store = new_store()
    run(store, *[write(b"a", b"secret")] * WRITES)
    run(store, PURGE)
    assert store.purges.pending
    return store


def assert_only_the_current_version_is_left(store: Store) -> None:
    assert [each.file.version for each in readable_versions(store, b"a", VERSION_MAX) if each] == [WRITES]
    assert store.is_purged(b"a", 1) or store.history.content(1) is None
    assert not store.is_purged(b"a", WRITES)


def test_versions_are_hidden_during_all_steps_of_a_purge(purging: Store) -> None:
    assert_only_the_current_version_is_left(purging)
    while not purging.begin_to_advance(1):
        assert_only_the_current_version_is_left(purging)
    assert not purging.purges.pending


def test_advancing_the_clock_finishes_a_purge(purging: Store) -> None:
    purging.advance(1)
    assert not purging.purges.pending
    assert_only_the_current_version_is_left(purging)


def test_erasure_waits_for_the_last_command_of_a_long_purge() -> None:
    store = new_store()
    run(store, propose(SetRule(b"a", int(RuleState.KEEPING))), *[write(b"a", b"x")] * (PURGED_AT_ONCE + 2))
    assert (run(store, PURGE), store.purges.count) == ([PURGED_AT_ONCE], 0)
    assert (run(store, PURGE), store.purges.count) == ([1], 1)


def test_deleted_versions_share_an_erasure_which_later_ones_do_not_put_off() -> None:
    store = new_store()
    run(store, propose(SetRule(b"a", int(RuleState.KEEPING))), *[write(b"a", b"x")] * 9)
    for version, clock_us in (1, 5), (2, DEFERRED_US):
        run(store, propose(DeleteVersion(b"a", version)), clock_us=clock_us)
    assert [store.purges.due_count(DEFERRED_US + late_us) for late_us in (4, 5)] == [0, 2]
    run(store, propose(DeleteVersion(b"a", 3)), clock_us=DEFERRED_US + 5)
    assert store.purges.due_count(store.clock_us) == 2
    assert restored(store.snapshot()).purges.due_count(store.clock_us) == 3, "restarts mustn't put it off either"
    run(store, propose(Purge(b"other")), propose(DeleteVersion(b"a", 4)))
    assert store.purges.due_count(store.clock_us) == 4
    assert DEFERRED_US < 3600 * 1_000_000


def test_outdated_and_impossible_reports_of_erasure_are_ignored() -> None:
    store = new_store()
    run(store, write(b"a"), PURGE, PURGE)
    run(store, *(propose(NoteErased(1, purges)) for purges in (2, 1, 3)))
    assert store.purges.erased == {1: 2}


def test_only_windows_that_hide_a_part_of_a_purged_blob_are_rewritten() -> None:
    whole, cut, unused = (Extent(Blob(BlobId(number, WINDOW_BYTES, 0)), 0, WINDOW_BYTES) for number in (1, 2, 3))
    layout = Layout.of((whole, b"patch", cut[5:], whole[5:]))
    assert [window_with(layout, {each.blob.id}) for each in (whole, cut, unused)] == [None, WINDOW_BYTES, None]


def test_a_run_of_writes_is_purged_at_once() -> None:
    store = new_store()
    run(store, write(b"a", b""), write(b"b", b"other"), *[write(b"a", b"secret")] * (WRITES - 2))
    assert lines_run(lambda: (run(store, PURGE), store.advance(1))) < 20 * WRITES
    assert_only_the_current_version_is_left(store)
    assert store.history.content(2) == b"other"


def test_a_page_of_old_versions_skips_runs_of_newer_ones() -> None:
    store, found = new_store(), []
    run(store, *[write(b"a", b"x")] * WRITES)
    assert lines_run(lambda: found.extend(filter(None, readable_versions(store, b"a", 3)))) < 10 * WRITES
    assert [each.file.version for each in found] == [2, 1]


def test_purging_a_prefix_hides_empty_versions_and_spares_other_files() -> None:
    store = new_store()
    run(store, write(b"b", b"other"))
    run(store, write(b"a", b""), write(b"a2", b"x"))
    run(store, write(b"a", b"new"), write(b"a2", b"y"))
    run(store, propose(Purge(b"a", is_prefix=True)))
    assert store.is_purged(b"a", 2)
    assert [store.history.content(version) for version in (1, 3, 4)] == [b"other", None, b"new"]


def test_a_purge_marks_the_blob_that_a_patch_has_overwritten_in_part_and_a_snapshot_keeps_the_mark() -> None:
    store = new_store()
    run(store, write(b"a", b"secret" * PIECE_BYTES), sealing(b"a"))
    run(store, propose(Patch(b"a", content=b"public", offset=6, size_max=1 << 26)))
    partly_used = {*store.table.layouts[b"a"].partly_used}
    assert partly_used
    assert not store.sealer.table.purged
    run(store, PURGE)
    store.advance(1)
    assert store.sealer.table.purged == partly_used
    assert restored(store.snapshot()).sealer.table.purged == partly_used
