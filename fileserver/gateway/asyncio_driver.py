"""A driver for the client's core with asyncio's own events and tasks, which cost much less than those of AnyIO."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable
from typing import Final

from fileserver.client.core.driver import Event, Task
from fileserver.client.drivers.asynchronous import AnyioDriver


class AsyncioDriver(AnyioDriver):
    """Enough for a `PipeliningSession`, which keeps its tasks and never cancels one that hasn't begun."""

    def home(self) -> object:
        """See `Driver`. The gateway has one event loop."""
        return self

    def event(self) -> Event:
        """See `Driver`."""
        return _Event()

    def spawn(self, function: Callable[[], Awaitable[None]], name: str) -> Task:
        """See `Driver`."""
        return _Task(function)


class _Event:
    __slots__ = ("_is_set", "_waiters")

    def __init__(self) -> None:
        self._is_set = False
        self._waiters: Final[list[asyncio.Future[None]]] = []

    def set(self) -> None:
        self._is_set = True
        for waiter in self._waiters:
            if not waiter.done():
                waiter.set_result(None)

    def is_set(self) -> bool:
        return self._is_set

    async def wait(self, seconds: float = math.inf) -> bool:
        if not self._is_set:
            waiter = asyncio.get_running_loop().create_future()
            self._waiters.append(waiter)
            await (waiter if seconds == math.inf else asyncio.wait([waiter], timeout=seconds))
        return self._is_set


class _Task:
    __slots__ = ("_task",)

    def __init__(self, function: Callable[[], Awaitable[None]]) -> None:
        self._task: Final = asyncio.ensure_future(function())

    def cancel(self) -> None:
        self._task.cancel()

    async def join(self) -> None:
        await asyncio.wait([self._task])
