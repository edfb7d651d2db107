"""A server's clocks: the one that it gives to ``trio.run``, and one that only runs while it has work to do."""

from __future__ import annotations

import contextlib
import os
import time
import weakref
from typing import Final

import trio

from raftnode.portable import CLOCK_WITH_SLEEP

_SCHEDULER_STATISTICS: Final = "/proc/thread-self/schedstat"


class WakingClock(trio.abc.Clock):
    """A monotonic clock that also counts the time for which the machine is suspended. Trio's own clock stops then.

    A server that wakes up would otherwise take requests for new that have been in its sockets for hours.
    """

    def start_clock(self) -> None:
        """See trio.abc.Clock."""

    def current_time(self) -> float:
        """See trio.abc.Clock."""
        return time.clock_gettime(CLOCK_WITH_SLEEP)

    def deadline_to_sleep_time(self, deadline: float) -> float:
        """See trio.abc.Clock."""
        return deadline - self.current_time()

    @staticmethod
    def now_us() -> int:
        """Read the clock in microseconds, rounded. This is faster than asking Trio."""
        return (time.clock_gettime_ns(CLOCK_WITH_SLEEP) + 500) // 1_000


class BusyClock:
    """The calling thread's CPU time, plus its time in the run queue where the system reports that.

    On a saturated machine a server gets only a small share of a core, so by CPU time alone it would seem idle.
    """

    def __init__(self, path: str = _SCHEDULER_STATISTICS) -> None:
        self._path = path
        self._descriptor: int | None = None
        self._queued_ns = 0

    def total_us(self) -> int:
        """Return the total so far, which never decreases. Always call this from the same thread."""
        # Only Linux has the file, and the process may be out of file descriptors.
        with contextlib.suppress(OSError, ValueError):
            if self._descriptor is None:  # Looking up a path in /proc costs several times as much as the read.
                self._descriptor = os.open(self._path, os.O_RDONLY)
                weakref.finalize(self, os.close, self._descriptor)
            _running_ns, queued_ns, *_ = os.pread(self._descriptor, 128, 0).split()
            self._queued_ns = int(queued_ns)
        return (time.thread_time_ns() + self._queued_ns) // 1_000
