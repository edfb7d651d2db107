"""When small files have to leave the memory, and how many a disk takes."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
import trio

from fileserver.host.process.free_memory import Memory
from fileserver.server.resources.disk_usage import DiskUsage
from fileserver.server.resources.headroom import takes_too_much_memory
from fileserver.server.resources.memory_watch import MemoryWatch
from fileserver.server.resources.recent_deletes import RecentDeletes

MIB = 1 << 20
HOUR_US = 3600_000_000


@pytest.mark.parametrize("usable_mib", [130, 330, 1300, 23_000])
def test_a_store_is_crowded_between_a_third_and_half_of_what_fits(usable_mib: int) -> None:
    usable_bytes = usable_mib * MIB
    assert not takes_too_much_memory(usable_bytes // 3, usable_bytes * 2 // 3)
    assert takes_too_much_memory(usable_bytes // 2, usable_bytes // 2)


def test_a_small_store_is_not_blamed_for_other_programs() -> None:
    assert not takes_too_much_memory(40 * MIB, -MIB)


@pytest.mark.parametrize(
    ("block_bytes", "free_mib", "inodes", "free_inodes", "spare"),
    [
        (4096, 356, 1_000_000, 1_000_000, 6400),
        (65_536, 324, 1_000_000, 1_000_000, 512),
        (4096, 256, 1_000_000, 1_000_000, 0),
        (4096, 1000, 2000, 600, 50),
        (4096, 1000, 2000, 400, 0),
        (4096, 356, 0, 0, 6400),
        (4096, 356, 5000, -1, 6400),
    ],
    ids=["whole blocks", "large blocks", "little space", "few inodes", "too few inodes", "btrfs", "CephFS"],
)
async def test_a_quarter_of_a_disk_stays_free(
    monkeypatch: pytest.MonkeyPatch, block_bytes: int, free_mib: int, inodes: int, free_inodes: int, spare: int
) -> None:
    blocks, free_blocks = 1024 * MIB // block_bytes, free_mib * MIB // block_bytes
    figures = block_bytes, block_bytes, blocks, free_blocks, free_blocks, inodes, free_inodes, free_inodes, 0, 255
    monkeypatch.setattr(os, "statvfs", lambda _path: os.statvfs_result(figures))
    disk, blobs = DiskUsage(), []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(disk.watch, Path(), blobs)
        await trio.lowlevel.checkpoint()
        await trio.lowlevel.checkpoint()
        disk.refresh()
        nursery.cancel_scope.cancel()
    assert disk.spare_small_blobs == spare


def test_the_more_is_deleted_the_more_memory_is_left_for_undoing_it() -> None:
    watch = MemoryWatch()
    watch.update(Memory(total_bytes=512 * MIB, free_bytes=200 * MIB), 100 * MIB)
    assert not watch.refuses_kept_deletes(35_000)
    assert watch.refuses_kept_deletes(50_000), "undoing that many would leave less than the reserve"
    assert watch.refusal is None
    watch.update(Memory(total_bytes=512 * MIB, free_bytes=80 * MIB), 200 * MIB)
    assert not watch.refuses_kept_deletes(0)
    assert watch.refuses_kept_deletes(20_000)
    assert watch.has_room_for_recovery


def test_deletes_go_on_in_the_memory_that_a_purge_has_freed() -> None:
    watch = MemoryWatch()
    watch.update(Memory(total_bytes=512 * MIB, free_bytes=60 * MIB), 200 * MIB)
    assert watch.refuses_kept_deletes(0)
    watch.update(Memory(total_bytes=512 * MIB, free_bytes=60 * MIB), 100 * MIB)
    assert not watch.refuses_kept_deletes(20_000)


def test_only_the_deletes_of_the_last_day_count_and_no_purged_ones() -> None:
    deletes = RecentDeletes()
    counts = []
    for hour, total in (0, 1000), (0, 1300), (20, 1500), (25, 1600), (25, 100), (26, 150):
        deletes.update(hour * HOUR_US, total)
        counts.append(deletes.count)
    assert counts == [0, 300, 500, 100, 0, 50]
    deletes.reset()
    deletes.update(26 * HOUR_US, 9000)
    assert deletes.count == 0
