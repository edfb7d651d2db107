"""An asyncio client for the line protocol, for many requests at a time to one server.

Contents are streamed in both directions, at the pace of the slower side, so their size doesn't matter.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Final, TypeAlias

import attrs

from fileserver.config import ClusterConfig

CHUNK_BYTES: Final = 64 * 1024
_FREE_MAX: Final = 64
_EXTRA_SECONDS: Final = 5.0
"""How much longer than `request_timeout` a reply may take. Normally the server says itself that time is up."""
_BYTES_PER_SECOND: Final = 1 << 20
"""Replicating a large content takes longer, by this at most."""
_CHANGES: Final = frozenset({b"write", b"cas", b"append", b"delete", b"touch", b"commit"})
_WITHOUT_CONTENT: Final = frozenset({b"OK", b"QUEUED", b"STAT", b"WATCH", b"CHANGE", b"PROGRESS"})
_KEEPING_CONNECTION: Final = frozenset({"ERR_FILE_NOT_FOUND", "ERR_VERSION", "ERR_GONE"})
"""Errors after which the server never closes the connection."""
_SIZE_AT: Final = {b"CONTENTS": 1, b"ENTRY": 2}
"""Which field is the size of the content. In other replies it is the first."""


Content: TypeAlias = bytes | AsyncIterable[bytes]


class NoReplyError(Exception):
    """The server can't be reached, or hasn't replied."""

    def __init__(self, why: str, *, maybe_applied: bool) -> None:
        super().__init__(why)
        self.maybe_applied: Final = maybe_applied


class Refused(Exception):
    """The server replied with an error."""

    def __init__(self, word: str, text: str) -> None:
        super().__init__(f"{word} {text}")
        self.word: Final = word
        """Its first word, such as ``ERR_BUSY``."""
        self.text: Final = text
        """What follows."""


@attrs.frozen(slots=True)
class Reply:
    """The line of a successful reply."""

    word: bytes
    fields: tuple[bytes, ...]
    """The words after the first."""
    size: int
    """The size of the content that follows, if any."""


@attrs.frozen(slots=True)
class Requester:
    """The HTTP client whose requests a connection carries."""

    address: str = ""
    """Its IP address."""
    certified_user: bytes = b""
    """Whom its certificate names; empty if nobody."""
    credentials: bytes = b""
    """The user who signs in and the token, with a space in between; empty if nobody does."""


class LineConnection:
    """A connection that is lent to one caller at a time. Read all of a reply before the next request."""

    def __init__(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        reply_seconds: float,
        requester: Requester,
    ) -> None:
        self.free_since = 0.0
        """When it was last given back."""
        self._reader: Final = reader
        self._writer: Final = writer
        self._reply_seconds: Final = reply_seconds
        self._author = b""  # The name to send before the next request, if any.
        self._early_replies = 0  # How many replies come before that to the next request.
        self._unread_bytes = 0  # Of the content of the last reply, with its line end.
        self._is_busy = False  # A request has been begun, and its reply hasn't arrived.
        self.requester: Final = requester
        """For whom it is."""

    @property
    def is_usable(self) -> bool:
        """Whether another request can be sent."""
        is_busy = self._is_busy or self._unread_bytes or self._early_replies
        return not (is_busy or self._reader.at_eof() or self._writer.is_closing())

    def close(self) -> None:
        """Close the connection at once. An unfinished request or transaction has no effect then."""
        self._writer.transport.abort()

    def introduce(self, author: bytes) -> None:
        """Have the changes that follow recorded under this name. Call this before the first request, if at all.

        It also tells the server that another HTTP request begins, which counts once against a user's limit.
        """
        self._author = author

    async def request(self, *fields: bytes, content: Content | None = None) -> Reply:
        """Send a request, with the content that its fields announce, and return the line of the reply.

        Raises:
            Refused: the reply is an error.
            NoReplyError: there is none.
        """
        self._is_busy = True
        line = b" ".join(fields) + b"\r\n"
        if self._author:
            line = b"client %b\r\n%b" % (self._author, line)
            self._author = b""
            self._early_replies += 1
        seconds = self._reply_seconds
        is_sent = False
        try:
            if content is None:
                self._writer.write(line)
            elif isinstance(content, bytes):
                self._writer.write(line + content + b"\r\n")
            else:
                self._writer.write(line)
                seconds += await self._send(content) / _BYTES_PER_SECOND
                self._writer.write(b"\r\n")
            is_sent = True
            async with asyncio.timeout(seconds):
                line = await self._reply_line()
        except (OSError, EOFError) as error:  # TimeoutError is an OSError.
            maybe_applied = is_sent and fields[0] in _CHANGES
            raise NoReplyError(_why(error, seconds), maybe_applied=maybe_applied) from error
        word, *others = line.split()
        size = 0
        if word not in _WITHOUT_CONTENT:
            size = int(others[_SIZE_AT.get(word, 0)])
            self._unread_bytes = size + len(b"\r\n")
        self._is_busy = word == b"WATCH"  # Lines may come at any time from now on.
        return Reply(word, tuple(others), size)

    async def _send(self, content: AsyncIterable[bytes]) -> int:
        """Send content and return its size. If the server replies before the end, it refuses the request."""
        size = 0

        async def send() -> None:
            nonlocal size
            async for chunk in content:
                self._writer.write(chunk)
                size += len(chunk)
                await self._writer.drain()

        sending = asyncio.ensure_future(send())
        refusal = asyncio.ensure_future(self._reply_line())
        try:
            await asyncio.wait((sending, refusal), return_when=asyncio.FIRST_COMPLETED)
            if refusal.done() or isinstance(sending.exception(), OSError):
                raise ConnectionError(f"it sent {await refusal!r} too early")
            sending.result()
        finally:
            sending.cancel()
            refusal.cancel()
            await asyncio.gather(sending, refusal, return_exceptions=True)
        return size

    async def _reply_line(self) -> bytes:
        """Return the line of the reply. Raises Refused if it is an error."""
        while True:
            line = await self._reader.readuntil(b"\n")
            if line.startswith(b"ERR_"):
                word, _, text = line.decode("utf-8", "replace").strip().partition(" ")
                self._is_busy = self._early_replies > 0 or word not in _KEEPING_CONNECTION
                raise Refused(word, text)
            if not self._early_replies:
                return line
            self._early_replies -= 1

    async def next_line(self) -> list[bytes]:
        """Return the words of a line that the server sends by itself, after a `follow`.

        Raises:
            Refused: it is the last one.
            NoReplyError: the connection has ended.
        """
        try:
            return (await self._reply_line()).split()
        except (OSError, EOFError) as error:
            raise NoReplyError(_why(error, 0), maybe_applied=False) from error

    def send_line(self, line: bytes) -> None:
        """Send a line whose reply `next_line` will return."""
        self._writer.write(line + b"\r\n")

    async def read(self, size_max: int) -> bytes:
        """Return the next bytes of the last reply's content: this many, unless it ends before."""
        if not self._unread_bytes:
            return b""
        size = min(size_max, self._unread_bytes - len(b"\r\n"))
        data = await self._read(size)
        self._unread_bytes -= size
        if self._unread_bytes == len(b"\r\n"):
            await self._read(self._unread_bytes)
            self._unread_bytes = 0
        return data

    async def chunks(self) -> AsyncIterator[bytes]:
        """Yield the rest of the last reply's content."""
        while self._unread_bytes:
            yield await self.read(CHUNK_BYTES)

    async def _read(self, size: int) -> bytes:
        try:
            return await self._reader.readexactly(size)
        except (OSError, EOFError) as error:
            raise NoReplyError(_why(error, 0), maybe_applied=False) from error


def _why(error: Exception, seconds: float) -> str:
    if isinstance(error, TimeoutError) and error.errno is None:
        return f"the server hasn't replied for {seconds:.0f} s"
    if isinstance(error, OSError):
        return f"no connection to the server: {error.strerror or error}"
    return "the server closed the connection"


Connect: TypeAlias = Callable[[Requester], Awaitable[tuple[asyncio.StreamReader, asyncio.StreamWriter]]]


class LineClient:
    """Lends connections to one server, and keeps some that are free."""

    def __init__(self, config: ClusterConfig, connect: Connect) -> None:
        self._connect: Final = connect
        self._reply_seconds: Final = config.request_timeout_us / 1e6 + _EXTRA_SECONDS
        # The server must not close a connection at the moment when a request is sent on it.
        self._idle_seconds: Final = config.idle_timeout_us / 2e6 or float("inf")
        self._free: Final[list[LineConnection]] = []

    @asynccontextmanager
    async def connection(self, requester: Requester) -> AsyncIterator[LineConnection]:
        """Lend a connection. If the caller leaves a reply unread, it is closed afterwards.

        Raises:
            Refused: signing in failed.
            NoReplyError: the server can't be reached.
        """
        connection = await self._take(requester)
        try:
            yield connection
        finally:
            if connection.is_usable:
                connection.free_since = time.monotonic()
                self._free.append(connection)
                if len(self._free) > _FREE_MAX:
                    self._free.pop(0).close()
            else:
                connection.close()

    async def _take(self, requester: Requester) -> LineConnection:
        for connection in [each for each in reversed(self._free) if each.requester == requester]:
            self._free.remove(connection)
            if connection.is_usable and time.monotonic() < connection.free_since + self._idle_seconds:
                connection.introduce(b"-")
                return connection
            connection.close()
        try:
            reader, writer = await self._connect(requester)
        except OSError as error:
            raise NoReplyError(_why(error, 0), maybe_applied=False) from error
        connection = LineConnection(reader, writer, self._reply_seconds, requester)
        if requester.credentials:
            try:  # Wait for the reply: a request that follows a wrong token would be executed as that of `anyone`.
                await connection.request(b"auth", requester.credentials)
            except BaseException:
                connection.close()
                raise
        return connection

    async def check_credentials(self, requester: Requester) -> None:
        """Sign in anew: the token of a free connection may have been replaced. Raises Refused or NoReplyError."""
        for connection in [each for each in self._free if each.requester == requester]:
            self._free.remove(connection)
            connection.close()
        async with self.connection(requester):
            pass

    def close(self) -> None:
        """Close the free connections."""
        while self._free:
            self._free.pop().close()
