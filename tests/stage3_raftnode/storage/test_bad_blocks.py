"""A block that the disk can't read is damage like any other. On btrfs and ZFS, all damage looks like that."""

from __future__ import annotations

import errno
from random import Random

import pytest

from lab.simulation.cluster.simulated_disk import Call, SimulatedDisk, Survival
from raftnode.storage.bad_blocks import PAGE_BYTES
from raftnode.storage.errors import LogCorrupt
from raftnode.storage.findings import examine
from raftnode.storage.log_end import LOG_END_NAME
from statemachine.interface.events import EntryId
from tests.stage3_raftnode.storage.storage_tools import (
    DIRECTORY,
    IDENTITY,
    log_names,
    open_storage,
    small_segments,
    stretch,
    take_snapshot,
)
from tests.support.raft.data_directories import LAST, check_outcome, disk_with, entry_at, files_of, start, written

pytestmark = pytest.mark.full


@pytest.mark.parametrize("is_killed", [False, True])
def test_any_unreadable_file_is_harmless_or_admitted(monkeypatch: pytest.MonkeyPatch, *, is_killed: bool) -> None:
    small_segments(monkeypatch)
    files = files_of(written(is_killed=is_killed))
    first_needed = next(name for name, content in files.items() if entry_at(17) in content)
    for name in files:
        disk = disk_with(files)
        disk.make_unreadable(DIRECTORY / name, 0)
        lost_entry = LAST if name.endswith(".seg") and name >= first_needed else None
        assert examine(disk, DIRECTORY, IDENTITY, reads_snapshots=True).lost_entry == lost_entry, name
        for _ in range(2):
            storage, recovered = start(disk, accepts_loss=lost_entry is not None)
            check_outcome(recovered, lost_entry, name)
            storage.save_clock(2, 2)
            storage.close()


def killed_with_a_long_segment() -> SimulatedDisk:
    """Return a disk whose ten entries take a page each. The snapshot covers five, and the record none."""
    disk = SimulatedDisk()
    storage, _ = open_storage(disk)
    for index in range(1, 11):
        storage.save(None, [stretch(index, 1, bytes([index]) * PAGE_BYTES)])
    take_snapshot(storage, 5, 1)
    disk.power_cut(Random(0), Survival.EVERYTHING)
    return disk


@pytest.mark.parametrize(("page", "last_index"), [(7, 6), (10, 9)])
def test_a_bad_block_costs_only_what_follows_and_never_passes_for_a_torn_write(page: int, last_index: int) -> None:
    disk = killed_with_a_long_segment()
    (name,) = log_names(disk)
    disk.make_unreadable(DIRECTORY / name, page * PAGE_BYTES)
    with pytest.raises(LogCorrupt, match=f"offset {page * PAGE_BYTES}: the disk can't read it"):
        start(disk, accepts_loss=False)
    storage, recovered = start(disk)
    assert (recovered.last_index, recovered.hard_state.may_have_forgotten) == (last_index, True)
    assert recovered.lost_entry == EntryId(1, 10 if page < 10 else 9)
    storage.save(None, [stretch(last_index + 1, 1, b"again")])


def test_a_bad_block_after_the_end_of_the_log_is_harmless() -> None:
    disk = killed_with_a_long_segment()
    (name,) = log_names(disk)
    disk.make_unreadable(DIRECTORY / name, 12 * PAGE_BYTES)
    storage, recovered = start(disk, accepts_loss=False)
    assert recovered.last_index == 10
    for index in range(11, 41):  # None of these writes replaces a whole page.
        storage.save(None, [stretch(index, 1, bytes(500))])
    disk.power_cut(Random(0), Survival.NOTHING)
    assert start(disk, accepts_loss=False)[1].last_index == 40


def test_a_bad_block_after_the_end_of_the_log_is_reported_once_and_not_as_a_torn_write() -> None:
    disk = killed_with_a_long_segment()
    (name,) = log_names(disk)
    disk.make_unreadable(DIRECTORY / name, 12 * PAGE_BYTES)
    expected = LogCorrupt(DIRECTORY / name, 12 * PAGE_BYTES, "the disk can't read it")
    _, recovered = start(disk, accepts_loss=False)
    assert (recovered.torn, recovered.skipped_damage) == (None, (str(expected),))
    disk.power_cut(Random(0), Survival.NOTHING)
    _, recovered = start(disk, accepts_loss=False)
    assert (recovered.torn, recovered.skipped_damage) == (None, ())


@pytest.mark.parametrize("skip", [0, 1])
@pytest.mark.parametrize("suffix", [".seg", ".snap", LOG_END_NAME])
def test_a_passing_error_is_no_damage(suffix: str, skip: int) -> None:
    disk = killed_with_a_long_segment()
    disk.fail(Call.READ, errno.EIO, suffix, skip=skip)
    _, recovered = start(disk, accepts_loss=False)
    assert (recovered.first_index, recovered.last_index, recovered.repaired) == (6, 10, None)


def test_an_unreadable_record_is_replaced_while_the_log_is_open() -> None:
    disk = SimulatedDisk()
    storage, _ = open_storage(disk)
    disk.make_unreadable(DIRECTORY / LOG_END_NAME, 0)
    damage = storage.scrub_log_end()
    assert damage is not None
    assert damage.is_repaired
