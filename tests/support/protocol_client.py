"""A client of the line protocol over any Trio stream.

It shares no code with the product, because that could hide bugs.
"""

from __future__ import annotations

import socket
from typing import Final

import trio

_SIZE_FIELDS: Final = {
    b"LOG": 1,
    b"PARTS": 1,
    b"ENTRY": 3,
    b"USERS": 1,
    b"INFO": 1,
    b"DIR": 1,
    b"QUOTAS": 1,
    b"CONTENTS": 2,
    b"LIST": 1,
    b"STATUS": 1,
    b"HELP": 1,
    b"EVENT": 3,
}
"""Where the size stands in the replies that have a content."""


class ProtocolClient:
    """Sends requests, takes replies."""

    def __init__(self, stream: trio.abc.Stream) -> None:
        self.stream: Final = stream
        self._received = bytearray()

    async def send(self, data: bytes) -> None:
        """Send bytes as they are."""
        await self.stream.send_all(data)

    async def ask(self, data: bytes) -> bytes:
        """Send one request and give its reply."""
        await self.send(data)
        return await self.reply()

    async def reply(self) -> bytes:
        """Give the next reply, content line included; empty at the end of the stream."""
        line = await self._take_line()
        words = line.split()
        if not words or words[0] not in _SIZE_FIELDS:
            return line
        size = int(words[_SIZE_FIELDS[words[0]]]) + 2
        while len(self._received) < size:
            if not await self._receive():
                raise AssertionError("the stream ended within a content")
        content = bytes(self._received[:size])
        del self._received[:size]
        return line + content

    async def replies(self, count: int) -> list[bytes]:
        """Give the next replies."""
        return [await self.reply() for _ in range(count)]

    async def ends(self) -> bool:
        """Wait for the end of the stream; True if nothing came before it."""
        while await self._receive():
            pass
        return not self._received

    async def end(self) -> None:
        """Send nothing more."""
        assert isinstance(self.stream, trio.abc.HalfCloseableStream)
        await self.stream.send_eof()

    async def _take_line(self) -> bytes:
        while (end := self._received.find(b"\n") + 1) == 0:
            if not await self._receive():
                assert not self._received, "the stream ended within a line"
                return b""
        line = bytes(self._received[:end])
        del self._received[:end]
        return line

    async def _receive(self) -> bool:
        try:
            data = await self.stream.receive_some(65536)
        except trio.BrokenResourceError:
            return False
        self._received += data
        return bool(data)


_sockets: Final[list[socket.socket]] = []


async def connect(port: int, receive_buffer_bytes: int | None = None, address: str = "127.0.0.1") -> ProtocolClient:
    """Connect to a server on this machine, if wished with a small receive buffer, or from another address."""
    _sockets.append(socket.socket())
    client = trio.socket.from_stdlib_socket(_sockets[-1])
    if receive_buffer_bytes is not None:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_buffer_bytes)
    await client.bind((address, 0))
    await client.connect(("127.0.0.1", port))
    return ProtocolClient(trio.SocketStream(client))


def close_clients() -> None:
    """Close every client that a test has connected. No task may be waiting for one."""
    while _sockets:
        _sockets.pop().close()
