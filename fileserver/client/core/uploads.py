"""Sends a change with large content piece by piece: from memory, a file, a pipe or the body of an HTTP request.

A server that refuses the change says so at once, and discards what follows. So an upload looks for replies before each
piece.

Nothing is changed before the commit, so closing the connection leaves nothing behind. Several commands are sent as a
transaction. So is content of unknown size, in ``more`` requests, and content that attributes follow in a ``trailer``.
Any other change is a plain request that lacks its last line end until the commit; a server can refuse that in advance.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Final

from fileserver.client.core.call import Call
from fileserver.client.core.connection import Connection
from fileserver.client.core.downloads import Loan, Release
from fileserver.client.core.failures import AttemptError, NoReplyError, NotAServerError
from fileserver.client.core.messages import LONG_BYTES, Reply, encode
from fileserver.client.core.stream import BUFFERED_BYTES_MAX, joined
from fileserver.model.commands import Command, Proposal
from fileserver.model.files import Attributes
from fileserver.protocol.details import encode_attributes
from fileserver.protocol.requests import Commit, More, Trailer

_LINE_END: Final = b"\r\n"
_MORE_BYTES: Final = 1 << 20
"""How much content of unknown size to collect for one request."""
_MORE_SECONDS: Final = 0.5
"""How long to collect it at most, so that the connection of a slow sender doesn't look idle."""
_REPLICATED_BYTES_PER_SECOND: Final = 1 << 20
"""How fast a slow cluster replicates the content that a server has buffered."""


class Upload(Loan):
    """One attempt at a change. Its methods raise ClientError. Only the last bytes can leave the outcome unknown."""

    def __init__(
        self, connection: Connection, call: Call, size_bytes: int | None, silence_seconds: float, release: Release
    ) -> None:
        """``size_bytes`` is None if the size of the content is unknown."""
        assert type(call.request) is Proposal, "only changes have content"
        super().__init__(connection, silence_seconds, release)
        self._stream.content_bytes = 0
        self._call: Final = call
        self._proposal: Final = call.request
        self._size_bytes: Final = size_bytes
        self._sent_at = connection.now()
        self._collected: list[bytes] = []
        self._collected_bytes = 0
        self._owed_replies = 0
        """For what has been sent, not counting the reply to the commit."""

    async def send_whole(self) -> Reply:
        """Send a change that has all of its content, and return the reply. Raises AttemptError as well."""
        pieces: list[bytes] = []
        replies = self._connection.encode(self._call, 0, pieces)
        await self._send(pieces[:-1], replies - 1)
        await self._send(pieces[-1:], 0)
        return await self._receive_outcome()

    async def begin(self) -> None:
        """Send what precedes the content, which belongs to the last command. Raises AttemptError as well."""
        pieces: list[bytes] = []
        replies = self._connection.encode(self._call, 0, pieces, self._size_bytes or 0)
        if self._size_bytes is None:  # The command itself is empty, and the content follows in ``more`` requests.
            pieces.append(_LINE_END)
        await self._send(pieces, replies - 1)
        if self._proposal.is_transaction:  # The reply to the last command follows its content.
            await self._take_replies(leave=0 if self._size_bytes is None else 1)

    async def send(self, piece: bytes) -> None:
        """Send the next piece of the content. An empty one only looks whether the server has refused the change."""
        try:
            if self._size_bytes is None:
                await self._collect(piece)
            else:
                await self._send([piece], 0)
        except AttemptError as failure:
            raise self._fail(failure) from failure

    async def add(self, command: Command) -> None:
        """Add a command to the transaction. The pieces that follow are its content."""
        assert self._size_bytes is None, "only content of unknown size can end at any point"
        try:
            if self._collected:  # The previous command may take no content.
                await self._send_collected()
            await self._send(encode(Proposal((command,))), 1)
        except AttemptError as failure:
            raise self._fail(failure) from failure

    async def commit(self, attributes: Attributes = ()) -> Reply:
        """Add attributes, make the change, and return the reply."""
        await self.send_commit(attributes)
        return await self.outcome()

    async def send_commit(self, attributes: Attributes = ()) -> None:
        """Like `commit`, but leave the reply to `outcome`. Other uploads can proceed in between."""
        try:
            if not self._proposal.is_transaction:
                assert not attributes, "the caller has to announce a trailer"
                await self._send([_LINE_END], 0)
                return
            if self._size_bytes is not None:
                await self._send([_LINE_END], 0)
            elif self._collected:
                await self._send_collected()
            if attributes:
                await self._send(encode(Trailer(encode_attributes(attributes))), 1)
            await self._take_replies()
            await self._send(encode(Commit(self._proposal.once)), 0)
        except AttemptError as failure:
            raise self._fail(failure) from failure

    async def outcome(self) -> Reply:
        """Return the reply to `send_commit`."""
        try:
            return await self._receive_outcome()
        except AttemptError as failure:
            raise self._fail(failure) from failure

    async def _receive_outcome(self) -> Reply:
        connection = self._connection
        size_bytes = self._size_bytes or 0
        seconds = self._silence_seconds
        reply_seconds = self._call.retries.left_seconds + self._stream.flow_seconds
        if self._call.keeps_connection:  # There is no other attempt, so it would be useless to give up early.
            seconds += min(size_bytes, BUFFERED_BYTES_MAX) / _REPLICATED_BYTES_PER_SECOND
            reply_seconds = seconds
        try:
            for _ in range(self._owed_replies):
                connection.raise_if_error(await connection.receive_reply(reply_seconds, seconds))
            reply = await connection.receive_reply(reply_seconds, seconds)
            connection.raise_if_error(reply)
        except NoReplyError as failure:
            fits = size_bytes <= (connection.status.max_file_bytes or math.inf)
            failure.maybe_applied = fits and not isinstance(failure, NotAServerError)
            raise
        connection.is_reusable = True
        connection.uploaded_at = connection.now()
        return reply

    async def _collect(self, piece: bytes) -> None:
        """Gather content of unknown size for the next ``more`` request, and send that when it is due."""
        self._collected.append(piece)
        self._collected_bytes += len(piece)
        if len(self._collected) > 1 and len(self._collected[-2]) + len(piece) <= _MORE_BYTES // 64:
            self._collected[-2:] = [self._collected[-2] + piece]  # Tiny pieces would take many times their size.
        if self._collected_bytes >= _MORE_BYTES or self._connection.now() >= self._sent_at + _MORE_SECONDS:
            await self._send_collected()
            await self._take_replies(leave=1)  # Waiting for the last one would leave the server idle.

    async def _send_collected(self) -> None:
        pieces = self._collected
        self._collected = []
        self._collected_bytes = 0
        self._sent_at = self._connection.now()
        await self._send(encode(More(tuple(pieces))), 1)

    async def _send(self, pieces: Sequence[bytes], replies: int) -> None:
        """Send bytes that get this many replies, in slices that are neither tiny nor larger than `LONG_BYTES`."""
        connection = self._connection
        connection.origin.check("upload")
        stream = self._stream
        self._owed_replies += replies
        for piece in pieces if len(pieces) == 1 else joined(pieces):
            for start in range(0, len(piece) or 1, LONG_BYTES):
                data = piece[start : start + LONG_BYTES]
                while not (stream.parser.is_idle and stream.channel.is_quiet()):
                    await self._take_replies(leave=self._owed_replies - 1)
                try:
                    await stream.send((data,), self._silence_seconds, connection.has_leader)
                except NoReplyError as broken:
                    raise await connection.why_not_sent(broken, self._owed_replies + 1) from broken.__cause__
                stream.content_bytes += len(data)

    async def _take_replies(self, leave: int = 0) -> None:
        while self._owed_replies > leave:
            self._owed_replies -= 1
            if self._stream.parser.is_idle and self._stream.replication_seconds:
                began_at = self._connection.now()
                flow_seconds = self._stream.flow_seconds
                await self._connection.wait_for_reply(self._silence_seconds, self._silence_seconds)
                self._stream.flow_seconds = flow_seconds + self._connection.now() - began_at
            await self._connection.receive_early(self._silence_seconds, is_last=self._owed_replies < 0)
