"""A driver for the client with asyncio's own events and tasks, which cost much less than those of AnyIO."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from typing import Final, TypeVar

from fileserver.client.session import Channel, Event, NoConnectionError, SystemDriver, Task
from fileserver.config import Address

T = TypeVar("T")


class AsyncioDriver(SystemDriver):
    """A `Driver` for one server. It is enough for sessions, which never cancel a task that hasn't begun."""

    is_blocking = False
    sleep = staticmethod(asyncio.sleep)
    shield = staticmethod(nullcontext)

    def __init__(self, open_channel: Callable[[], Awaitable[Channel]]) -> None:
        """``open_channel`` connects to the server, or raises OSError."""
        super().__init__()
        self._open_channel: Final = open_channel

    def home(self) -> object:
        return self  # The gateway has one event loop.

    def event(self) -> Event:
        return _Event()

    def spawn(self, function: Callable[[], Awaitable[None]], name: str) -> Task:
        return _Task(function)

    async def run_blocking(self, function: Callable[[], T]) -> T:
        return await asyncio.to_thread(function)

    async def resolve(self, host: str, until: float) -> tuple[str, ...]:
        return (host,)

    async def connect(self, server: Address, endpoint: Address, until: float) -> Channel:
        try:
            return await self._open_channel()
        except OSError as error:
            raise NoConnectionError(str(error.strerror or error)) from error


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
