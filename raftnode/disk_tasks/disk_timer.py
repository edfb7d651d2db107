"""Measures how long a task has been waiting for the disk. A histogram only learns of calls that return."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, TypeVar

from raftnode.runtime import Runtime

T = TypeVar("T")


class DiskTimer:
    """Runs the blocking calls of one task, one at a time."""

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
        self._since_us = self._runtime.now_us()
        try:
            result: T = await self._runtime.run_blocking(function, *arguments)
        finally:
            self._since_us = None
        return result

    def note_progress(self) -> None:
        """Restart the timer from within a call, so that a long series of flushes doesn't look like a hung one."""
        self._since_us = self._runtime.now_us()
