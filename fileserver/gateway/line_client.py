"""An asyncio client for the line protocol, for many requests at a time to one server.

Content is streamed in both directions, at the pace of the slower side, so its size doesn't matter.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Final, TypeAlias, TypeVar

import attrs

from fileserver.config import ClusterConfig
from fileserver.model.answers import Done, Watching
from fileserver.model.commands import Check, Command, Proposal
from fileserver.model.errors import Error, Gone, NotFound, WrongVersion
from fileserver.model.queries import SignIn, StreamQuery
from fileserver.protocol.encoder import encode_line, encode_request
from fileserver.protocol.error_parser import AbortedAt
from fileserver.protocol.replies import encode_error
from fileserver.protocol.reply_buffer import MalformedReplyError
from fileserver.protocol.reply_parser import End, Item, Queued, ReplyParser, Streamed
from fileserver.protocol.requests import Commit, Introduce, Request

T = TypeVar("T")
CHUNK_BYTES: Final = 64 * 1024
_FREE_MAX: Final = 64
_EXTRA_SECONDS: Final = 5.0
"""How much longer than `request_timeout` a reply may take. Normally the server says itself that time is up."""
_BYTES_PER_SECOND: Final = 1 << 20
"""Replicating a large content takes longer, by this at most."""
_KEEPING_CONNECTION: Final = (NotFound, WrongVersion, Gone)
"""Errors after which the server never closes the connection."""
_FAILURES: Final = (OSError, EOFError, MalformedReplyError)  # TimeoutError is an OSError.


class NoReplyError(Exception):
    """The server can't be reached, or hasn't replied."""

    def __init__(self, why: str, *, maybe_applied: bool) -> None:
        super().__init__(why)
        self.maybe_applied: Final = maybe_applied


class Refused(Exception):
    """The server replied with an error."""

    def __init__(self, error: Error) -> None:
        super().__init__(error)
        self.error: Final = error

    def __str__(self) -> str:
        """Return the text for people, as a client of the line protocol sees it."""
        return encode_error(self.error).decode().strip().partition(" ")[2]


@attrs.frozen(slots=True)
class Upload:
    """Content that is being received."""

    size: int
    chunks: AsyncIterable[bytes] | None
    """None if it is small, and has arrived."""
    content: bytes = b""
    """All of it if it is small, else empty."""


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
        self._parser: Final = ReplyParser()
        self._streamed_bytes = 0  # How much of the last answer's content `chunks` has yet to yield.
        self._is_busy = False  # A request has been begun, and its reply hasn't arrived.
        self.requester: Final = requester
        """For whom it is."""

    @property
    def is_usable(self) -> bool:
        """Whether another request can be sent."""
        is_busy = self._is_busy or self._early_replies or not self._parser.is_idle
        return not (is_busy or self._reader.at_eof() or self._writer.is_closing())

    def close(self) -> None:
        """Close the connection at once. An unfinished request or transaction has no effect then."""
        self._writer.transport.abort()

    def introduce(self, author: bytes) -> None:
        """Have the changes that follow recorded under this name. Call this before the first request, if at all.

        It also tells the server that another HTTP request begins, which counts once against a user's limit.
        """
        self._author = author

    async def ask(self, request: Request, expected: type[T]) -> T:
        """Send a request and return its answer. Large content isn't in it, but comes from `chunks`.

        Raises:
            Refused: the reply is an error.
            NoReplyError: there is none.
        """
        return _checked(await self._exchange(request, None), expected, maybe_applied=_is_change(request))

    async def change(self, command: Command, upload: Upload | None = None) -> int:
        """Send a command, which has ``upload.content``, and return the version in the reply or 0. Raises like `ask`."""
        result = await self._exchange(Proposal((command,)), upload)
        return 0 if isinstance(result, Done | Queued) else _checked(result, int, maybe_applied=True)

    async def pages(self, query: StreamQuery, expected: type[T]) -> AsyncIterator[T]:
        """Send a query, wait until its answer begins, and return an iterator over the pages. Raises like `ask`."""

        async def all_pages(item: Item) -> AsyncIterator[T]:
            while not isinstance(item, End):
                yield _checked(item, expected)
                item = await self.receive()

        return all_pages(await self._exchange(query, None))

    async def _exchange(self, request: Request, upload: Upload | None) -> Item:
        self._is_busy = True
        pieces: list[bytes] = []
        if self._author:
            pieces, self._author = encode_request(Introduce(self._author)), b""
            self._early_replies += 1
        seconds = self._reply_seconds
        is_sent = False
        try:
            if upload is not None and upload.chunks is not None and isinstance(request, Proposal):
                self._writer.write(b"".join([*pieces, encode_line(request, upload.size)]))
                await self._send(upload.chunks)
                self._writer.write(b"\r\n")
                seconds += upload.size / _BYTES_PER_SECOND
            else:
                self._writer.write(b"".join(pieces + encode_request(request)))
            is_sent = True
            async with asyncio.timeout(seconds):
                item = await self._next_item()
        except _FAILURES as error:
            raise NoReplyError(_why(error, seconds), maybe_applied=is_sent and _is_change(request)) from error
        self._is_busy = isinstance(item, Watching)  # Events may come at any time from now on.
        if isinstance(item, Streamed):
            self._streamed_bytes = item.size_bytes
            return item.item
        return item

    async def _send(self, content: AsyncIterable[bytes]) -> None:
        """Send content. If the server replies before the end, it refuses the request."""

        async def send() -> None:
            async for chunk in content:
                self._writer.write(chunk)
                await self._writer.drain()

        sending = asyncio.ensure_future(send())
        refusal = asyncio.ensure_future(self._next_item())
        try:
            await asyncio.wait((sending, refusal), return_when=asyncio.FIRST_COMPLETED)
            if refusal.done() or isinstance(sending.exception(), OSError):
                raise ConnectionError(f"it sent {await refusal!r} too early")
            sending.result()
        finally:
            sending.cancel()
            refusal.cancel()
            await asyncio.gather(sending, refusal, return_exceptions=True)

    async def _next_item(self) -> Item:
        """Return what the server sends next. Raises Refused if it is an error."""
        while True:
            while (item := self._parser.next_item()) is None:
                if not (data := await self._reader.read(CHUNK_BYTES)):
                    raise EOFError
                self._parser.feed(data)
            if isinstance(item, AbortedAt):
                item = item.error
            if isinstance(item, Error):
                self._is_busy = self._early_replies > 0 or not isinstance(item, _KEEPING_CONNECTION)
                raise Refused(item)
            if not self._early_replies:
                return item
            self._early_replies -= 1

    async def receive(self) -> Item:
        """Return the next event of a watch, or the reply to a `send`, however long it takes. Raises like `ask`."""
        try:
            return await self._next_item()
        except _FAILURES as error:
            raise NoReplyError(_why(error, 0), maybe_applied=False) from error

    def send(self, request: Request) -> None:
        """Send a request whose reply `receive` will return."""
        self._writer.writelines(encode_request(request))

    async def chunks(self) -> AsyncIterator[bytes]:
        """Yield the content of the last answer if that was too large to contain it."""
        while self._streamed_bytes:
            chunk = _checked(await self.receive(), bytes)
            self._streamed_bytes -= len(chunk)
            yield chunk


def _checked(item: Item, expected: type[T], *, maybe_applied: bool = False) -> T:
    if not isinstance(item, expected):
        why = f"the server sent {type(item).__name__} instead of {expected.__name__}"
        raise NoReplyError(why, maybe_applied=maybe_applied)
    return item


def _is_change(request: Request) -> bool:
    return not isinstance(request.commands[0], Check) if isinstance(request, Proposal) else isinstance(request, Commit)


def _why(error: Exception, seconds: float) -> str:
    if isinstance(error, TimeoutError) and error.errno is None:
        return f"the server hasn't replied for {seconds:.0f} s"
    if isinstance(error, OSError):
        return f"no connection to the server: {error.strerror or error}"
    return str(error) or "the server closed the connection"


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
                await connection.ask(SignIn(*requester.credentials.split(b" ")), Done)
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
