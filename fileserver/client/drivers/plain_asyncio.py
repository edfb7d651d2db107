"""Runs the core on asyncio's own events and tasks, which cost much less than those of AnyIO.

This is for our own programs, which know their event loop. Nothing here needs a current task.
"""

from __future__ import annotations

import asyncio
import math
import socket
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from typing import Final, TypeVar

from fileserver.client.core.driver import Flag, Task
from fileserver.client.drivers.encryption import Encryption
from fileserver.client.drivers.lookups import is_ip_address
from fileserver.client.drivers.nonblocking import NonBlockingChannel, NonBlockingDriver
from fileserver.config import Address

T = TypeVar("T")
_tasks: Final[set[asyncio.Future[None]]] = set()
"""The event loop keeps only weak references to them."""


class _Channel(NonBlockingChannel):
    def __init__(self, connected: socket.socket, server: Address, encryption: Encryption | None) -> None:
        super().__init__(connected, server, encryption)
        self._loop: Final = asyncio.get_running_loop()
        self._waiters: Final[dict[bool, asyncio.Future[None]]] = {}
        """At most one task waits for each direction."""
        self._watched: Final[set[bool]] = set()
        """The directions that the loop watches. Registering the socket anew for each reply costs a tenth more."""

    def close(self) -> None:
        for is_sending in (False, True):
            self._unwatch(is_sending)
            self._fail(is_sending, ConnectionAbortedError("the connection was closed"))
        super().close()

    async def wait(self, seconds: float, *, is_sending: bool) -> None:
        loop = self._loop
        if is_sending not in self._watched:
            if is_sending:
                loop.add_writer(self._socket.fileno(), self._wake, is_sending)
            else:
                loop.add_reader(self._socket.fileno(), self._wake, is_sending)
            self._watched.add(is_sending)
        waiter = self._waiters[is_sending] = loop.create_future()
        timer = None if seconds == math.inf else loop.call_later(max(seconds, 0.001), self._fail, is_sending)
        try:
            await waiter
        finally:
            del self._waiters[is_sending]
            if is_sending:  # There is nearly always room. Also, a channel that waits for a connection is never closed.
                self._unwatch(is_sending)
            if timer is not None:
                timer.cancel()

    async def _give_way(self) -> None:
        await asyncio.sleep(0)

    def _wake(self, is_sending: bool) -> None:
        if (waiter := self._waiters.get(is_sending)) is None:
            self._unwatch(is_sending)
        else:
            wake(waiter)

    def _fail(self, is_sending: bool, error: OSError | None = None) -> None:
        waiter = self._waiters.get(is_sending)
        if waiter is not None and not waiter.done():
            waiter.set_exception(error or TimeoutError("timed out"))

    def _unwatch(self, is_sending: bool) -> None:
        if is_sending in self._watched:
            self._watched.remove(is_sending)
            if is_sending:
                self._loop.remove_writer(self._socket.fileno())
            else:
                self._loop.remove_reader(self._socket.fileno())


class AsyncioDriver(NonBlockingDriver):
    """A `Driver` for a program with one event loop. A task that is cancelled before it has begun never runs."""

    _channel = _Channel
    sleep = staticmethod(asyncio.sleep)
    shield = staticmethod(nullcontext)

    def home(self) -> object:
        return self

    def event(self) -> Flag:
        return _Event()

    def spawn(self, function: Callable[[], Awaitable[None]], name: str) -> Task:
        return _Task(function)

    async def run_blocking(self, function: Callable[[], T]) -> T:
        return await asyncio.to_thread(function)

    async def resolve(self, host: str, until: float) -> tuple[str, ...]:
        if is_ip_address(host):
            return (host,)
        return await asyncio.to_thread(self._lookups.find, host, until)


class _Event:
    __slots__ = ("_is_set", "_waiters")

    def __init__(self) -> None:
        self._is_set = False
        self._waiters: Final[list[asyncio.Future[None]]] = []

    def set(self) -> None:
        self._is_set = True
        for waiter in self._waiters:
            wake(waiter)

    def is_set(self) -> bool:
        return self._is_set

    async def wait(self, seconds: float = math.inf) -> bool:
        if not self._is_set:
            loop = asyncio.get_running_loop()
            waiter = loop.create_future()
            self._waiters.append(waiter)
            timer = None if seconds == math.inf else loop.call_later(seconds, wake, waiter)
            try:
                await waiter
            finally:
                if timer is not None:
                    timer.cancel()
                if not self._is_set:
                    self._waiters.remove(waiter)
        return self._is_set


def wake(waiter: asyncio.Future[None]) -> None:
    """End a wait, unless it has been ended or cancelled."""
    if not waiter.done():
        waiter.set_result(None)


class _Task:
    __slots__ = ("_task",)

    def __init__(self, function: Callable[[], Awaitable[None]]) -> None:
        self._task: Final = asyncio.ensure_future(function())
        _tasks.add(self._task)
        self._task.add_done_callback(_tasks.discard)

    def cancel(self) -> None:
        self._task.cancel()

    async def join(self) -> None:
        await asyncio.wait([self._task])
