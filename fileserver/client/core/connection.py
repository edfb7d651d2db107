"""One connection to a server: sends requests of the line protocol and receives their replies."""

from __future__ import annotations

import math
from collections.abc import Sequence
from copy import copy
from typing import Final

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
from fileserver.client.core.messages import ERRORS, Reply, encode, exception_for, status_in
from fileserver.client.core.request_ids import RequestIds
from fileserver.client.core.stream import STALL_SECONDS, Stream
from fileserver.client.errors import (
    BadRequestError,
    ClientError,
    GoneError,
    NoSuchFileError,
    ProtocolError,
    VersionError,
)
from fileserver.client.forks import OriginalProcess
from fileserver.config import Address
from fileserver.model.answers import ChangePage, DumpHead, EventPage, FilePage, RulePage, UndoPage, VersionPage
from fileserver.model.commands import DECLARATIONS, MemoryNeed, Proposal, memory_need
from fileserver.model.errors import NotApplied, Reason
from fileserver.model.health.status import ServerStatus
from fileserver.model.queries import GetStatus, ListFiles, Locate, PreviewUndo, Watch
from fileserver.model.s3.puts import small_put_in
from fileserver.protocol.encoder import encode_line, encode_put
from fileserver.protocol.reply_buffer import MalformedReplyError
from fileserver.protocol.reply_parser import End, Item
from fileserver.protocol.requests import Introduce, Request

RECENT_SECONDS = 1.0
"""A server that has replied this recently is taken to be working."""
_JUST_UPLOADED_SECONDS: Final = 0.1
"""An upload that has succeeded this recently shows more than a status would."""
STATUS_SECONDS: Final = 5.0
"""How often a busy connection asks for the status, which names the members."""
_REFUSAL_SECONDS: Final = 0.05
"""How long to wait for the reason if the server closes the connection while a request is being sent."""
_SMALL_BYTES: Final = 4096
_LAST_WAIT_SECONDS: Final = 0.5
"""How long a commit may take even after the deadline, which may have passed while this process was suspended."""
_ELECTION_SECONDS: Final = 3.0
"""A server that knows no leader for longer is cut off from the others."""
_SECONDS_PER_LISTED_FILE: Final = 0.0002
"""About ten times what an idle server needs."""
_SECONDS_PER_EXAMINED_CHANGE: Final = 0.003
"""The same for planning an undo."""
_BYTES_PER_CHANGE_MIN: Final = 100
"""The history charges more than this for any change."""
_LISTING_ITEMS: Final = frozenset((DumpHead, FilePage, EventPage, VersionPage, RulePage, UndoPage, ChangePage, End))
_CLOSING: Final = (BadRequestError, DamagedContentError)
"""The refusals that explain why a server closes the connection in the middle of a batch."""
_KEEPING_CONNECTION: Final = (NoSuchFileError, VersionError, GoneError)
"""After other errors the server may close the connection."""


class Connection:
    """An open connection, which one task uses at a time."""

    def __init__(self, driver: Driver, channel: Channel, server: Address, endpoint: Address) -> None:
        """``endpoint`` is the IP address and port of the server."""
        self.server: Final = server
        self.endpoint: Final = endpoint
        self.stream: Final = Stream(driver, channel, server)
        self.status = ServerStatus()
        """What the server said at the last `check`."""
        self.replacements = 0
        """The session's count of replaced clusters when this server last belonged to the present one."""
        self.token: str | None = None
        """The token that signed in, if the session may switch to another one."""
        self.is_signed_in = False
        self.reply_seconds = 0.0
        """How long the last reply took to begin."""
        self.uploaded_at = -math.inf
        """When the last upload succeeded."""
        self.is_reusable = True
        """False once an exchange has failed or was interrupted, so that nobody else can get its reply."""
        self.now: Final = driver.now
        self._driver: Final = driver
        self.origin: Final = OriginalProcess()
        self._request_ids: Final = RequestIds(driver)
        self._author = b""
        self._last_reply_at = self._checked_at = -math.inf

    @property
    def is_ours(self) -> bool:
        """Whether the connection belongs to this process, and not to its parent."""
        return not self.origin.is_inherited

    def is_usable(self) -> bool:
        """Return whether another request can be sent. It can't if the server has closed the connection meanwhile."""
        return not self.origin.is_inherited and self.stream.parser.is_idle and self.stream.channel.is_quiet()

    def close(self) -> None:
        """Close the connection."""
        self.stream.channel.close()

    def exception_for(self, reply: Reply) -> ClientError | AttemptError:
        """Return the exception for one of the `ERRORS` that has arrived here."""
        return exception_for(reply, self.server, is_signed_in=self.is_signed_in or self._driver.has_certificate)

    def raise_if_error(self, item: Reply) -> None:
        """Raise the exception for an item that is one of the `ERRORS`."""
        if type(item) in ERRORS:
            raise self.exception_for(item)

    def needs_check(self, call: Call) -> bool:
        """Return whether to `check` the server first.

        A short request to a server that has just replied needn't, nor does an upload that directly follows another.
        """
        now = self.now()
        is_transfer = call.is_long or (call.keeps_connection and type(call.request) not in (Locate, Watch))
        was_idle = now >= self._last_reply_at + RECENT_SECONDS
        is_status_old = now >= self._checked_at + STATUS_SECONDS
        follows_upload = call.is_change and now < self.uploaded_at + _JUST_UPLOADED_SECONDS
        return (is_transfer and not follows_upload) or was_idle or is_status_old

    async def check(self, until: float, *, needs_leader: bool = True) -> None:
        """Ask whether the server can execute requests. Raises AttemptError if it can't, or doesn't reply in time.

        A server may accept connections although it is frozen or cut off from the others. Large content would be sent
        to it for nothing; and if the others are down, the outcome of a change would stay unknown.
        """
        seconds = until - self.now()
        try:
            status = self.status = status_in(await self.request(GetStatus(), seconds, seconds))
        except LateReplyError as error:
            raise NoReplyError(str(error)) from error
        except BadRequestError as error:  # The server has explained what is wrong.
            raise NotAServerError(f"{self.server}: {error}") from error
        except ClientError as error:
            raise NotAServerError(f"{self.server} isn't the client port of a server: {error}") from error
        if lacks_leader(status):
            why = "no leader is known: is a majority of the servers running?"
        elif cluster_in(status) is None:  # Without the id, the client couldn't follow a redirect later.
            why = "the server is still catching up with its cluster"
        else:
            self._checked_at = self.now()
            return
        if needs_leader:
            raise AttemptError(f"{self.server}: {status.failure or why}")

    def lack_of_space(self, call: Call) -> OutOfSpaceError | None:
        """Return why the server would refuse a change, as far as the last `check` has shown."""
        if self.status.read_only and any(DECLARATIONS[type(each)].needs_disk for each in call.changes):
            reason = Reason.DISK_FULL
            why = "disks are full; make room, and try again"
        elif self.status.memory_full and memory_need(call.changes) is MemoryNeed.GROWTH:
            reason = Reason.MEMORY_FULL
            why = "memory is nearly full: delete files, or add memory"
        else:
            return None
        failure = OutOfSpaceError(f"{self.server}: not applied: {why}")
        failure.error = NotApplied(reason)  # Callers tell a full cluster from an outage by this.
        return failure

    async def request(self, request: Request, silence_seconds: float, reply_seconds: float) -> Reply:
        """Send one request as `exchange` does, and return its reply or raise its error."""
        call = Call(request)
        await self.exchange((call,), silence_seconds, reply_seconds)
        if call.error is not None:
            raise call.error
        return call.reply

    async def exchange(
        self, calls: Sequence[Call], silence_seconds: float, reply_seconds: float, deadline: float = math.inf
    ) -> None:
        """Send requests together, and give each its reply or error.

        The server may be silent for ``silence_seconds``. If it still works then, a reply may take up to
        ``reply_seconds``. Each reply restarts these times, since a large transaction may still be on its way. A small
        one arrives whole, so its ``QUEUED`` replies show no progress, and don't postpone the ``deadline``.
        """
        self.is_reusable = False
        self.stream.flow_seconds = self.reply_seconds = 0.0
        self.stream.content_bytes = 0
        pieces: list[bytes] = []
        sent: list[tuple[Call, int]] = []  # Each call, with the number of replies that it gets.
        for call in calls:
            self.stream.content_bytes += call.content_bytes
            try:
                sent.append((call, self.encode(call, len(sent), pieces)))
            except BadRequestError as error:
                call.error = error
                self._request_ids.forget(len(sent))
        try:
            await self.stream.send(pieces, silence_seconds, self.has_leader)
        except NoReplyError as error:
            if len(sent) > 1:  # Some may have arrived.
                return self._fail([call for call, _ in sent], error)
            call, replies = sent[0]
            call.error = await self.why_not_sent(error, replies)
            return None
        is_reusable = True
        for index, (call, replies) in enumerate(sent):
            is_small_transaction = replies > 1 and len(sent) == 1 and sum(map(len, pieces)) <= _SMALL_BYTES
            try:
                for _ in range(replies):
                    if is_small_transaction:
                        left_seconds = max(deadline - self.now(), _LAST_WAIT_SECONDS)
                        reply_seconds = min(reply_seconds, left_seconds)
                        silence_seconds = min(silence_seconds, left_seconds)
                    reply = await self.receive_reply(reply_seconds, silence_seconds)
                    if type(reply) not in ERRORS:
                        call.reply = reply
                    elif call.error is None:
                        call.error = error_reply = self.exception_for(reply)
                        if isinstance(error_reply, AttemptError) and not call.is_change:
                            error_reply.maybe_applied = False
                        if not isinstance(error_reply, _KEEPING_CONNECTION):
                            is_reusable = False
                            if index + 1 == len(sent):  # Nobody needs the other replies.
                                return None
            except (AttemptError, ClientError) as error:
                if _skip_after_sign_in_refusal([call for call, _ in sent], index):
                    return None
                return self._fail([call for call, _ in sent[index:]], _blame(error, sent[: index + 1]))
        self.is_reusable = is_reusable
        return None

    def encode(self, call: Call, position: int, pieces: list[bytes], streamed_bytes: int | None = None) -> int:
        """Add the bytes of a request to ``pieces``, and return how many replies it gets. The last one counts.

        With ``streamed_bytes``, stop in front of content of this size.
        """
        request = call.request
        if type(request) is not Proposal:
            pieces += encode(request)
            return 1
        if call.needs_identity and request.once is None:
            request.once = self._request_ids.next(position)
        replies = 2 + len(request.commands) if request.is_transaction else 1
        encoded: list[bytes] | None = None
        if streamed_bytes is not None:
            encoded = [encode_line(request, streamed_bytes)]
        elif request.is_transaction and (write := small_put_in(request)):
            encoded = encode_put(write, request.once)
            if encoded:  # One request stands for the whole transaction.
                replies = 1
        if not encoded:
            encoded = encode(request)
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

    async def receive_early(self, seconds: float, *, is_last: bool) -> None:
        """Receive a reply to a request that hasn't been sent completely. Raise it if it is an error or the last one."""
        try:
            self.raise_if_error(await self.stream.receive(seconds))
        except AttemptError as failure:
            failure.maybe_applied = False  # The server can't execute an incomplete request.
            raise
        if is_last:
            raise ProtocolError(f"{self.server}: the server replied before it had the whole request")

    async def why_not_sent(self, broken: NoReplyError, replies: int) -> Exception:
        """Return the server's reason for not reading a whole request, if it is among the replies; else ``broken``."""
        self.stream.stall_seconds_max = 0.0  # Given more time, the server would refuse the request as incomplete.
        try:
            for left in range(replies, 0, -1):
                await self.receive_early(_REFUSAL_SECONDS, is_last=left == 1)
        except (AttemptError, ClientError) as reason:
            is_silence = type(reason) in (NoReplyError, LateReplyError)
            if not is_silence and not isinstance(reason.__cause__, MalformedReplyError):
                return reason
        return broken

    def _fail(self, calls: Sequence[Call], error: Exception) -> None:
        """Fail the requests that were sent and have no error yet.

        The server may have applied any change among them, unless its content exceeds the server's size limit.
        """
        file_bytes_max = self.status.max_file_bytes or math.inf
        for call in calls:
            if call.error is None:
                own = error if len(calls) == 1 else copy(error)
                call.error = own
                own.__cause__ = error.__cause__
                if isinstance(own, AttemptError) and not isinstance(own, NotAServerError):
                    own.maybe_applied = call.is_change and call.file_bytes <= file_bytes_max

    async def receive_reply(self, reply_seconds: float, silence_seconds: float) -> Reply:
        """Receive one reply, which may be an error. The times are those of `exchange`."""
        stream = self.stream
        if stream.parser.is_idle:
            asked_at = self.now()
            try:
                await stream.fill(silence_seconds)
            except LateReplyError as error:
                await self._wait_while_working(error, reply_seconds, silence_seconds)
            self._last_reply_at = self.now()
            self.reply_seconds += self._last_reply_at - asked_at
        if (item := stream.next_item()) is None:
            item = await self._receive_rest(silence_seconds)
        if type(item) not in _LISTING_ITEMS:
            return item
        pages: list[Item] = []
        while type(item) in _LISTING_ITEMS and type(item) is not End:
            pages.append(item)
            item = await self._receive_rest(silence_seconds)
        return pages if type(item) is End else item

    async def _receive_rest(self, silence_seconds: float) -> Item:
        """Receive more of a reply that has begun. A request can't tell in advance that its reply is large."""
        usual_seconds = self.stream.stall_seconds_max
        self.stream.stall_seconds_max = max(usual_seconds, STALL_SECONDS)
        try:
            return await self.stream.receive(silence_seconds)
        finally:
            self.stream.stall_seconds_max = usual_seconds

    def listing_seconds(self, request: Request) -> float:
        """Return how long the server may work on a whole listing, even if the timeout is shorter.

        The reply begins with its size, so the server can send nothing until the listing is complete.
        """
        if type(request) is PreviewUndo:
            return _recorded_changes_max(self.status) * _SECONDS_PER_EXAMINED_CHANGE
        if type(request) is not ListFiles or request.limit is not None:
            return 0.0
        entries = self.status.files
        if request.at is not None:
            entries += self.status.space.kept_versions
        return entries * _SECONDS_PER_LISTED_FILE

    async def wait_for_listing(self, request: Request, silence_seconds: float) -> None:
        """Wait until the reply to a whole listing begins, as long as the server works."""
        reply_seconds = self.listing_seconds(request)
        if reply_seconds > silence_seconds:
            await self.wait_for_reply(reply_seconds, silence_seconds)

    async def wait_for_reply(self, reply_seconds: float, silence_seconds: float) -> None:
        """Wait for more bytes. The times are those of `exchange`."""
        try:
            await self.stream.fill(silence_seconds)
        except LateReplyError as error:
            await self._wait_while_working(error, reply_seconds, silence_seconds)

    async def _wait_while_working(self, late: LateReplyError, reply_seconds: float, silence_seconds: float) -> None:
        """Wait for a late reply while the server shows on another connection that it works.

        Unless this is a transfer, the request must have arrived: otherwise only this connection may be broken.
        """
        stream = self.stream
        reply_seconds = max(reply_seconds, stream.replication_seconds)
        led_at = progress_at = stream.progress_at  # The request may have taken long to leave the kernel's buffer.
        while True:
            waited_seconds = self.now() - progress_at
            unacknowledged_bytes = stream.channel.unacknowledged_bytes()
            is_stuck = unacknowledged_bytes > 0 and waited_seconds >= stream.backpressure_seconds
            if is_stuck or self.now() >= progress_at + reply_seconds:
                if not await stream.is_queued(self.has_leader, waited_seconds):
                    raise late
                led_at = self.now()  # Without a leader, the server would give up its backlog.
            elif await stream.run_probe(self.has_leader, silence_seconds, waited_seconds):
                led_at = self.now()
            elif self.now() >= led_at + _ELECTION_SECONDS:
                raise LateReplyError(f"{self.server}: the server is cut off from the others")
            try:
                return await stream.fill(silence_seconds)
            except LateReplyError as error:
                late = error
            if stream.channel.unacknowledged_bytes() < unacknowledged_bytes:
                progress_at = stream.progress_at

    async def has_leader(self, seconds: float) -> bool:
        """Ask on another connection whether the server knows a leader. Raises LateReplyError if it doesn't reply."""
        until = self.now() + seconds
        try:
            channel = await self._driver.connect(self.server, self.endpoint, until)
            other = Connection(self._driver, channel, self.server, self.endpoint)
            try:
                await other.check(until)
            finally:
                other.close()
                self.stream.note_backlog(other.status.content.replicating_bytes)
        except NoConnectionError as error:
            raise LateReplyError(f"{self.server}: {error}") from error
        except NoReplyError as error:
            raise LateReplyError(str(error)) from error
        except AttemptError:
            return False
        return True


def _recorded_changes_max(status: ServerStatus) -> int:
    """Return an upper bound for the number of changes that the history and the retention rules know."""
    in_history = min(status.version, status.space.history_bytes // _BYTES_PER_CHANGE_MIN)
    return in_history + status.files + status.space.kept_versions


def lacks_leader(status: ServerStatus) -> bool:
    """Return whether a member of a cluster knows no leader. A server that runs alone needs none."""
    return "leader" in status.json and status.json["leader"] is None


def cluster_in(status: ServerStatus) -> str | None:
    """Return the id of a server's cluster; None if the server doesn't know it yet, and empty if it runs alone."""
    return status.cluster_id if "cluster_id" in status.json else ""


def _skip_after_sign_in_refusal(calls: Sequence[Call], broken_at: int) -> bool:
    """Return whether the server closed the connection for lack of a sign-in. If so, fail the rest as not applied."""
    if not any(isinstance(call.error, ClientError) and call.error.reason is Reason.SIGN_IN_FIRST for call in calls):
        return False
    for call in calls[broken_at:]:
        if call.error is None:
            call.error = BatchCutShortError("the server closed the connection after refusing another request")
    return True


def _blame(error: Exception, answered: Sequence[tuple[Call, int]]) -> Exception:
    """Return the error for the rest of a batch. A server closes the connection after some refusals."""
    if type(error) is NoReplyError and any(isinstance(call.error, _CLOSING) for call, _ in answered[-2:]):
        return BatchCutShortError(f"{error}, after refusing another request")
    return error
