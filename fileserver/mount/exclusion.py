"""Mutual exclusion between the tasks of a mount, on the events of a `Driver`."""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from fileserver.client.session import Driver, Flag


class Mutex:
    """Lets one task at a time into ``async with``, in order of arrival. A free mutex costs no suspension."""

    __slots__ = ("_driver", "_waiters")

    def __init__(self, driver: Driver) -> None:
        self._driver: Final = driver
        self._waiters: deque[Flag] | None = None
        """None while the mutex is free. Most are, and an empty deque is large."""

    async def __aenter__(self) -> None:
        if self._waiters is None:
            self._waiters = deque()
        else:
            turn = self._driver.event()
            self._waiters.append(turn)
            await turn.wait()

    async def __aexit__(self, *_: object) -> None:
        if self._waiters:
            self._waiters.popleft().set()
        else:
            self._waiters = None


class SharedMutex:
    """Lets any number of tasks into ``async with``, or a single one `exclusively`."""

    def __init__(self, driver: Driver) -> None:
        self._driver: Final = driver
        self._sharers = 0
        self._drained: Flag | None = None
        self._released: Flag | None = None
        """Not None while a task has the mutex to itself, or waits for that."""

    async def __aenter__(self) -> None:
        while self._released is not None:
            await self._released.wait()
        self._sharers += 1

    async def __aexit__(self, *_: object) -> None:
        self._sharers -= 1
        if not self._sharers and self._drained is not None:
            self._drained.set()

    @asynccontextmanager
    async def exclusively(self) -> AsyncIterator[None]:
        """Wait until no other task is inside, and keep all others out of the block."""
        while self._released is not None:
            await self._released.wait()
        released = self._released = self._driver.event()
        try:
            if self._sharers:
                self._drained = self._driver.event()
                await self._drained.wait()
            yield
        finally:
            self._released = self._drained = None
            released.set()
