"""Receives a reply while it arrives: large content, a listing, a log, a dump or a watch."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from typing import Final, Self, TypeAlias, TypeVar

from fileserver.client.core.connection import Connection
from fileserver.client.core.failures import AttemptError
from fileserver.client.core.messages import encode, expect
from fileserver.client.errors import ClientError
from fileserver.model.answers import (
    ChangePage,
    Contents,
    Done,
    DumpHead,
    EventContent,
    EventPage,
    Excerpt,
    FilePage,
    Locations,
    RulePage,
    UndoPage,
    VersionPage,
    Watching,
)
from fileserver.model.content.contents import bytes_of
from fileserver.model.queries import ListFiles
from fileserver.protocol.reply_parser import End, Item, Streamed
from fileserver.protocol.requests import Request, Unwatch

T = TypeVar("T")
Release: TypeAlias = Callable[[Connection, AttemptError | None], None]
"""Returns a connection to its session, with the failure that has ended its transfer, if any."""
_BEGINNINGS: Final = (DumpHead, FilePage, EventPage, VersionPage, RulePage, UndoPage, ChangePage, Watching, Locations)
"""The first items of replies that have several."""


def pass_on(_: Connection, failure: AttemptError | None) -> None:
    """The `Release` for a transfer that is an attempt at a call: raise the failure, so that the session retries."""
    if failure is not None:
        raise failure


class Loan:
    """A connection that a download or an upload has to itself until it is closed."""

    def __init__(self, connection: Connection, silence_seconds: float, release: Release) -> None:
        self._connection: Final = connection
        self._stream: Final = connection.stream
        self._silence_seconds: Final = silence_seconds
        self._release: Release | None = release
        self._failure: AttemptError | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Return the connection to its session. An upload without a commit changes nothing."""
        release, self._release = self._release, None
        if release is not None:
            release(self._connection, self._failure)

    def _fail(self, failure: AttemptError) -> ClientError:
        self._failure = failure
        return failure.final()


class Download(Loan):
    """A reply that is read at the caller's pace, in constant memory. Its methods raise ClientError.

    The reply is a series of items (:mod:`fileserver.protocol.reply_parser`). `item` is the current one, `read` returns
    its content, and `receive` moves on to the next. While `pages` yields, there is no current item.
    """

    item: Item
    streamed_bytes = 0
    """How much of the current item's content has yet to arrive. Unless this is 0 at first, `item` has none."""
    _inline = b""  # The content that came within the current item, until it is read.
    _has_more_items = True

    @classmethod
    async def begin(cls, connection: Connection, query: Request, silence_seconds: float, release: Release) -> Self:
        """Send a query, and wait for the first item of its reply. Raises AttemptError as well."""
        download = cls(connection, silence_seconds, release)
        await connection.stream.send(encode(query), silence_seconds)
        if type(query) is ListFiles:
            await connection.wait_for_listing(query, silence_seconds)
        item = await connection.stream.receive(silence_seconds, whole=False)
        download._has_more_items = isinstance(download._take(item), _BEGINNINGS)
        return download

    def close(self) -> None:
        """End the download. Its connection can be used again if all of the reply has arrived."""
        if self._release is not None:
            self._connection.is_reusable = not (self._failure or self._has_more_items or self.streamed_bytes)
        super().close()

    async def read(self) -> bytes:
        """Return the next piece of the current item's content; nothing at its end."""
        if not self.streamed_bytes:
            piece, self._inline = self._inline, b""
            return piece
        self._connection.origin.check("download")
        try:
            piece = expect(bytes, await self._stream.receive(self._silence_seconds, whole=False))
        except AttemptError as failure:  # Closing the connection is how a server says that it can't read the content.
            raise self._fail(failure) from failure
        self.streamed_bytes -= len(piece)
        return piece

    async def receive(self, silence_seconds: float | None = None) -> Item:
        """Skip what is left of the current item, and return the next one. Cancelling this loses nothing."""
        self._connection.origin.check("download")
        while self.streamed_bytes:
            await self.read()
        try:
            return self._take(await self._stream.receive(silence_seconds or self._silence_seconds, whole=False))
        except AttemptError as failure:
            raise self._fail(failure) from failure

    async def pages(self, kind: type[T]) -> AsyncIterator[T]:
        """Yield the current item and those that follow, which must be of this type, up to the end of the reply."""
        while not isinstance(self.item, End):
            yield expect(kind, self._pop_item())
            await self.receive()

    def _pop_item(self) -> Item:
        """Return the current item and forget it, so that its reader can free it before waiting for anything."""
        item = self.item
        del self.item
        return item

    async def send(self, request: Request) -> None:
        """Send a request during a watch or after `Locations`. `receive` returns its reply, among any events."""
        self._connection.origin.check("download")
        try:
            await self._stream.send(encode(request), self._silence_seconds)
        except AttemptError as failure:
            raise self._fail(failure) from failure

    async def unwatch(self) -> list[Item]:
        """End a watch and close the download, which keeps its connection. Return what was still on its way."""
        await self.send(Unwatch())
        items: list[Item] = []
        item = await self.receive()
        while not isinstance(item, Done):
            items.append(item)
            item = await self.receive()
        self.close()
        return items

    def _take(self, item: Item) -> Item:
        try:
            self._connection.raise_if_error(item)
        except AttemptError as failure:
            failure.maybe_applied = False  # A query changes nothing.
            raise
        if type(item) is Streamed:
            self.item = item.item
            self.streamed_bytes = item.size_bytes
        else:
            self.item = item
            self.streamed_bytes = 0
        self._inline = _content_in(item)
        if type(item) in (End, Done):  # Done ends a watch, or releases a located range.
            self._has_more_items = False
        return self.item


def _content_in(item: Item) -> bytes:
    match item:
        case Contents(file):
            return bytes_of(file.content)
        case Excerpt():
            return bytes_of(item.content)
        case EventContent(event):
            return bytes_of(event.content or b"")
    return b""
