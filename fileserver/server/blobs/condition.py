"""Lets tasks wait for each other, on any `Runtime`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from raftnode.runtime import Runtime


class Condition:
    """Like a condition variable; tasks need no lock."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime: Final = runtime
        self._signal = runtime.signal()

    def notify_all(self) -> None:
        """Wake all tasks that wait."""
        signal = self._signal
        self._signal = self._runtime.signal()
        signal.set()

    async def wait(self, timeout_us: int | None = None) -> None:
        """Wait for the next `notify_all`, or until the time is up."""
        if timeout_us is None:
            await self._signal.wait()
        else:
            await self._runtime.wait_until(self._signal, self._runtime.now_us() + timeout_us)

    async def wait_for(self, is_true: Callable[[], object]) -> None:
        """Wait until something is true."""
        while not is_true():
            await self.wait()
