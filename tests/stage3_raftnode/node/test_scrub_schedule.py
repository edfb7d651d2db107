"""A pass is due once per period of running time, whatever happens to the server or to the schedule's file."""

from __future__ import annotations

import errno
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from lab.simulation.cluster.simulated_disk import Call, SimulatedDisk
from raftnode.disk_tasks.scrub_schedule import START, ScrubPosition, ScrubSchedule
from raftnode.node.trio_runtime import TrioRuntime
from tests.stage3_raftnode.node.clusters import run_inline

PATH = Path("/data/scrub")
MINUTE = 60
PERIOD = 100 * MINUTE


@pytest.fixture
def disk() -> SimulatedDisk:
    disk = SimulatedDisk()
    disk.make_directory(PATH.parent)
    return disk


async def start(disk: SimulatedDisk, period_seconds: int = PERIOD) -> ScrubSchedule:
    schedule = ScrubSchedule(disk, PATH, period_seconds * 1_000_000, TrioRuntime(run_inline))
    await schedule.load()
    return schedule


async def count_passes(disk: SimulatedDisk, seconds: float) -> int:
    """Run a scrubber that has nothing to read, and kill it after some time."""
    passes = 0
    with trio.move_on_after(seconds):
        schedule = await start(disk)
        while True:
            if schedule.is_due:
                await schedule.finish_pass()
                passes += 1
            await trio.sleep(schedule.save_us / 1e6)
            await schedule.save()
    return passes


@pytest.mark.parametrize("starts", [1, 4, 20])
async def test_restarts_do_not_change_the_number_of_passes(
    autojump_clock: MockClock, disk: SimulatedDisk, starts: int
) -> None:
    assert sum([await count_passes(disk, 3.5 * PERIOD / starts) for _ in range(starts)]) == 4


async def test_each_start_of_a_crash_loop_counts_as_a_minute(autojump_clock: MockClock, disk: SimulatedDisk) -> None:
    assert sum([await count_passes(disk, 1) for _ in range(250)]) == 3


async def test_a_restart_continues_the_pass(autojump_clock: MockClock, disk: SimulatedDisk) -> None:
    schedule = await start(disk)
    schedule.position = ScrubPosition(3, 1 << 40)
    await schedule.save()
    schedule = await start(disk)
    assert (schedule.is_due, schedule.position) == (True, ScrubPosition(3, 1 << 40))
    await schedule.finish_pass()
    schedule = await start(disk)
    assert (schedule.is_due, schedule.position) == (False, START)


async def test_a_very_slow_pass_is_followed_by_only_one_more(autojump_clock: MockClock, disk: SimulatedDisk) -> None:
    schedule = await start(disk)
    await trio.sleep(5 * PERIOD)
    await schedule.finish_pass()
    assert schedule.is_due
    await schedule.finish_pass()
    assert not schedule.is_due


async def test_no_file_delays_a_pass_by_more_than_a_period(autojump_clock: MockClock, disk: SimulatedDisk) -> None:
    await (await start(disk, 1000 * PERIOD)).finish_pass()
    assert await count_passes(disk, PERIOD + 2 * MINUTE) == 1


async def test_any_damage_to_the_file_makes_one_pass_due(autojump_clock: MockClock, disk: SimulatedDisk) -> None:
    await count_passes(disk, 1)
    for offset in range(len(disk.content(PATH))):
        disk.damage(PATH, offset)
        assert [await count_passes(disk, 1) for _ in range(2)] == [1, 0]
        disk.shorten(PATH, offset)
        assert [await count_passes(disk, 1) for _ in range(2)] == [1, 0]
    disk.lose(PATH)
    assert [await count_passes(disk, 1) for _ in range(2)] == [1, 0]


async def test_an_unreadable_file_is_replaced(autojump_clock: MockClock, disk: SimulatedDisk) -> None:
    await count_passes(disk, 1)
    disk.make_unreadable(PATH, 0)
    assert await count_passes(disk, PERIOD) == 1
    assert disk.names(PATH.parent) == [PATH.name]
    assert await (await start(disk)).save()


async def test_saving_needs_no_free_space(autojump_clock: MockClock, disk: SimulatedDisk) -> None:
    schedule = await start(disk)
    disk.space_bytes = disk.used_bytes()
    assert await schedule.save()


@pytest.mark.parametrize("has_stale_file", [False, True])
async def test_passes_keep_their_rate_if_nothing_can_be_saved(
    autojump_clock: MockClock, disk: SimulatedDisk, has_stale_file: bool
) -> None:
    if has_stale_file:
        await count_passes(disk, 1)
    disk.fail(Call.WRITE, errno.ENOSPC, times=10**6)
    assert 10 <= sum([await count_passes(disk, PERIOD / 10) for _ in range(200)]) <= 30
