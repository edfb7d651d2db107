"""Connections for the drivers that have an event loop. Those drivers only add how to wait for a socket."""

from __future__ import annotations

import socket
import ssl
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final, TypeVar

from fileserver.client.core.driver import Channel
from fileserver.client.core.failures import NoConnectionError
from fileserver.client.drivers.racing import race
from fileserver.client.drivers.system import RECEIVE_BYTES, RECORD_BYTES, SocketChannel, SystemDriver, prepare
from fileserver.config import Address
from raftnode.portable import socket_error, socket_for_ip

T = TypeVar("T")
_OPERATIONS_PER_TURN: Final = 16
"""After this number of operations on a socket that didn't have to wait, other tasks get a turn."""


class NonBlockingChannel(SocketChannel, ABC):
    """A socket that doesn't block. `Channel` explains the methods."""

    _operations = 0

    async def send(self, data: bytes | memoryview, seconds: float) -> int:
        return await self.when_ready(partial(self._socket.send, data), seconds, is_sending=True)

    async def receive(self, seconds: float) -> bytes:
        if self._unread or self._failure:
            return self._take_unread()
        try:
            data = await self.when_ready(partial(self._socket.recv, RECEIVE_BYTES), seconds)
        except OSError as error:
            self._raise_refusal(error)
            raise
        return self._collect_records(data) if len(data) == RECORD_BYTES else data

    async def when_ready(self, operation: Callable[[], T], seconds: float, *, is_sending: bool = False) -> T:
        """Return the result of an operation on the socket, as soon as it doesn't block."""
        self._operations += 1
        if self._operations >= _OPERATIONS_PER_TURN:
            self._operations = 0
            await self._give_way()
        late: TimeoutError | None = None
        while True:
            try:
                return operation()
            except BlockingIOError:
                needs_room = is_sending
            except ssl.SSLWantReadError:
                needs_room = False
            except ssl.SSLWantWriteError:
                needs_room = True
            if late is not None:
                raise late
            self._operations = 0
            try:
                await self.wait(seconds, is_sending=needs_room)
            except TimeoutError as error:
                late = error  # Try once more: another task may have held up the loop while the reply arrived.

    @abstractmethod
    async def wait(self, seconds: float, *, is_sending: bool) -> None:
        """Wait until the socket is ready. Raises TimeoutError, and ConnectionAbortedError if it is closed meanwhile."""

    @abstractmethod
    async def _give_way(self) -> None:
        """Let other tasks run."""


class NonBlockingDriver(SystemDriver, ABC):
    """Makes connections. `Driver` explains the methods."""

    is_blocking = False
    _channel: type[NonBlockingChannel]
    """The channel for this driver's event loop."""

    @abstractmethod
    async def sleep(self, seconds: float, /) -> None: ...

    async def connect(self, server: Address, endpoint: Address, until: float) -> Channel:
        try:
            connected = await self._connect(endpoint, until - self.now())
        except OSError as error:
            raise NoConnectionError(str(error.strerror or error)) from error
        return await self._open(connected, server, until)

    async def race(
        self, server: Address, endpoints: Sequence[Address], until: float
    ) -> tuple[Address, Awaitable[Channel]]:
        endpoint, connected = await race(endpoints, until, self.sleep)
        return endpoint, self._open(connected, server, until)

    async def _open(self, connected: socket.socket, server: Address, until: float) -> Channel:
        if self._encryption is None:
            return self._channel(connected, server, None)
        encrypted = self._encryption.wrap(connected, server)
        channel = self._channel(encrypted, server, self._encryption)
        with self._encryption.handshake(channel.close, server):  # The event loop has to forget the socket first.
            await channel.when_ready(encrypted.do_handshake, until - self.now())
        return channel

    async def _connect(self, endpoint: Address, seconds: float) -> socket.socket:
        connected, address = socket_for_ip(endpoint.host, endpoint.port)
        try:
            connected.setblocking(False)
            try:
                connected.connect(address)
            except BlockingIOError:
                await self._channel(connected, endpoint, None).wait(seconds, is_sending=True)
                if number := connected.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                    raise socket_error(number) from None
            prepare(connected)
        except BaseException:
            connected.close()
            raise
        return connected
