"""One connection to a server: sends requests of the line protocol and receives their replies."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from copy import copy
from typing import Any, Final

from fileserver.client.core.call import Call
from fileserver.client.core.driver import Channel, Driver
from fileserver.client.core.failures import (
    AttemptError,
    BatchCutShortError,
    DamagedContentError,
    LateReplyError,
    NoConnectionError,
    NoReplyError,
    NotAServerError,
    OutOfSpaceError,
)
from fileserver.client.core.identities import Identities
from fileserver.client.core.messages import (
    ERRORS,
    LONG_BYTES,
    Reply,
    encode,
    exception_for,
    expect,
    needs_disk,
    needs_memory,
)
from fileserver.client.core.stream import Stream, joined
from fileserver.client.errors import (
    BadRequestError,
    ClientError,
    GoneError,
    NoSuchFileError,
    ProtocolError,
    VersionError,
)
from fileserver.config import Address
from fileserver.model.answers import DumpHead, EventPage, FilePage, Status
from fileserver.model.commands import Proposal
from fileserver.model.queries import GetStatus
from fileserver.protocol.encoder import encode_end, encode_line
from fileserver.protocol.reply_parser import End, Item
from fileserver.protocol.requests import Introduce, Request

RECENT_SECONDS = 1.0
"""A server that has replied this recently is taken to be working."""
STATUS_SECONDS: Final = 5.0
"""How often a busy connection asks for the status, which names the members."""
_REFUSAL_SECONDS: Final = 0.05
"""How long to wait for the reason if the server closes the connection while a request is being sent."""
_ELECTION_SECONDS: Final = 3.0
"""A server that knows no leader for longer is cut off from the others."""
_LISTING_ITEMS: Final = frozenset((DumpHead, FilePage, EventPage, End))
_CLOSING: Final = (BadRequestError, DamagedContentError)
_KEEPING_CONNECTION: Final = (NoSuchFileError, VersionError, GoneError)
"""After other errors the server may close the connection."""


class Connection:
    """An open connection, which one task uses at a time."""

    def __init__(self, driver: Driver, channel: Channel, server: Address, endpoint: Address) -> None:
        """``endpoint`` is the IP address and port of the server."""
        self.server: Final = server
        self.endpoint: Final = endpoint
        self.stream: Final = Stream(driver, channel, server)
        self.status: Mapping[str, Any] = {}
        """What the server said at the last `check`."""
        self.reply_seconds = 0.0
        """How long the last reply took to begin."""
        self.is_reusable = True
        """False once an exchange has failed or was interrupted, so that nobody else can get its reply."""
        self._driver: Final = driver
        self._now: Final = driver.now
        self._process_id: Final = driver.process_id()
        self._identities: Final = Identities(driver)
        self._author = b""
        self._last_reply_at = self._checked_at = -math.inf

    @property
    def is_ours(self) -> bool:
        """Whether it belongs to this process, and not to its parent."""
        return self._process_id == self._driver.process_id()

    def is_usable(self) -> bool:
        """Return whether another request can be sent. It can't if the server has closed the connection meanwhile."""
        return self.is_ours and self.stream.parser.is_idle and self.stream.channel.is_quiet()

    def close(self) -> None:
        """Close the connection."""
        self.stream.channel.close()

    def needs_check(self, call: Call) -> bool:
        """Return whether to `check` the server first. A short request to a server that has just replied needn't."""
        now = self._now()
        return call.is_long or now >= self._last_reply_at + RECENT_SECONDS or now >= self._checked_at + STATUS_SECONDS

    async def check(self, until: float) -> None:
        """Ask whether the server can execute requests. Raises AttemptError if it can't, or doesn't reply in time.

        A server may accept connections although it is frozen or cut off from the others. Large content would be sent
        to it for nothing; and if the others are down, the outcome of a change would stay unknown.
        """
        seconds = until - self._now()
        try:
            status = self.status = expect(Status, await self.request(GetStatus(), seconds, seconds)).values
        except LateReplyError as error:
            raise NoReplyError(str(error)) from error
        except BadRequestError as error:  # The server has explained what is wrong.
            raise NotAServerError(f"{self.server}: {error}") from error
        except ClientError as error:
            raise NotAServerError(f"{self.server} isn't the client port of a server: {error}") from error
        self._checked_at = self._now()
        if "leader" in status and status["leader"] is None:
            why = status.get("failure") or "no leader is known: is a majority of the servers running?"
            raise AttemptError(f"{self.server}: {why}")

    def lack_of_space(self, call: Call) -> OutOfSpaceError | None:
        """Return why the server would refuse a change, as far as the last `check` has shown."""
        if self.status.get("read_only") and needs_disk(call.request):
            return OutOfSpaceError(f"{self.server}: not applied: disks are full; make room, and try again")
        if self.status.get("memory_full") and needs_memory(call.request):
            return OutOfSpaceError(f"{self.server}: not applied: memory is nearly full: delete files, or add memory")
        return None

    async def request(self, request: Request, silence_seconds: float, reply_seconds: float) -> Reply:
        """Send one request as `exchange` does, and return its reply or raise its error."""
        call = Call(request)
        await self.exchange((call,), silence_seconds, reply_seconds)
        if call.error is not None:
            raise call.error
        return call.reply

    async def exchange(self, calls: Sequence[Call], silence_seconds: float, reply_seconds: float) -> None:
        """Send requests together, and give each its reply or error. One that has a source must be sent alone.

        The server may be silent for ``silence_seconds``. If it still works then, a reply may take up to
        ``reply_seconds``.
        """
        self.is_reusable = False
        self.stream.flow_seconds = self.reply_seconds = 0.0
        pieces: list[bytes] = []
        sent: list[tuple[Call, int]] = []
        for call in calls:
            try:
                sent.append((call, self._encode(call, len(sent), pieces)))
            except BadRequestError as error:
                call.error = error
                self._identities.forget(len(sent))
        try:
            if len(sent) == 1 and ((only := sent[0][0]).source is not None or (only.is_long and only.is_change)):
                sent[0] = only, await self._send_large(only, sent[0][1], pieces, silence_seconds)
                if only.error is not None:
                    return None
            else:
                await self.stream.send(pieces, silence_seconds, self._has_leader)
        except NoReplyError as error:
            return await self._fail_sending(sent, error)
        is_reusable = True
        for index, (call, replies) in enumerate(sent):
            try:
                for _ in range(replies):
                    reply = await self._receive_reply(call, reply_seconds, silence_seconds)
                    if type(reply) not in ERRORS:
                        call.reply = reply
                    elif call.error is None:
                        call.error = error_reply = exception_for(reply, self.server)
                        if isinstance(error_reply, AttemptError):
                            error_reply.maybe_applied &= call.is_change
                        if not isinstance(error_reply, _KEEPING_CONNECTION):
                            is_reusable = False
                            if index + 1 == len(sent):  # Nobody needs the other replies.
                                return None
            except (AttemptError, ClientError) as error:
                return self._fail([call for call, _ in sent[index:]], _blame(error, sent[: index + 1]))
        self.is_reusable = is_reusable
        return None

    def _encode(self, call: Call, position: int, pieces: list[bytes]) -> int:
        """Add the bytes of a request to ``pieces``, and return how many replies it gets. The last one counts."""
        request = call.request
        if type(request) is not Proposal:
            pieces += encode(request)
            return 1
        if call.needs_identity and request.once is None:
            request.once = self._identities.next(position)
        encoded = encode(request) if call.source is None else [encode_line(request, call.source.size_bytes)]
        replies = 2 + len(request.commands) if request.is_transaction else 1
        if request.author is not None and request.author.name != self._author:
            pieces += self.introduction(request.author.name)
            replies += 1
        pieces += encoded
        return replies

    def introduction(self, author: bytes) -> list[bytes]:
        """Return the request that has later changes recorded under this name, unless they are already. Send it next."""
        if not author or author == self._author:
            return []
        self._author = author
        return encode(Introduce(author))

    def _refuse_incomplete(self, call: Call, reply: Reply) -> None:
        call.error = exception_for(reply, self.server)
        if isinstance(call.error, AttemptError):
            call.error.maybe_applied = False  # The server can't execute an incomplete request.

    async def _send_large(self, call: Call, replies: int, pieces: Sequence[bytes], silence_seconds: float) -> int:
        """Send a change with large content, and return how many of its replies are still to come.

        A server that refuses the change says so at once, and discards what follows. So this looks for replies before
        each piece, and stops with the call's error set if there is a refusal.
        """
        assert type(call.request) is Proposal, "only changes have content"
        stream, source, started_at = self.stream, call.source, self._now()

        async def send(piece: bytes) -> bool:
            nonlocal replies
            if not stream.channel.is_quiet():
                await stream.fill(silence_seconds)
            while (reply := stream.next_item()) is not None:
                replies -= 1
                if type(reply) in ERRORS:
                    self._refuse_incomplete(call, reply)
                    return False
                if not replies:
                    call.error = ProtocolError(f"{self.server}: the server replied before it had the whole request")
                    return False
            await stream.send((piece,), silence_seconds, self._has_leader)
            return True

        for piece in _sliced(pieces):
            if not await send(piece):
                return 0
        if source is not None:
            offset = 0
            while offset < source.size_bytes:
                piece = await source.read(offset)
                if not await send(piece):
                    return 0
                stream.flow_seconds = self._now() - started_at  # A slow file doesn't use up the timeout.
                offset += len(piece)
            await stream.send(encode_end(call.request), silence_seconds, self._has_leader)
        return replies

    async def _fail_sending(self, sent: Sequence[tuple[Call, int]], error: NoReplyError) -> None:
        """Give a single request the server's reason for closing the connection, if there is one."""
        # A server may read nothing while it is busy with other uploads. The next attempt is more patient then.
        broken = (LateReplyError if isinstance(error, LateReplyError) else NoReplyError)(str(error))
        broken.__cause__ = error.__cause__
        if len(sent) > 1:  # Some may have arrived.
            return self._fail([call for call, _ in sent], broken)
        ((call, replies),) = sent
        self.stream.stall_seconds_max = 0.0  # Given more time, the server would refuse the request as incomplete.
        call.error = ProtocolError(f"{self.server}: the server replied before it had the whole request")
        try:
            for _ in range(replies):
                if type(reply := await self.stream.receive(_REFUSAL_SECONDS)) in ERRORS:
                    self._refuse_incomplete(call, reply)
                    break
        except NotAServerError as why:
            call.error = why
        except (NoReplyError, ProtocolError):
            call.error = broken
        return None

    def _fail(self, calls: Sequence[Call], error: Exception) -> None:
        """Give an error to requests that were sent, unless they have one."""
        file_bytes_max = self.status.get("max_file_bytes", math.inf)
        for call in calls:
            if call.error is None:
                call.error = own = error if len(calls) == 1 else copy(error)
                own.__cause__ = error.__cause__
                if isinstance(own, AttemptError) and not isinstance(own, NotAServerError):
                    own.maybe_applied = call.is_change and call.file_bytes <= file_bytes_max

    async def _receive_reply(self, call: Call, reply_seconds: float, silence_seconds: float) -> Reply:
        """Receive one reply, which may be an error."""
        stream = self.stream
        if stream.parser.is_idle:
            asked_at = self._now()
            try:
                await stream.fill(silence_seconds)
            except LateReplyError as error:
                await self._wait_while_working(error, asked_at, reply_seconds, silence_seconds)
            self._last_reply_at = self._now()
            self.reply_seconds += self._last_reply_at - asked_at
        if (item := stream.next_item()) is None:
            item = await stream.receive(silence_seconds)
        if type(item) not in _LISTING_ITEMS:
            return item
        pages: list[Item] = []
        while type(item) in _LISTING_ITEMS and type(item) is not End:
            pages.append(item)
            item = await stream.receive(silence_seconds)
        return pages if type(item) is End else item

    async def _wait_while_working(
        self, late: LateReplyError, asked_at: float, reply_seconds: float, silence_seconds: float
    ) -> None:
        """Wait for a late reply while the server shows on another connection that it works.

        Unless this is a transfer, the request must have arrived: otherwise only this connection may be broken.
        """
        led_at, stream = asked_at, self.stream
        while self._now() < asked_at + reply_seconds and (
            self._now() < asked_at + stream.stall_seconds_max or not stream.channel.unacknowledged_bytes()
        ):
            if await self._has_leader(silence_seconds):
                led_at = self._now()
            elif self._now() >= led_at + _ELECTION_SECONDS:
                raise LateReplyError(f"{self.server}: the server is cut off from the others")
            try:
                return await stream.fill(silence_seconds)
            except LateReplyError as error:
                late = error
        raise late

    async def _has_leader(self, seconds: float) -> bool:
        """Ask on another connection whether the server knows a leader. Raises LateReplyError if it doesn't reply."""
        until = self._now() + seconds
        try:
            channel = await self._driver.connect(self.server, self.endpoint, until)
            try:
                await Connection(self._driver, channel, self.server, self.endpoint).check(until)
            finally:
                channel.close()
        except NoConnectionError as error:
            raise LateReplyError(f"{self.server}: {error}") from error
        except NoReplyError as error:
            raise LateReplyError(str(error)) from error
        except AttemptError:
            return False
        return True


def _sliced(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the bytes of a request in pieces that are neither tiny nor larger than `LONG_BYTES`."""
    for piece in joined(pieces):
        for start in range(0, len(piece), LONG_BYTES):
            yield piece[start : start + LONG_BYTES]


def _blame(error: Exception, answered: Sequence[tuple[Call, int]]) -> Exception:
    """Return the error for the rest of a batch. A server closes the connection after some refusals."""
    if type(error) is NoReplyError and any(isinstance(call.error, _CLOSING) for call, _ in answered[-2:]):
        return BatchCutShortError(f"{error}, after refusing another request")
    return error
