"""Sends a change whose content can be read only once, such as a pipe or the body of an HTTP request.

Nothing is changed before the commit, so closing the connection leaves nothing behind. Several commands are sent as a
transaction. So is content of unknown size, in ``more`` requests, and content that attributes follow in a ``trailer``.
Any other change is a plain request that lacks its last line end until the commit; a server can refuse that in advance.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Final, Self

from fileserver.client.core.connection import Connection
from fileserver.client.core.downloads import Release
from fileserver.client.core.driver import Driver
from fileserver.client.core.failures import AttemptError, NoReplyError
from fileserver.client.core.messages import Reply, encode, successful
from fileserver.client.errors import ProtocolError
from fileserver.model.commands import Command, Proposal
from fileserver.model.files import Attributes
from fileserver.protocol.details import encode_attributes
from fileserver.protocol.encoder import encode_line
from fileserver.protocol.requests import Commit, More, Trailer

_LINE_END: Final = b"\r\n"
_MORE_BYTES: Final = 1 << 20
"""How much content of unknown size to collect for one request."""
_MORE_SECONDS: Final = 0.5
"""How long to collect it at most, so that the connection of a slow sender doesn't look idle."""
_REFUSAL_SECONDS: Final = 0.05
"""How long to wait for the reason if the server has closed the connection."""
_REPLICATED_BYTES_PER_SECOND: Final = 1 << 20
"""How fast a slow cluster replicates the content that a server has buffered."""
_BUFFERED_BYTES_MAX: Final = 64 << 20


class Upload:
    """The only attempt at a change. Its methods raise ClientError, and only `commit` can leave the outcome unknown."""

    def __init__(
        self, driver: Driver, connection: Connection, size_bytes: int | None, silence_seconds: float, release: Release
    ) -> None:
        """``size_bytes`` is None if the size of the content is unknown."""
        self._connection: Final = connection
        self._now: Final = driver.now
        self._size_bytes: Final = size_bytes
        self._silence_seconds: Final = silence_seconds
        self._release: Release | None = release
        self._is_transaction = False
        self._sent_at = driver.now()
        self._collected: list[bytes] = []
        self._collected_bytes = self._owed_replies = 0
        self._failure: AttemptError | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """End the upload. Without a commit, nothing is changed."""
        release, self._release = self._release, None
        if release is not None:
            release(self._connection, self._failure)

    async def begin(self, commands: Sequence[Command], author: bytes, *, with_trailer: bool) -> None:
        """Send what precedes the content, which belongs to the last command. Raises AttemptError as well."""
        self._connection.is_reusable = False
        self._is_transaction = with_trailer or len(commands) > 1 or self._size_bytes is None
        line = encode_line(Proposal(tuple(commands), is_transaction=self._is_transaction), self._size_bytes or 0)
        introduction = self._connection.introduction(author)
        await self._send([*introduction, line], bool(introduction) + self._is_transaction * len(commands))
        if self._size_bytes is None:
            await self._send([_LINE_END], 1)
        await self._take_replies()

    async def send(self, piece: bytes) -> None:
        """Send the next piece of the content. An empty one only looks whether the server has refused the change."""
        with self._without_retries():
            if self._size_bytes is None:
                await self._collect(piece)
            elif self._connection.is_usable():
                await self._send([piece], 0)
            else:
                await self._take_reply(self._silence_seconds)
                raise ProtocolError(f"{self._connection.server}: the server replied before it had the whole request")

    async def commit(self, attributes: Attributes = ()) -> Reply:
        """Add attributes, make the change, and return the reply."""
        assert self._is_transaction or not attributes, "the caller has to announce a trailer"
        with self._without_retries():
            if self._is_transaction:
                await (self._send_collected() if self._size_bytes is None else self._send([_LINE_END], 1))
                if attributes:
                    await self._send(encode(Trailer(encode_attributes(attributes))), 1)
                await self._take_replies()
            await self._send(encode(Commit()) if self._is_transaction else [_LINE_END], 0)
            buffered_bytes = min(self._size_bytes or 0, _BUFFERED_BYTES_MAX)
            seconds = self._silence_seconds + buffered_bytes / _REPLICATED_BYTES_PER_SECOND
            try:
                reply = await self._connection.stream.receive(seconds)
            except NoReplyError as failure:
                failure.maybe_applied = True
                raise
            self._connection.is_reusable = type(reply) is int
            return successful(reply, self._connection.server)

    async def _collect(self, piece: bytes) -> None:
        """Gather content of unknown size for the next ``more`` request, and send that when it is due."""
        self._collected.append(piece)
        self._collected_bytes += len(piece)
        if len(self._collected) > 1 and len(self._collected[-2]) + len(piece) <= _MORE_BYTES // 64:
            self._collected[-2:] = [self._collected[-2] + piece]  # Tiny pieces would take many times their size.
        if self._collected_bytes >= _MORE_BYTES or self._now() >= self._sent_at + _MORE_SECONDS:
            await self._send_collected()
            await self._take_replies(leave=1)  # Waiting for the last one would leave the server idle.

    async def _send_collected(self) -> None:
        pieces, self._collected, self._collected_bytes = self._collected, [], 0
        await self._send(encode(More(tuple(pieces))), 1)

    async def _send(self, pieces: Sequence[bytes], replies: int) -> None:
        self._owed_replies += replies
        self._sent_at = self._now()
        try:
            await self._connection.stream.send(pieces, self._silence_seconds)
        except NoReplyError:
            with suppress(NoReplyError):
                while True:
                    await self._take_reply(_REFUSAL_SECONDS)
            raise

    async def _take_replies(self, leave: int = 0) -> None:
        while self._owed_replies > leave:
            await self._take_reply(self._silence_seconds)

    async def _take_reply(self, seconds: float) -> None:
        """Receive a reply that comes before the commit, and raise it if it is an error."""
        self._owed_replies -= 1
        try:
            successful(await self._connection.stream.receive(seconds), self._connection.server)
        except AttemptError as failure:
            failure.maybe_applied = False  # There was no commit.
            raise

    @contextmanager
    def _without_retries(self) -> Iterator[None]:
        try:
            yield
        except AttemptError as failure:
            self._failure = failure
            raise failure.final() from failure
