"""Runs the core in ordinary programs. Its coroutines block instead of suspending, so they need no event loop."""

from __future__ import annotations

import math
import socket
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Final, TypeVar

from fileserver.client.core.driver import Channel, Flag, Task, run
from fileserver.client.core.failures import NoConnectionError, raise_if_from_alarm
from fileserver.client.drivers.system import RECEIVE_BYTES, RECORD_BYTES, SocketChannel, SystemDriver, prepare
from fileserver.client.forks import process_id
from fileserver.config import Address
from raftnode.portable import SIGNALS_INTERRUPT_WAITS, connect_to_ip

T = TypeVar("T")
_WAIT_SECONDS_MAX: Final = 1e6
"""Sockets and locks don't support longer timeouts than a few weeks."""
_SLICE_SECONDS: Final = 0.25
"""How long Ctrl+C can go unnoticed where signals don't interrupt waits."""


class BlockingDriver(SystemDriver):
    """A `Driver` with blocking sockets and threads. Greenlets work too, if these are patched."""

    is_blocking = True

    def home(self) -> object:
        return process_id()

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251 - there is no event loop

    def event(self) -> Flag:
        return _Event() if SIGNALS_INTERRUPT_WAITS else _SlicedEvent()

    def spawn(self, function: Callable[[], Awaitable[None]], name: str) -> Task:
        return _Thread(function, name)

    def shield(self) -> AbstractContextManager[object]:
        return nullcontext()

    async def run_blocking(self, function: Callable[[], T]) -> T:
        return function()

    async def resolve(self, host: str, until: float) -> tuple[str, ...]:
        return self._lookups.find(host, until)

    async def connect(self, server: Address, endpoint: Address, until: float) -> Channel:
        try:
            connected = connect_to_ip(endpoint.host, endpoint.port, _timeout(until - self.now()))
            prepare(connected)
        except OSError as error:
            raise_if_from_alarm(error)
            raise NoConnectionError(str(error.strerror or error)) from error
        return await self._open(connected, server)

    async def race(
        self, server: Address, endpoints: Sequence[Address], until: float
    ) -> tuple[Address, Awaitable[Channel]]:
        from fileserver.client.drivers.racing import race  # noqa: PLC0415 - it takes time, and few hosts need it

        endpoint, connected = await race(endpoints, until, self.sleep)
        connected.settimeout(_timeout(until - self.now()))
        return endpoint, self._open(connected, server)

    async def _open(self, connected: socket.socket, server: Address) -> Channel:
        if self._encryption is not None:
            connected = self._encryption.wrap(connected, server)
            with self._encryption.handshake(connected.close, server):
                connected.do_handshake()
        channel = _Channel if SIGNALS_INTERRUPT_WAITS else _SlicedChannel
        return channel(connected, server, self._encryption)


class _Channel(SocketChannel):
    async def send(self, data: bytes | memoryview, seconds: float) -> int:
        if seconds != self._socket.gettimeout():  # Setting it takes a system call.
            self._socket.settimeout(_timeout(seconds))
        return self._socket.send(data)

    async def receive(self, seconds: float) -> bytes:
        if self._unread or self._failure:
            return self._take_unread()
        if seconds != self._socket.gettimeout():
            self._socket.settimeout(_timeout(seconds))
        try:
            data = self._socket.recv(RECEIVE_BYTES)
        except OSError as error:
            self._raise_refusal(error)
            raise
        return self._collect_records(data) if len(data) == RECORD_BYTES else data


class _Event:
    def __init__(self) -> None:
        self._event: Final = threading.Event()
        self.set = self._event.set
        self.is_set = self._event.is_set

    async def wait(self, seconds: float = math.inf) -> bool:
        return self._event.wait(None if seconds > _WAIT_SECONDS_MAX else max(seconds, 0))


class _SlicedChannel(_Channel):
    """Waits in short slices, between which Python can raise KeyboardInterrupt."""

    async def receive(self, seconds: float) -> bytes:
        deadline = time.monotonic() + seconds
        while deadline - time.monotonic() > _SLICE_SECONDS:
            try:
                return await super().receive(_SLICE_SECONDS)
            except TimeoutError as error:
                if error.errno is not None:  # The connection itself has timed out.
                    raise
        return await super().receive(_timeout(deadline - time.monotonic()))


class _SlicedEvent(_Event):
    """Waits like `_SlicedChannel`."""

    async def wait(self, seconds: float = math.inf) -> bool:
        deadline = time.monotonic() + seconds
        while deadline - time.monotonic() > _SLICE_SECONDS:
            if await super().wait(_SLICE_SECONDS):
                return True
        return await super().wait(deadline - time.monotonic())


class _Thread:
    def __init__(self, function: Callable[[], Awaitable[None]], name: str) -> None:
        self._thread: Final = threading.Thread(target=lambda: run(function()), name=name, daemon=True)
        self._thread.start()

    def cancel(self) -> None:
        pass

    async def join(self) -> None:
        if not sys.is_finalizing():  # By then, a daemon thread can neither run nor end.
            self._thread.join()


def _timeout(seconds: float) -> float:
    """Return a timeout for a socket; never 0, which would make it non-blocking."""
    return min(max(seconds, 0.001), _WAIT_SECONDS_MAX)
