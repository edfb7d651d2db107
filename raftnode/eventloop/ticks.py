"""One timer for all slow housekeeping.

A dozen tasks of a server look regularly whether they have work. Waking the process and Trio's scheduler costs far more
than such a look, and so does a deadline for each task. So they all wake together, at a *tick*, which has one deadline.
Raft's deadlines belong to the event loop, and stay exact.
"""

from __future__ import annotations

from typing import Final

import trio

from raftnode.eventloop.clock import WakingClock

TICK_SECONDS: Final = 0.25
_awaited_ticks: Final = trio.lowlevel.RunVar[dict[int, trio.Event] | None]("awaited ticks")


async def sleep_roughly(seconds: float) -> None:
    """Sleep until the tick that is nearest to the end of this time.

    A sleep of less than a tick is exact, and so is one under any other clock than a server's.
    """
    if seconds >= TICK_SECONDS and isinstance(trio.lowlevel.current_clock(), WakingClock):
        await _event_of(round((trio.current_time() + seconds) / TICK_SECONDS)).wait()
    else:
        await trio.sleep(seconds)


def _event_of(tick: int) -> trio.Event:
    events = _awaited_ticks.get(None)
    if events is None:
        events = {}
        _awaited_ticks.set(events)
    if tick not in events:
        events[tick] = trio.Event()
        # A system task outlives the first sleeper, which may be cancelled.
        trio.lowlevel.spawn_system_task(_announce, tick, events)
    return events[tick]


async def _announce(tick: int, events: dict[int, trio.Event]) -> None:
    await trio.sleep_until(tick * TICK_SECONDS)
    events.pop(tick).set()
