"""Runs the core under Trio and asyncio. This is only imported if it is needed, because that takes time."""

from __future__ import annotations

import asyncio
import math
import threading
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager
from typing import Final, TypeVar

import anyio
import anyio.lowlevel
import anyio.to_thread
import sniffio

from fileserver.client.core.driver import Flag, Task
from fileserver.client.drivers.lookups import is_ip_address
from fileserver.client.drivers.nonblocking import NonBlockingChannel, NonBlockingDriver
from fileserver.client.forks import process_id

T = TypeVar("T")
_BLOCKED_SECONDS = 1.0
"""How long a cancellation waits for a call in a thread, which uses the caller's file. A pipe may block forever."""
_POLL_SECONDS: Final = 0.002
_asyncio_tasks: Final[set[asyncio.Task[None]]] = set()
"""The event loop keeps only weak references to them."""


class _Channel(NonBlockingChannel):
    """Unlike anyio's streams, this survives a timeout in the middle of sending."""

    _waiting = 0

    def close(self) -> None:
        if self._waiting and self._socket.fileno() >= 0 and not self._origin.is_inherited:
            anyio.notify_closing(self._socket)
        super().close()

    async def wait(self, seconds: float, *, is_sending: bool) -> None:
        self._waiting += 1
        try:
            with anyio.move_on_after(max(seconds, 0.001)):
                if is_sending:
                    return await anyio.wait_writable(self._socket)
                return await anyio.wait_readable(self._socket)
        except anyio.ClosedResourceError:
            raise ConnectionAbortedError("the connection was closed") from None
        finally:
            self._waiting -= 1
        raise TimeoutError("timed out")

    async def _give_way(self) -> None:
        await anyio.lowlevel.checkpoint()


class AnyioDriver(NonBlockingDriver):
    """A `Driver` for the event loop that is running."""

    _channel = _Channel

    def home(self) -> object:
        if sniffio.current_async_library() == "trio":
            import trio  # noqa: PLC0415 - asyncio programs needn't wait for this

            return process_id(), trio.lowlevel.current_trio_token()
        return process_id(), asyncio.get_running_loop()

    async def sleep(self, seconds: float) -> None:
        await anyio.sleep(seconds)

    def event(self) -> Flag:
        return _Event()

    def spawn(self, function: Callable[[], Awaitable[None]], name: str) -> Task:
        return _Task(function, name)

    def shield(self) -> AbstractContextManager[object]:
        return anyio.CancelScope(shield=True)

    async def run_blocking(self, function: Callable[[], T]) -> T:
        running = threading.Lock()
        is_cancelled = False

        def call() -> T:
            with running:
                if is_cancelled:
                    raise InterruptedError
                return function()

        try:
            return await anyio.to_thread.run_sync(call, abandon_on_cancel=True)
        except anyio.get_cancelled_exc_class():
            is_cancelled = True
            with anyio.move_on_after(_BLOCKED_SECONDS, shield=True):
                while running.locked():  # noqa: ASYNC110 - the thread can't set an event of a loop that may have ended
                    await anyio.sleep(_POLL_SECONDS)
            raise

    async def resolve(self, host: str, until: float) -> tuple[str, ...]:
        if is_ip_address(host):
            return (host,)
        return await anyio.to_thread.run_sync(self._lookups.find, host, until, abandon_on_cancel=True)


class _Event:
    __slots__ = ("_event", "is_set", "set")

    def __init__(self) -> None:
        self._event: Final = anyio.Event()
        self.set = self._event.set
        self.is_set = self._event.is_set

    async def wait(self, seconds: float = math.inf) -> bool:
        if seconds == math.inf:
            await self._event.wait()
        else:
            with anyio.move_on_after(max(seconds, 0)):
                await self._event.wait()
        return self._event.is_set()


class _Task:
    """A task outside the caller's task groups, so that a client can be opened and closed in different tasks.

    The code that starts one also joins it. In a task group, the caller's exceptions would be wrapped in ExceptionGroup.
    """

    def __init__(self, function: Callable[[], Awaitable[None]], name: str) -> None:
        self._scope: Final = anyio.CancelScope()
        self._ended: Final = anyio.Event()
        if sniffio.current_async_library() == "trio":
            import trio  # noqa: PLC0415 - asyncio programs needn't wait for this

            trio.lowlevel.spawn_system_task(self._run, function, name=name)
        else:
            coroutine = self._run_under_asyncio(function)
            coroutine.send(None)  # A task that is cancelled before its first step would run no line at all.
            task = asyncio.Task(coroutine, name=name)  # The loop's task factory might run it before `spawn` returns.
            _asyncio_tasks.add(task)
            task.add_done_callback(_asyncio_tasks.discard)

    def cancel(self) -> None:
        self._scope.cancel()

    async def join(self) -> None:
        await self._ended.wait()

    async def _run_under_asyncio(self, function: Callable[[], Awaitable[None]]) -> None:
        """Let the function begin, and so clean up, even if the program cancels all tasks right now."""
        try:
            await asyncio.sleep(0)
        except asyncio.CancelledError:
            self._scope.cancel()
        await self._run(function)

    async def _run(self, function: Callable[[], Awaitable[None]]) -> None:
        try:
            with self._scope:
                await function()
        finally:
            self._ended.set()
