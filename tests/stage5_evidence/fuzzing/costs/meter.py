"""Measures work as executed lines of Python, which a busy machine doesn't change, and bounds each experiment."""

from __future__ import annotations

import gc
import os
import signal
import sys
import time
import tracemalloc
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from resource import getpagesize
from types import FrameType
from typing import Any, Final

EXPERIMENT_SECONDS: Final = 6
EXPERIMENT_BYTES: Final = 512 << 20
_LINES_PER_US: Final = 10
_WATCHDOG: Final = "experiment.<locals>.watchdog"
_LOOK_SECONDS: Final = 0.05


class TooCostly(BaseException):
    """An experiment has used up its time or memory. The server mustn't catch this as its own failure."""


class Meter:
    """Counts the lines of a server's turns."""

    def __init__(self) -> None:
        self.by_function: Final[defaultdict[str, int]] = defaultdict(int)
        self.lines = 0
        self.longest_turn = 0

    def run(self, turn: Callable[[], object]) -> None:
        """Take one turn."""
        counts, other_tracer = self.by_function, sys.gettrace()

        def trace(frame: FrameType, _event: str, _argument: object) -> Any:
            counts[frame.f_code.co_qualname] += 1  # Calls and returns count as lines, too.
            return trace

        sys.settrace(trace)
        try:
            turn()
        finally:
            sys.settrace(other_tracer)
        counts.pop(_WATCHDOG, None)
        before, self.lines = self.lines, sum(counts.values())
        self.longest_turn = max(self.longest_turn, self.lines - before)

    def work_us(self) -> int:
        """Read a clock that follows the counted lines."""
        counts = self.by_function
        return (sum(counts.values()) - counts.get(_WATCHDOG, 0)) // _LINES_PER_US

    def hottest(self, usual: Meter | None = None) -> str:
        """Return the function with the most lines, beyond those of another measurement."""
        known = usual.by_function if usual else {}
        name = max(self.by_function, key=lambda it: self.by_function[it] - known.get(it, 0), default="")
        return name.partition(".<locals>")[0]


@contextmanager
def weighing() -> Iterator[Callable[[], tuple[int, int]]]:
    """Yield a function that returns the bytes that the block holds now, and their peak."""
    tracemalloc.start()
    try:
        yield tracemalloc.get_traced_memory
    finally:
        tracemalloc.stop()


@contextmanager
def experiment() -> Iterator[None]:
    """Raise `TooCostly` in a block that takes too much. Collect garbage only afterwards, so that counts repeat."""
    statm = os.open("/proc/self/statm", os.O_RDONLY)
    end = time.process_time() + EXPERIMENT_SECONDS
    pages_max = int(os.pread(statm, 99, 0).split()[1]) + EXPERIMENT_BYTES // getpagesize()

    def watchdog(_signal: int, _frame: object) -> None:  # Calls no Python function, which a meter would count.
        if time.process_time() > end:
            raise TooCostly(f"more than {EXPERIMENT_SECONDS} s")
        if int(os.pread(statm, 99, 0).split()[1]) > pages_max:
            raise TooCostly(f"more than {EXPERIMENT_BYTES >> 20} MiB")

    gc.disable()
    other_handler = signal.signal(signal.SIGPROF, watchdog)
    signal.setitimer(signal.ITIMER_PROF, _LOOK_SECONDS, _LOOK_SECONDS)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
        signal.signal(signal.SIGPROF, other_handler)
        os.close(statm)
        gc.enable()
        gc.collect(1)
