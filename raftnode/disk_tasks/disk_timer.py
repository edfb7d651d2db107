"""Measures how long a task has been waiting for the disk. A histogram only learns of calls that return."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, TypeVar

from raftnode.runtime import Runtime

T = TypeVar("T")


class DiskTimer:
    """Runs the blocking calls of one task, one at a time.

    It only counts while a thread is inside the call. On a busy machine, the way to the thread and back can take ten
    times as long as a flush, which says nothing about the disk.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._runtime: Final = runtime
        self._since_us: int | None = None

    @property
    def waited_us(self) -> int:
        """How long the current call has made no progress; 0 between calls."""
        since_us = self._since_us
        if since_us is None:
            return 0
        return self._runtime.now_us() - since_us

    async def run(self, function: Callable[..., T], *arguments: object) -> T:
        """Call a function in a worker thread."""
        return await self._runtime.run_timed(self, partial(function, *arguments))

    def start(self) -> None:
        """See Stopwatch."""
        self._since_us = self._runtime.now_us()

    def stop(self) -> None:
        """See Stopwatch."""
        self._since_us = None

    def note_progress(self) -> None:
        """Restart the timer from within a call, so that a long series of flushes doesn't look like a hung one."""
        self.start()
