"""A channel for the client on an asyncio transport.

The client's own channel registers its socket with the event loop for each reply. A transport stays registered, which
saves two system calls per request.
"""

from __future__ import annotations

import asyncio
import math
from collections import deque
from ssl import SSLContext
from typing import Final, cast

from fileserver.client.plain_asyncio import wake
from raftnode.network.tls.names import certified_name


class AsyncioChannel(asyncio.Protocol):
    """A `Channel` that buffers little: it stops reading from the socket until its data is received."""

    _transport: asyncio.Transport

    def __init__(self) -> None:
        self._loop: Final = asyncio.get_running_loop()
        self._arrived: Final = deque[bytes]()
        self._is_full = False
        self._error: Exception | None = None
        self._waiter: asyncio.Future[None] | None = None

    # For the core

    async def send(self, data: bytes | memoryview, seconds: float) -> int:
        """Send all of the data. There is no timeout: the server decides how long an upload has to wait."""
        while self._is_full and not self._transport.is_closing():
            await self._wait(math.inf)
        if self._transport.is_closing():
            raise self._error or ConnectionResetError("Connection lost")
        self._transport.write(data)
        return len(data)

    async def receive(self, seconds: float) -> bytes:
        """Return some bytes, or none if the server has closed the connection."""
        while not self._arrived:
            if self._error is not None:
                raise self._error
            if self._transport.is_closing():
                return b""
            if not await self._wait(seconds):
                raise TimeoutError("timed out")
        data = self._arrived.popleft()
        if not self._arrived:
            self._transport.resume_reading()
        return data

    def is_quiet(self) -> bool:
        """Return whether the connection is open and nothing has arrived."""
        return not (self._arrived or self._transport.is_closing())

    def unacknowledged_bytes(self) -> int:
        """Return how much data the socket hasn't taken yet."""
        return self._transport.get_write_buffer_size()

    def close(self) -> None:
        """Close the connection at once."""
        self._transport.abort()

    shut_down = close

    async def _wait(self, seconds: float) -> bool:
        """Wait until the transport has news or the time is up, and return whether it has."""
        waiter = self._waiter = self._loop.create_future()
        timer = None if seconds == math.inf else self._loop.call_later(seconds, wake, waiter)
        try:
            await waiter
        finally:
            if timer is not None:
                timer.cancel()
        return self._waiter is None  # `_wake` clears it, but the timer doesn't.

    # For the transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Keep the transport."""
        self._transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        """Keep data for `receive`."""
        if self._arrived:
            self._transport.pause_reading()
        self._arrived.append(data)
        self._wake()

    def connection_lost(self, exc: Exception | None) -> None:
        """Wake the task that waits."""
        self._error = exc
        self._wake()

    def eof_received(self) -> None:
        """Close at once. A graceful close would wait for the server to read what is left."""
        self.close()

    def pause_writing(self) -> None:
        """Make `send` wait."""
        self._is_full = True

    def resume_writing(self) -> None:
        """Let `send` continue."""
        self._is_full = False
        self._wake()

    def _wake(self) -> None:
        if self._waiter is not None:
            wake(self._waiter)
            self._waiter = None


async def open_channel(host: str, port: int, tls: SSLContext | None = None) -> AsyncioChannel:
    """Connect to the client port of a server. Raises OSError."""
    name = None if tls is None else certified_name(host)
    loop = asyncio.get_running_loop()
    _, channel = await loop.create_connection(AsyncioChannel, host, port, ssl=tls, server_hostname=name)
    return channel
