"""When the faults of a plan begin, depending on the load."""

import pytest
import trio

from lab.torture.injection.schedule import STALL_SECONDS, Schedule


async def times_of(schedule, *planned_seconds):
    times = []
    for seconds in planned_seconds:
        await schedule.until(seconds * 1_000_000)
        times.append(trio.current_time())
    return pytest.approx(times, abs=0.2)


async def test_without_a_rate_faults_are_on_time_though_nothing_is_answered(autojump_clock):
    assert await times_of(Schedule(0, lambda: 0, rate=0), 1, 4, 9) == [1, 4, 9]


async def test_faults_are_on_time_while_the_clients_keep_up(autojump_clock):
    assert await times_of(Schedule(0, lambda: int(200 * trio.current_time()), rate=100), 1, 4, 9) == [1, 4, 9]


async def test_slow_clients_stretch_the_plan_for_as_long_as_they_get_answers(autojump_clock):
    schedule = Schedule(0, lambda: int(trio.current_time()), rate=100)
    assert await times_of(schedule, 1, 3) == [100, 300]
    assert not schedule.has_given_up


async def test_faults_keep_their_distance_after_a_delay(autojump_clock):
    schedule = Schedule(0, lambda: 0 if trio.current_time() < 10 else 10**6, rate=100)
    assert await times_of(schedule, 1, 4, 9) == [10, 13, 18]


async def test_a_cluster_that_answers_nothing_is_given_up_once(autojump_clock):
    schedule = Schedule(0, lambda: 5, rate=100)
    assert await times_of(schedule, 1, 4) == [STALL_SECONDS + 1, STALL_SECONDS + 4]
    assert schedule.has_given_up
