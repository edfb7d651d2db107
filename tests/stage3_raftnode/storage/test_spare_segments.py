"""Recycled segments: which are kept, when they are used, and that their old frames are never taken for new ones."""

from __future__ import annotations

import errno
from random import Random

import pytest

from lab.simulation.cluster.simulated_disk import Call, SimulatedDisk, Survival
from raftnode.storage.errors import DiskFailed, LogCorrupt
from raftnode.storage.log_end import LOG_END_NAME
from raftnode.storage.log_format import FRAME_HEAD_BYTES, HEADER_BYTES, decode_header
from raftnode.storage.segments import SPARES_MAX, SpareSegments
from raftnode.storage.storage import Storage
from statemachine.interface.events import HardState
from tests.stage3_raftnode.storage.storage_tools import (
    DIRECTORY,
    flat,
    log_names,
    open_storage,
    opened,
    recover,
    small_segments,
    stretch,
    take_snapshot,
)

SEGMENT_BYTES = 1024


@pytest.fixture(autouse=True)
def _small(monkeypatch: pytest.MonkeyPatch) -> None:
    small_segments(monkeypatch, SEGMENT_BYTES)


def spare_names(disk: SimulatedDisk) -> list[str]:
    return sorted(name for name in disk.list_directory(DIRECTORY) if name.startswith("log-0") and name.endswith(".tmp"))


def fill(storage: Storage, first_index: int, last_index: int, content: bytes = b"x") -> None:
    """Save entries, about four to a segment."""
    for index in range(first_index, last_index + 1):
        if storage.needs_next:
            storage.prepare_next()
        storage.save(None, [stretch(index, 1, content * 200)])


def compacted(disk: SimulatedDisk) -> Storage:
    """Return storage with entries 1 to 30, of which 1 to 24 were removed again."""
    storage, _ = open_storage(disk)
    fill(storage, 1, 30)
    take_snapshot(storage, 24, 1)
    storage.compact(25)
    return storage


@pytest.mark.parametrize("last_index", range(31, 37))
def test_nothing_of_a_retired_log_is_recycled(last_index: int) -> None:
    disk = SimulatedDisk()
    storage = compacted(disk)
    fill(storage, 31, last_index)
    storage.prepare_next()
    assert storage.retire_log()
    fill(storage, last_index + 1, 40, b"y")
    for index in (39, 40):
        assert not storage.has_erased(last_index)
        take_snapshot(storage, index, 1)
        storage.compact(last_index + 1)
    assert storage.has_erased(last_index)
    assert not any(b"x" * 20 in bytes(disk.content(DIRECTORY / name)) for name in disk.list_directory(DIRECTORY))
    assert storage.read_entries(40, 40) == (b"y" * 200,)


def active_header_is_reused(disk: SimulatedDisk) -> bool:
    content = bytes(disk.content(DIRECTORY / log_names(disk)[-1]))
    return decode_header(content[:HEADER_BYTES]).is_reused


def continue_in_a_recycled_segment(disk: SimulatedDisk, saves: int = 1) -> int:
    """Make this number of saves in the first recycled segment. Return the last entry's index."""
    storage = compacted(disk)
    last_index = 30
    while not active_header_is_reused(disk):
        last_index += 1
        fill(storage, last_index, last_index)
    fill(storage, last_index + 1, last_index + saves - 1)
    return last_index + saves - 1


def test_the_newest_unneeded_segments_are_kept() -> None:
    disk = SimulatedDisk()
    storage = compacted(disk)
    row = log_names(disk)
    freed = int(row[0].removeprefix("log-").removesuffix(".seg")) - 1
    assert freed > SPARES_MAX
    assert spare_names(disk) == [f"log-{number:016d}.tmp" for number in range(freed - SPARES_MAX + 1, freed + 1)]
    storage.close()
    assert spare_names(disk) == []


def test_new_segments_reuse_them() -> None:
    disk = SimulatedDisk()
    storage = compacted(disk)
    segments = len(log_names(disk))
    fill(storage, 31, 50, b"y")
    assert len(log_names(disk)) > segments + SPARES_MAX, "then new ones are made"
    assert spare_names(disk) == []
    storage.close()
    assert flat(recover(disk).stretches) == tuple(
        (index, 1, (b"x" if index <= 30 else b"y") * 200) for index in range(25, 51)
    )


@pytest.mark.parametrize("ends", ["killed", "power"])
def test_old_frames_after_the_end_are_not_a_torn_save(ends: str) -> None:
    disk = SimulatedDisk()
    last_index = continue_in_a_recycled_segment(disk)
    if ends == "killed":
        disk.process_killed()
    else:
        disk.power_cut(Random(1), Survival.NOTHING)
    recovered = recover(disk)
    assert (recovered.torn, recovered.last_index) == (None, last_index)


def test_the_end_of_the_log_is_marked_with_zeros() -> None:
    disk = SimulatedDisk()
    continue_in_a_recycled_segment(disk)
    content = bytes(disk.content(DIRECTORY / log_names(disk)[-1]))
    end = content.rindex(b"x" * 200, 0, SEGMENT_BYTES // 2) + 200
    end += -end % 8
    assert content[end : end + FRAME_HEAD_BYTES] == bytes(FRAME_HEAD_BYTES)


@pytest.mark.parametrize("at", [0, 9, 30])
def test_a_damaged_last_save_is_still_reported(at: int) -> None:
    disk = SimulatedDisk()
    last_index = continue_in_a_recycled_segment(disk)
    disk.process_killed()
    disk.lose(DIRECTORY / LOG_END_NAME)
    disk.damage(DIRECTORY / log_names(disk)[-1], HEADER_BYTES + at)
    recovered = recover(disk)
    assert recovered.torn is not None
    assert (recovered.torn.offset, recovered.last_index) == (HEADER_BYTES, last_index - 1)
    assert recovered.torn.size_bytes < SEGMENT_BYTES / 2, "it is not all that stands in the file"


def test_a_damaged_save_before_a_valid_one_is_refused() -> None:
    disk = SimulatedDisk()
    continue_in_a_recycled_segment(disk, saves=2)
    disk.process_killed()
    disk.damage(DIRECTORY / log_names(disk)[-1], HEADER_BYTES + 9)
    with pytest.raises(LogCorrupt, match="one follows"):
        open_storage(disk)


def test_files_of_an_earlier_run_are_removed() -> None:
    disk = SimulatedDisk()
    compacted(disk)
    disk.process_killed()
    with opened(disk):
        assert spare_names(disk) == []


def test_their_disk_space_can_be_freed() -> None:
    disk = SimulatedDisk()
    storage = compacted(disk)
    used_bytes = disk.used_bytes()
    storage.remove_spares()
    assert disk.used_bytes() <= used_bytes - SPARES_MAX * SEGMENT_BYTES
    assert spare_names(disk) == []
    storage.remove_spares()
    storage.close()


def test_a_disk_that_cannot_remove_them_has_failed() -> None:
    disk = SimulatedDisk()
    storage = compacted(disk)
    disk.fail(Call.UNLINK, errno.EIO)
    with pytest.raises(DiskFailed, match="spare"):
        storage.remove_spares()
    with pytest.raises(DiskFailed):
        storage.save(HardState(9, None), [])
    storage.close()


@pytest.fixture
def one_spare() -> tuple[SimulatedDisk, SpareSegments]:
    """A log's only segment, kept for reuse."""
    disk = SimulatedDisk()
    open_storage(disk)
    disk.process_killed()
    spares = SpareSegments(disk, DIRECTORY)
    spares.keep(DIRECTORY / log_names(disk)[0])
    return disk, spares


def test_too_short_files_are_removed(one_spare: tuple[SimulatedDisk, SpareSegments]) -> None:
    disk, spares = one_spare
    assert len(spare_names(disk)) == 1
    assert spares.take(SEGMENT_BYTES + 1) is None
    assert spare_names(disk) == []
    assert spares.take(1) is None


def test_nothing_is_recycled_if_the_directory_cannot_be_flushed(one_spare: tuple[SimulatedDisk, SpareSegments]) -> None:
    """Otherwise the old name could come back after a crash, with the new segment's contents."""
    disk, spares = one_spare
    disk.fail(Call.FLUSH_DIRECTORY, errno.EIO)
    with pytest.raises(OSError, match="Input/output error"):
        spares.take(SEGMENT_BYTES)
