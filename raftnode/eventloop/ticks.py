"""One timer for all slow housekeeping.

A dozen tasks of a server look regularly whether they have work. Waking the process and Trio's scheduler costs far more
than such a look, so they all wake together, at a *tick*. Raft's deadlines belong to the event loop, and stay exact.
"""

from __future__ import annotations

from typing import Final

import trio

from raftnode.eventloop.clock import WakingClock

TICK_SECONDS: Final = 0.25


async def sleep_roughly(seconds: float) -> None:
    """Sleep until the tick that is nearest to the end of this time.

    A sleep of less than a tick is exact, and so is one under any other clock than a server's.
    """
    if seconds >= TICK_SECONDS and isinstance(trio.lowlevel.current_clock(), WakingClock):
        await trio.sleep_until(round((trio.current_time() + seconds) / TICK_SECONDS) * TICK_SECONDS)
    else:
        await trio.sleep(seconds)
