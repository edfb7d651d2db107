"""Sends a change whose content can be read only once, such as a pipe or the body of an HTTP request.

The change is the last one of a transaction, so closing the connection before the commit leaves nothing behind. Content
of unknown size is sent in ``more`` requests. Attributes that depend on the content follow it in a ``trailer``.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, closing, contextmanager, suppress
from typing import Final

from fileserver.client.core.call import Call
from fileserver.client.core.connection import Connection
from fileserver.client.core.driver import Driver
from fileserver.client.core.failures import AttemptError, NoReplyError
from fileserver.client.core.messages import ERRORS, Reply, encode, error_in, exception_for
from fileserver.client.core.session import Session
from fileserver.client.errors import NoSuchFileError, NotAppliedError, OutcomeUnknownError, ProtocolError
from fileserver.model.commands import Command, Proposal, name_in
from fileserver.model.errors import Error
from fileserver.model.files import Attributes
from fileserver.model.queries import Stat
from fileserver.protocol.details import encode_attributes
from fileserver.protocol.encoder import encode_line
from fileserver.protocol.requests import Commit, Introduce, More, Trailer

_LINE_END: Final = b"\r\n"
_MORE_BYTES: Final = 1 << 20
"""How much content of unknown size to collect for one request."""
_MORE_SECONDS: Final = 0.5
"""How long to collect it at most, so that the connection of a slow sender doesn't look idle."""
_REFUSAL_SECONDS: Final = 0.05
"""How long to wait for the reason if the server has closed the connection."""


class Upload:
    """The only attempt at a change. Its methods raise AttemptError and ClientError; close the connection then."""

    def __init__(self, driver: Driver, connection: Connection, size_bytes: int | None, silence_seconds: float) -> None:
        """``size_bytes`` is None if the size of the content is unknown."""
        self.connection: Final = connection
        self.refusal: Error | None = None
        """The server's reply, if that is the cause of an exception."""
        self._now: Final = driver.now
        self._sent_at = driver.now()
        self._size_bytes: Final = size_bytes
        self._silence_seconds: Final = silence_seconds
        self._collected: list[bytes] = []
        self._collected_bytes = self._owed_replies = 0

    async def begin(self, commands: Sequence[Command], author: bytes = b"") -> None:
        """Begin a transaction of these commands. The last one gets the content."""
        self.connection.is_reusable = False
        introduction = encode(Introduce(author)) if author else []
        line = encode_line(Proposal(tuple(commands), is_transaction=True), self._size_bytes or 0)
        await self._send([*introduction, line], bool(author) + len(commands))
        if self._size_bytes is None:
            await self._send([_LINE_END], 1)
        await self._take_replies()

    async def send(self, piece: bytes) -> None:
        """Send the next piece of the content."""
        if self._size_bytes is None:
            self._collected.append(piece)
            self._collected_bytes += len(piece)
            if len(self._collected) > 1 and len(self._collected[-2]) + len(piece) <= _MORE_BYTES // 64:
                self._collected[-2:] = [self._collected[-2] + piece]  # Tiny pieces would take many times their size.
            if self._collected_bytes >= _MORE_BYTES or self._now() >= self._sent_at + _MORE_SECONDS:
                await self._send_collected()
                await self._take_replies(leave=1)  # Waiting for the last one would leave the server idle.
        elif self.connection.is_usable():
            await self._send([piece], 0)
        else:
            await self._take_reply(self._silence_seconds)
            raise ProtocolError(f"{self.connection.server}: the server replied before it had the whole request")

    async def commit(self, attributes: Attributes = ()) -> Reply:
        """Add attributes, make the change, and return the reply. Only this can leave the outcome unknown."""
        await (self._send_collected() if self._size_bytes is None else self._send([_LINE_END], 1))
        if attributes:
            await self._send(encode(Trailer(encode_attributes(attributes))), 1)
        await self._take_replies()
        call = Call(Commit())
        call.is_change = True
        await self.connection.exchange((call,), self._silence_seconds, 0)
        self.refusal = call.refusal
        if call.error is not None:
            raise call.error
        return call.reply

    async def _send_collected(self) -> None:
        pieces, self._collected, self._collected_bytes = self._collected, [], 0
        await self._send(encode(More(tuple(pieces))), 1)

    async def _send(self, pieces: Sequence[bytes], replies: int) -> None:
        self._owed_replies += replies
        self._sent_at = self._now()
        try:
            await self.connection.stream.send(pieces, self._silence_seconds)
        except NoReplyError:
            with suppress(NoReplyError):
                while True:
                    await self._take_reply(_REFUSAL_SECONDS)
            raise

    async def _take_replies(self, leave: int = 0) -> None:
        while self._owed_replies > leave:
            await self._take_reply(self._silence_seconds)

    async def _take_reply(self, seconds: float) -> None:
        reply = await self.connection.stream.receive(seconds)
        self._owed_replies -= 1
        if type(reply) in ERRORS:
            self.refusal, error = error_in(reply), exception_for(reply, self.connection.server)
            if isinstance(error, AttemptError):
                error.maybe_applied = False  # There was no commit.
            raise error


@asynccontextmanager
async def uploading(
    session: Session, commands: Sequence[Command], size_bytes: int | None, *, looks_first: bool = False
) -> AsyncIterator[Upload]:
    """Begin an upload with a server that works, on a connection of its own. The ``with`` block raises ClientError.

    ``looks_first`` reads the file's metadata first, so that a redirect to the leader doesn't come after the content.
    """

    async def begin(connection: Connection) -> Upload:
        if looks_first:
            with suppress(NoSuchFileError):
                await connection.request(Stat(name_in(commands[-1])), session.timeout_seconds / 2, 0)
        upload = Upload(session.driver, connection, size_bytes, session.timeout_seconds)
        await upload.begin(commands, session.name)
        return upload

    upload = await session.open(Proposal(tuple(commands), is_transaction=True), begin)
    with closing(upload.connection), _without_retries():
        yield upload


@contextmanager
def _without_retries() -> Iterator[None]:
    try:
        yield
    except AttemptError as error:
        if error.maybe_applied:
            raise OutcomeUnknownError(f"it isn't known whether the change was made: {error}") from error
        raise NotAppliedError(f"{error}; send the content again") from error
