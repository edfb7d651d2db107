"""A client of the line protocol for tests of whole clusters."""

from __future__ import annotations

import json
import re
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any, Final

import attrs
import trio

from tests.support.protocol_client import ProtocolClient

ANSWER_SECONDS: Final = 60.0
"""How long to wait for a reply; much longer than any request timeout."""
NOT_FOUND: Final = b"ERR_FILE_NOT_FOUND\r\n"
_OK: Final = re.compile(rb"OK (\d+)\r\n")


class Refused(AssertionError):
    """A request failed that should have worked; the text is the reply."""


@attrs.frozen(slots=True)
class File:
    """The reply to a read or a stat; a stat returns no content."""

    version: int
    size_bytes: int
    seconds_left: int
    content: bytes = b""


class LineClient(ProtocolClient):
    """One connection to a server. Waiting for a reply has a time limit."""

    async def reply(self) -> bytes:
        """Return the next reply, or b"" if the server has closed the connection."""
        with trio.fail_after(ANSWER_SECONDS):
            return await super().reply()

    async def is_closed(self) -> bool:
        """Wait until the server closes the connection and return True, or return False if it sends something."""
        with trio.fail_after(ANSWER_SECONDS):
            return not self._received and not await self._receive()

    # Requests that should work; they raise Refused otherwise

    async def write(self, name: str, content: bytes, exptime: int | None = None) -> int:
        """Write a file and return its version."""
        return version_in(await self.ask(change("write", name, content, exptime)))

    async def append(self, name: str, content: bytes) -> int:
        """Append to a file and return its version."""
        return version_in(await self.ask(change("append", name, content)))

    async def delete(self, name: str) -> None:
        """Delete a file."""
        reply = await self.ask(f"delete {name}\r\n".encode())
        if reply != b"OK\r\n":
            raise Refused(reply)

    async def read(self, name: str) -> File | None:
        """Read a file; return None if it doesn't exist."""
        reply = await self.ask(f"read {name}\r\n".encode())
        if reply == NOT_FOUND:
            return None
        line, _, content_line = reply.partition(b"\r\n")
        if not line.startswith(b"CONTENTS "):
            raise Refused(reply)
        version, size_bytes, seconds_left = map(int, line.split()[1:])
        assert len(content_line) == size_bytes + 2
        assert content_line.endswith(b"\r\n")
        return File(version, size_bytes, seconds_left, content_line[:-2])

    async def stat(self, name: str) -> File | None:
        """Return a file without its content, or None if it doesn't exist."""
        reply = await self.ask(f"stat {name}\r\n".encode())
        if reply == NOT_FOUND:
            return None
        if not reply.startswith(b"STAT "):
            raise Refused(reply)
        version, size_bytes, seconds_left = map(int, reply.split()[1:])
        return File(version, size_bytes, seconds_left)

    async def list(self, prefix: str = "") -> dict[str, File]:
        """Return the files whose names start with a prefix, in the order of the reply."""
        reply = await self.ask(f"list {prefix}\r\n".encode())
        line, _, content_line = reply.partition(b"\r\n")
        if not line.startswith(b"LIST "):
            raise Refused(reply)
        rows = [row.split(" ") for row in content_line[:-2].decode().splitlines()]
        return {name: File(int(version), int(size), int(left)) for name, version, size, left in rows}

    async def status(self) -> dict[str, Any]:
        """Return the server's status."""
        reply = await self.ask(b"status\r\n")
        if not reply.startswith(b"STATUS "):
            raise Refused(reply)
        status: dict[str, Any] = json.loads(reply.partition(b"\r\n")[2])
        return status


def version_in(reply: bytes) -> int:
    """Return the version in the reply to a change. Raises Refused if the change failed."""
    match = _OK.fullmatch(reply)
    if match is None:
        raise Refused(reply)
    return int(match[1])


def change(word: str, name: str, content: bytes, exptime: int | None = None) -> bytes:
    """Return a request that has content."""
    expiry = "" if exptime is None else f" {exptime}"
    return b"%b %b %d%b\r\n%b\r\n" % (word.encode(), name.encode(), len(content), expiry.encode(), content)


def cas(name: str, version: int, content: bytes, exptime: int | None = None) -> bytes:
    """Return a cas request."""
    return change("cas", f"{name} {version}", content, exptime)


@asynccontextmanager
async def connected(
    port: int, receive_buffer_bytes: int | None = None, tls: ssl.SSLContext | None = None
) -> AsyncIterator[LineClient]:
    """Connect to a port of this machine. A small ``receive_buffer_bytes`` makes the client read slowly."""
    client = trio.socket.socket()
    try:
        if receive_buffer_bytes is not None:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_buffer_bytes)
        await client.connect(("127.0.0.1", port))
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    except OSError:
        client.close()
        raise
    stream: trio.abc.Stream = trio.SocketStream(client)
    if tls is not None:
        stream = trio.SSLStream(stream, tls, server_hostname="127.0.0.1", https_compatible=True)
    try:
        yield LineClient(stream)
    finally:
        await trio.aclose_forcefully(stream)
