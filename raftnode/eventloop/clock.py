"""The clock that servers give to ``trio.run``."""

from __future__ import annotations

import time
from typing import Final

import trio

_CLOCK: Final = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)


class WakingClock(trio.abc.Clock):
    """A monotonic clock that also counts the time for which the machine is suspended. Trio's own clock stops then.

    A server that wakes up would otherwise take requests for new that have been in its sockets for hours.
    """

    def start_clock(self) -> None:
        """See trio.abc.Clock."""

    def current_time(self) -> float:
        """See trio.abc.Clock."""
        return time.clock_gettime(_CLOCK)

    def deadline_to_sleep_time(self, deadline: float) -> float:
        """See trio.abc.Clock."""
        return deadline - self.current_time()

    @staticmethod
    def now_us() -> int:
        """Read the clock in microseconds, rounded. This is faster than asking Trio."""
        return (time.clock_gettime_ns(_CLOCK) + 500) // 1_000
