"""Checks whether reading an input takes too long or too much memory.

The wall clock is checked first, because it is cheap. Only inputs above the limit are run again, with the CPU time of
this thread, since other processes share the CPUs. They are findings if they are above the limit every time.

Memory is the most that Python has allocated at one time (:mod:`tracemalloc`, which is too slow for every input). The
limit is twice the input plus a constant. The constant covers what every call needs, such as a store and a simulated
disk, and Python's overhead of 50 bytes or more for each small value. It is far below what trusting a wrong length field
would allocate.
"""

from __future__ import annotations

import time
import tracemalloc
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

import attrs

from lab.simulation.runs.run import called_after

TIME_LIMIT_US: Final = 50_000
MEMORY_CONSTANT_BYTES: Final = 1_000_000
RUNS_AGAIN: Final = 2
HANG_SECONDS: Final = 0.3
"""A call that takes more CPU time is interrupted."""


class Hang(BaseException):
    """The watchdog raises this within a call that doesn't return."""


@attrs.define
class Watchdog:
    """Interrupts a call that never returns. A timer checks whether ``count`` changes."""

    count: int = 0
    """Change this before each call."""
    _seen: int = -1

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Watch calls in a ``with`` block, but only in the main thread, because others don't get signals."""
        with called_after(HANG_SECONDS, HANG_SECONDS, self._look):
            yield

    def _look(self) -> None:
        if self.count == self._seen:
            raise Hang(f"no end after {HANG_SECONDS:g} s")
        self._seen = self.count


def least_cpu_us(call: Callable[[], object]) -> int:
    """Return the CPU time of the fastest of several runs, in microseconds."""
    times_ns = []
    for _ in range(RUNS_AGAIN):
        started_ns = time.thread_time_ns()
        call()
        times_ns.append(time.thread_time_ns() - started_ns)
    return min(times_ns) // 1000


def memory_limit_bytes(data: bytes) -> int:
    """Return how much memory reading this input may take."""
    return 2 * len(data) + MEMORY_CONSTANT_BYTES


def peak_bytes(call: Callable[[], object]) -> int:
    """Return the most memory that a call uses at one time, in bytes."""
    tracemalloc.start()
    try:
        call()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
