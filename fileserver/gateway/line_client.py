"""Relays requests to one server through the client's core, on a pool of connections for each requester.

Nothing is retried: the HTTP client decides that. Content is streamed in both directions, at the pace of the slower
side, so its size doesn't matter.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Final, TypeAlias, TypeVar

import attrs

from fileserver.client.core import uploads
from fileserver.client.core.call import Call
from fileserver.client.core.connection import Connection
from fileserver.client.core.failures import AttemptError, LateReplyError, NoReplyError
from fileserver.client.core.messages import ERRORS, Reply, encode, exception_for
from fileserver.client.drivers.asynchronous import AnyioDriver
from fileserver.client.errors import ClientError, OutcomeUnknownError, ProtocolError
from fileserver.config import Address, ClusterConfig
from fileserver.gateway.asyncio_channel import AsyncioChannel
from fileserver.model.answers import Done, DumpHead, FilePage, Watching
from fileserver.model.commands import Check, Command, Proposal
from fileserver.model.errors import Error
from fileserver.model.files import File, Name
from fileserver.model.queries import Dump, SignIn, StreamQuery
from fileserver.protocol.replies import encode_error
from fileserver.protocol.reply_parser import End, Item, Queued, Streamed
from fileserver.protocol.requests import Begin, Commit, Introduce, Request

T = TypeVar("T")
CHUNK_BYTES: Final = 64 * 1024
_FREE_MAX: Final = 64
_EXTRA_SECONDS: Final = 5.0
"""How much longer than `request_timeout` a reply may take. Normally the server says itself that time is up."""
_BYTES_PER_SECOND: Final = 1 << 20
"""Replicating a large content takes longer, by this at most."""
_DRIVER: Final = AnyioDriver()
_SERVER: Final = Address("server", 0)
"""What the core's errors call the server. A private connection has no address, and HTTP clients see none."""
_FAILURES: Final = (NoReplyError, ProtocolError)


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

    size: int | None
    """None if it is large, and comes in chunks without a size."""
    chunks: AsyncIterator[bytes] | None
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

    def __init__(self, channel: AsyncioChannel, reply_seconds: float, requester: Requester) -> None:
        self.requester: Final = requester
        """For whom it is."""
        self.free_since = 0.0
        """When it was last given back."""
        self._channel: Final = channel
        self._connection: Final = Connection(_DRIVER, channel, _SERVER, _SERVER)
        self._reply_seconds: Final = reply_seconds
        self._author = b""  # The name to send before the next request, if any.
        self._streamed_bytes = 0  # How much of the last answer's content `chunks` has yet to yield.

    @property
    def is_usable(self) -> bool:
        """Whether another request can be sent."""
        return self._connection.is_reusable and self._connection.is_usable()

    def close(self) -> None:
        """Close the connection at once. An unfinished request or transaction has no effect then."""
        self._connection.close()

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
        if upload is not None and upload.size is None:
            return await self.commit((command,), upload)
        result = await self._exchange(Proposal((command,)), upload)
        return 0 if isinstance(result, Done | Queued) else _checked(result, int, maybe_applied=True)

    async def commit(self, commands: Sequence[Command], upload: Upload | None) -> int:
        """Send a transaction, whose last command has ``upload.content``, and return its result. Raises like `ask`."""
        try:
            if upload is not None and upload.size is None:
                return await self._commit_chunks(commands, upload)
            await self.ask(Begin(), Done)
            for command in commands:
                await self.change(command, upload if command is commands[-1] else None)
            return await self.ask(Commit(), int)
        except BaseException:
            self.close()  # That ends the transaction.
            raise

    async def _commit_chunks(self, commands: Sequence[Command], upload: Upload) -> int:
        assert upload.chunks is not None, "small content has a size"
        author, self._author = self._author, b""
        transaction = uploads.Upload(_DRIVER, self._connection, None, self._reply_seconds, lambda *_: None)
        try:
            await transaction.begin(commands, author, with_trailer=False)
            async for chunk in upload.chunks:
                await transaction.send(chunk)
            return _checked(await transaction.commit(), int, maybe_applied=True)
        except (AttemptError, ClientError) as error:
            if error.error is not None:
                raise Refused(error.error) from None
            maybe_applied = isinstance(error, OutcomeUnknownError | ProtocolError)
            raise NoReplyError(_why(error, self._reply_seconds), maybe_applied=maybe_applied) from error

    async def pages(self, query: StreamQuery, expected: type[T]) -> AsyncIterator[T]:
        """Send a query, wait until its answer begins, and return an iterator over the pages. Raises like `ask`."""

        async def all_pages(item: Reply) -> AsyncIterator[T]:
            while not isinstance(item, End):
                yield _checked(item, expected)
                item = await self.receive()

        return all_pages(await self._exchange(query, None))

    async def dump(self, query: Dump) -> AsyncIterator[tuple[Name, File]]:
        """Yield the files of a dump. Large content isn't in them, but comes from `chunks`. Raises like `ask`."""
        await self.ask(query, DumpHead)
        while not isinstance(item := await self.receive(), End):
            if isinstance(item, Streamed):
                self._streamed_bytes, item = item.size_bytes, item.item
            for each in _checked(item, FilePage).files:
                yield each
            async for _ in self.chunks():  # The caller has skipped the file.
                pass

    async def receive(self) -> Item:
        """Return the next event of a watch, or the reply to a `send`, however long it takes. Raises like `ask`."""
        try:
            item = await self._connection.stream.receive(math.inf, whole=False)
        except _FAILURES as error:
            raise NoReplyError(_why(error)) from error
        if type(item) in ERRORS:
            self._connection.is_reusable = False
            raise Refused(exception_for(item, _SERVER).error)  # type: ignore[arg-type]
        return item

    async def send(self, request: Request) -> None:
        """Send a request whose reply `receive` will return. Raises NoReplyError."""
        await self._connection.stream.send(encode(request), math.inf)

    async def chunks(self) -> AsyncIterator[bytes]:
        """Yield the content of the last answer if that was too large to contain it."""
        while self._streamed_bytes:
            chunk = _checked(await self.receive(), bytes)
            self._streamed_bytes -= len(chunk)
            yield chunk

    async def _exchange(self, request: Request, upload: Upload | None) -> Reply:
        """Send a request, and return the first item of its reply."""
        call = Call(request)
        call.is_relayed, call.needs_identity, call.is_change = True, False, _is_change(request)
        author, self._author = self._author, b""
        introduction = [Call(Introduce(author))] if author else []
        if upload is None or upload.chunks is None:
            await self._perform([*introduction, call], self._reply_seconds)
        else:
            if introduction:  # Its reply would look like a refusal of the content.
                await self._perform(introduction, self._reply_seconds)
            await self._upload(call, _Source(upload.size or 0, upload.chunks))
        reply = call.reply
        if type(reply) is Streamed:
            self._streamed_bytes = reply.size_bytes
            return reply.item
        if type(reply) is Watching:
            self._connection.is_reusable = False  # Events may come at any time from now on.
        return reply

    async def _perform(self, calls: list[Call], seconds: float) -> None:
        """Send requests together, and raise the first error."""
        await self._connection.exchange(calls, seconds, 0)
        for call in calls:
            if (refusal := getattr(call.error, "error", None)) is not None:
                raise Refused(refusal)
            if isinstance(error := call.error, _FAILURES):
                last = calls[-1]  # Only this one can be a change.
                maybe_applied = last.error.maybe_applied if isinstance(last.error, NoReplyError) else last.is_change
                raise NoReplyError(_why(error, seconds), maybe_applied=maybe_applied) from error
            if error is not None:
                raise error

    async def _upload(self, call: Call, source: _Source) -> None:
        """Send a change with large content. Notice a refusal at once, even while the HTTP client is silent."""
        call.source = source

        def interrupt() -> None:
            self._channel.on_arrival = None
            if not source.is_exhausted:
                sending.reschedule(0)

        try:
            async with asyncio.timeout(None) as sending:
                self._channel.on_arrival = interrupt
                await self._perform([call], self._reply_seconds + source.size_bytes / _BYTES_PER_SECOND)
        except TimeoutError:
            raise NoReplyError(f"no connection to the server: it sent {await self.receive()!r} too early") from None
        finally:
            self._channel.on_arrival = None


@attrs.define(slots=True)
class _Source:
    """Content that can be read only once."""

    size_bytes: int
    _chunks: AsyncIterator[bytes]
    is_exhausted: bool = False

    async def read(self, offset: int) -> bytes:
        while not (chunk := await anext(self._chunks)):
            pass
        self.is_exhausted = offset + len(chunk) >= self.size_bytes
        return chunk


def _checked(item: Reply, expected: type[T], *, maybe_applied: bool = False) -> T:
    if not isinstance(item, expected):
        why = f"the server sent {type(item).__name__} instead of {expected.__name__}"
        raise NoReplyError(why, maybe_applied=maybe_applied)
    return item


def _is_change(request: Request) -> bool:
    if isinstance(request, Proposal):
        return request.is_transaction or not isinstance(request.commands[0], Check)
    return isinstance(request, Commit)


def _why(error: Exception, seconds: float = 0) -> str:
    """Explain a failure of the core, or of connecting, to an HTTP client."""
    cause = error if isinstance(error, OSError) else error.__cause__
    if isinstance(error, LateReplyError):
        return f"the server hasn't replied for {seconds:.0f} s"
    if isinstance(cause, OSError):
        return f"no connection to the server: {cause.strerror or cause}"
    return str(cause or error).removeprefix(f"{_SERVER}: ")


Connect: TypeAlias = Callable[[Requester], Awaitable[AsyncioChannel]]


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
            channel = await self._connect(requester)
        except OSError as error:
            raise NoReplyError(_why(error)) from error
        connection = LineConnection(channel, self._reply_seconds, requester)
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
