"""Slow timers share their wake-ups."""

import trio
import trio.testing

from raftnode.eventloop.clock import WakingClock
from raftnode.eventloop.ticks import TICK_SECONDS, sleep_roughly


def deadline_of(seconds):
    """Return the deadline of a sleep that begins just after a tick of a server's clock, counted from that tick."""

    class StoppedClock(WakingClock):
        def current_time(self):
            return 1000.0625

    async def main():
        async with trio.open_nursery() as nursery:
            nursery.start_soon(sleep_roughly, seconds)
            await trio.testing.wait_all_tasks_blocked()
            left = trio.lowlevel.current_statistics().seconds_to_next_deadline
            nursery.cancel_scope.cancel()
        return left + 0.0625

    return trio.run(main, clock=StoppedClock())


def test_long_sleeps_end_at_the_nearest_tick():
    assert [deadline_of(each) / TICK_SECONDS for each in (0.25, 0.3, 0.4, 1.0)] == [1, 1, 2, 4]


def test_short_sleeps_are_exact():
    assert deadline_of(0.125) == 0.1875


def test_a_tick_wakes_its_other_sleepers_if_the_first_is_cancelled():
    class SetClock(WakingClock):
        now = 1000.0

        def current_time(self):
            return self.now

    clock, woken = SetClock(), []

    async def sleep(seconds):
        await sleep_roughly(seconds)
        woken.append(seconds)

    async def main():
        async with trio.open_nursery() as nursery:
            async with trio.open_nursery() as first:
                first.start_soon(sleep, 0.25)
                await trio.testing.wait_all_tasks_blocked()
                for seconds in 0.3, 0.35, 60:
                    nursery.start_soon(sleep, seconds)
                await trio.testing.wait_all_tasks_blocked()
                first.cancel_scope.cancel()
            clock.now += TICK_SECONDS
            await trio.testing.wait_all_tasks_blocked()
            nursery.cancel_scope.cancel()

    trio.run(main, clock=clock)
    assert sorted(woken) == [0.3, 0.35]
