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
