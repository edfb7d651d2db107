"""The conversation with one client, without I/O: what the line protocol and memcached have in common.

Bytes arrive through :meth:`Conversation.receive`. The requests in them are executed *one group at a time*: several
changes in a row, several reads in a row, or a single request of another kind. The next group begins when the last one
has been answered. So replies come in order, and a pipelined ``read x`` after ``write x`` sees what was written.

A conversation works in turns (:mod:`fileserver.server.service.scheduler`). It takes one when bytes arrive, and
schedules one whenever it can continue for another reason.

Memory stays bounded: nothing is executed while the client has more than `OUTPUT_BYTES_MAX` of replies to read, and
nothing more should be received while :attr:`Conversation.is_input_full`. Large content goes into a staging
(:mod:`fileserver.server.service.staging`) as it arrives, once all earlier requests have been answered.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable, Collection, Generator, Sequence
from itertools import islice
from typing import Any, Final, Generic, Protocol, TypeAlias, TypeVar

from fileserver.model.blobs import Extent
from fileserver.model.commands import Proposal, Result
from fileserver.model.contents import Piece
from fileserver.model.errors import Denied, Error, Failure, NotApplied, OutcomeUnknown, Reason, invalid
from fileserver.model.users import Author
from fileserver.server.frontends.backlog import LOADED_AT_ONCE_BYTES, Backlog
from fileserver.server.service.scheduler import LIGHT_COST_MAX, QUERY_COST, SENT_BYTES_PER_COST, Account
from fileserver.server.service.service import Service
from fileserver.server.service.staging import Staging
from fileserver.server.service.staging_memory import MEMORY_FULL

OUTPUT_BYTES_MAX: Final = 1024 * 1024
INPUT_BYTES_MAX: Final = 128 * 1024
PARSED_AT_ONCE: Final = 512
SEND_BYTES: Final = 256 * 1024
"""Roughly how much to offer a socket at once."""
_SEND_BUFFERS: Final = 512  # Linux takes at most 1024.

SIGN_IN_FIRST: Final = Denied(Reason.SIGN_IN_FIRST)
_UNREADABLE: Final = NotApplied(Reason.CONTENT_DAMAGED)
_EARLIER_TIMEOUT: Final = NotApplied(Reason.EARLIER_TIMEOUT)

Buffer: TypeAlias = bytes | memoryview
Reply: TypeAlias = bytes | Sequence[Piece]
"""A long reply comes in pieces, so that large content is never copied."""
LongReply: TypeAlias = Generator[Reply | None, None, None]
"""Produces a reply no faster than the client reads it. It yields None if it has to wait for ``resume``."""
Sink: TypeAlias = Callable[[bytes], None]
"""Takes content as it arrives."""
RequestT = TypeVar("RequestT")

_log: Final = logging.getLogger(__name__)


def discard(_data: bytes) -> None:
    """Ignore content that its request won't use."""


class Parser(Protocol):
    """What a conversation needs from its parser; see :class:`~fileserver.protocol.parser.RequestParser`."""

    @property
    def unparsed_bytes(self) -> int:
        """The size of what has been fed and not yet parsed."""

    @property
    def in_request(self) -> bool:
        """Whether a request has begun to arrive and is not complete."""

    @property
    def why_incomplete(self) -> str:
        """What is wrong with that request if nothing follows."""

    @property
    def large_content_bytes(self) -> int | None:
        """How much it holds of large content; None if none is arriving, or if it is diverted."""

    def announced(self) -> tuple[Any, int] | None:
        """Return the request that this content belongs to, and the content's size; None if it can't be diverted."""

    def divert(self, sink: Sink) -> None:
        """Pass that content on instead of collecting it."""

    def feed(self, data: bytes) -> None:
        """Take more bytes."""

    def next_requests(self, count_max: int) -> list[Any]:
        """Return the next complete requests."""

    def close(self) -> None:
        """Ignore what follows."""


class Conversation(Generic[RequestT]):
    """One client's conversation. It is a `Caller` of the service; each protocol has a subclass."""

    __slots__ = (
        "_awaits_room",
        "_backlog",
        "_collected_bytes",
        "_follows_timeout",
        "_in_flight",
        "_last_reply",
        "_long_reply",
        "_notify",
        "_parser",
        "_queries",
        "_requests",
        "_scheduler",
        "_service",
        "account",
        "address",
        "author",
        "closing",
        "ended",
        "has_input",
        "lost",
        "output",
        "staging",
        "stops_server",
        "unsent_bytes",
    )

    def __init__(self, service: Service, parser: Parser, notify: Callable[[], None], address: str) -> None:
        """``notify`` tells the owner that there is output, or that the conversation waits for something else now."""
        self._service: Final = service
        self._scheduler: Final = service.scheduler
        self._parser: Final = parser
        self._notify: Final = notify
        self._requests: list[RequestT] = []  # Parsed, but not begun.
        self._in_flight = 0  # How many requests wait for the service.
        self._queries: Final[deque[RequestT]] = deque()  # The unanswered rest of a group of queries.
        self._long_reply: LongReply | None = None
        self._last_reply: bytes | None = None  # Follows when everything else is answered.
        self._follows_timeout = False  # The requests received so far are refused, since one before them timed out.
        self._awaits_room = False
        self._backlog: Backlog | None = None  # Output that follows `output`.
        self._collected_bytes = 0  # Of large content that can't be streamed.
        self.staging: Staging | None = None
        """Has the large content of the current request or transaction."""
        self.account: Final = Account()
        self.address: Final = address
        self.author: Author | None = None
        self.has_input = False
        """Whether something has been received that the parser hasn't looked at."""
        self.output: Final[deque[Buffer]] = deque()
        self.unsent_bytes = 0
        """The size of the output, and of what follows it and may still have to be loaded."""
        self.ended = False
        """Whether the client sends nothing more."""
        self.closing = False
        """Whether the last reply has been given."""
        self.stops_server = False
        """Whether the server is to stop after the last reply."""
        self.lost = False
        """Whether the client has disconnected."""

    # What each protocol defines

    def _begin_group(self, budget: int) -> None:
        """Remove the next request from `_requests` and begin it, together with those that fit into its group."""
        raise NotImplementedError

    def _sink_for(self, request: RequestT, size: int) -> Sink | None:
        """Return where the large content of the next request goes, perhaps by `_open_staging`. None collects it."""
        raise NotImplementedError

    def applied(self, proposals: Sequence[Proposal], results: Sequence[Result]) -> None:
        """Reply to a group of changes, with `_complete`."""
        raise NotImplementedError

    def _answer(self, query: RequestT) -> Reply | None:
        """Return the reply to a query, and perhaps set `_long_reply`. None means that the service will call again."""
        raise NotImplementedError

    def _encode_error(self, error: Error) -> bytes:
        raise NotImplementedError

    # Turns

    def receive(self, data: bytes) -> None:
        """Take bytes from the client, or ``b""`` if it sends nothing more. Call this within a pass of the service."""
        if self.closing or self._last_reply is not None:
            self.ended = self.ended or not data
            return
        if self._follows_timeout and not (self.has_input or self._requests):
            self._follows_timeout = False
        if data:
            self._parser.feed(data)
        else:
            self.ended = True
        self.has_input = True
        self._take_turn()

    def _take_turn(self) -> None:
        """Work until it is necessary to wait, or the budget is used up."""
        scheduler, account = self._scheduler, self.account
        budget = scheduler.budget(account)
        try:
            while not self._in_flight:
                if self.unsent_bytes > OUTPUT_BYTES_MAX:
                    self._awaits_room = True
                    break
                if account.cost >= budget:
                    scheduler.end_turn(account)
                    self.resume()
                    return
                if self._long_reply is not None:
                    if not self._continue_reply(self._long_reply):
                        break
                elif self._queries:
                    self._answer_queries()
                elif self._requests or (self.has_input and self._parse()):
                    self._begin_group(budget - account.cost)
                else:
                    if self._last_reply is not None:
                        self._close_after(self._last_reply)
                    break
        except Exception as error:  # noqa: BLE001 - the other clients must not suffer from a bug
            self.crashed(error)
        scheduler.end_turn(account)

    def resume(self) -> None:
        """Schedule a turn."""
        if not self.closing:
            self._scheduler.schedule(self.account, self._take_scheduled_turn)

    def _take_scheduled_turn(self) -> None:
        if not self.closing:
            self._take_turn()
            self._notify()  # There may be room for more input.

    # Requests

    def _parse(self) -> bool:
        """Parse what has arrived; return whether it contains a complete request."""
        parser = self._parser
        self._requests = requests = parser.next_requests(PARSED_AT_ONCE)
        if requests:
            # What follows is looked at after these, since one of them may sign the client in.
            self.has_input = self.ended or parser.in_request
            if self._collected_bytes:
                self._note_collected(0)
            return True
        self.has_input = False
        if self.ended:
            why = f"the last request is incomplete: {parser.why_incomplete}"
            self._last_reply = self._encode_error(invalid(why)) if parser.in_request else b""
        elif (received_bytes := parser.large_content_bytes) is not None:
            self._receive_large_content(received_bytes)
        return False

    def _receive_large_content(self, received_bytes: int) -> None:
        if self._service.access.must_sign_in(self):
            self.end_with(SIGN_IN_FIRST)
        elif (announced := self._parser.announced()) and (sink := self._sink_for(*announced)):
            self._parser.divert(sink)
        elif self._service.staging_memory.has_room(self._collected_bytes):
            self._note_collected(received_bytes)
        else:
            self.end_with(MEMORY_FULL)

    def _note_collected(self, size_bytes: int) -> None:
        self._service.staging_memory.take(size_bytes - self._collected_bytes)
        self._collected_bytes = size_bytes

    def _open_staging(self, proposal: Proposal, *, is_kept: bool = False) -> Staging:
        """Begin the staging for a proposal. It is admitted now, so that overload can't refuse it after gigabytes."""
        service = self._service
        self.staging = staging = service.stagings.open(self, is_transaction=proposal.is_transaction, is_kept=is_kept)
        if error := self._refusal(proposal):
            staging.give_up(error)
        return staging

    def _propose_staging(self, staging: Staging, proposal: Proposal) -> None:
        """Execute the proposal that the staging was opened for, as a group of its own."""
        self.staging, self._in_flight = staging if staging.is_kept else None, 1
        staging.propose(proposal)

    def _close_staging(self) -> None:
        staging, self.staging = self.staging, None
        if staging is not None:
            staging.close()

    def note_back_pressure(self) -> None:
        """Let the owner look at `is_input_full`."""
        self._notify()

    def _refusal(self, proposal: Proposal | None, *, is_counted: bool = True) -> Error | None:
        """Return why a proposal, or with None a query, isn't executed, if so. Otherwise count it against the limit.

        This is only necessary if ``_follows_timeout`` or the service's ``is_restricted`` is set.
        """
        if self._follows_timeout:
            return _EARLIER_TIMEOUT
        refusal = None if proposal is None else self._service.refusal(proposal)
        return refusal or (self._service.count_request(self) if is_counted else None)

    def _refuse(self, error: Error) -> bytes:
        """Count a refusal for monitoring, and return the reply."""
        self._service.failures[type(error)] += 1
        return self._encode_error(error)

    def _reply_at_once(self, reply: Reply) -> None:
        """Reply to a request that needs no service."""
        self.account.cost += QUERY_COST
        self._send(reply)

    # Outcomes

    def _complete(self, reply: Reply) -> None:
        """Send the replies to the group in flight, and go on to the next one."""
        self._in_flight = 0
        self._send(reply)
        if self.has_input or self._requests or self._long_reply or self._last_reply is not None:
            self.resume()

    def synchronized(self) -> None:
        """Answer the queries in flight."""
        self._in_flight = 0
        self._answer_queries()
        if self.account.cost > LIGHT_COST_MAX:
            self._scheduler.end_turn(self.account)  # Otherwise its next request would pay, however late it comes.
        if self.has_input or self._requests or self._queries or self._long_reply or self._last_reply is not None:
            self.resume()

    def _answer_queries(self) -> None:
        queries = self._queries
        while queries and self._long_reply is None and self.unsent_bytes <= OUTPUT_BYTES_MAX:
            query = queries.popleft()
            reply = self._answer(query)
            if reply is None:
                queries.appendleft(query)
                self._in_flight = len(queries)
                return
            self._send(reply, is_whole=True)

    def _continue_reply(self, long_reply: LongReply) -> bool:
        """Send the next chunk of a long reply; return False if that has to wait."""
        try:
            chunk = next(long_reply)
        except StopIteration:
            self._long_reply = None
            return True
        if chunk is not None:
            self._send(chunk)
        return chunk is not None

    def failed(self, error: Error) -> None:
        """Reply to all requests in flight with an error."""
        self._fail(error, self._in_flight)

    def _fail(self, error: Error, replies: int) -> None:
        self._queries.clear()
        self._note_failure(error, self._in_flight)
        self._complete(self._encode_error(error) * replies)

    def _note_failure(self, error: Error, requests: int) -> None:
        """Count requests that got no result. After a timeout, refuse those that have been waiting behind them."""
        self._service.failures[type(error)] += requests
        if isinstance(error, Failure) and error.waited_seconds:
            self._requests[:0] = self._queries
            self._queries.clear()
            self._follows_timeout = bool(self.has_input or self._requests)

    def crashed(self, error: Exception) -> None:
        """Log a bug, and close this connection. Nobody knows which of its requests have had an effect."""
        _log.error("a request has failed because of a bug", exc_info=error, extra={"address": self.address})
        self._close_after(self._encode_error(OutcomeUnknown(Reason.BUG)))

    # The end

    def end_with(self, error: Error) -> None:
        """End the conversation with an error, after the replies to the requests in flight. Drop all other requests."""
        if not self.closing:
            self._drop_input()
            self._last_reply = self._encode_error(error)
            self.resume()

    def end_stalled(self, seconds: float) -> None:
        """End the conversation because the client has sent nothing for so long in the middle of a request."""
        why = self._parser.why_incomplete
        self.end_with(invalid(f"the request is incomplete, and nothing came for {seconds:g} s: {why}"))

    def end_slow_watch(self) -> bool:
        """End the conversation with a client that watches and doesn't read. Return False if it isn't watching."""
        return False

    def lose(self) -> None:
        """Drop everything: the client has disconnected."""
        self._drop_backlog()
        self.output.clear()
        self.unsent_bytes = 0
        self.lost = True
        self._close_after(b"")

    def _close_after(self, reply: bytes) -> None:
        """Give the last reply now."""
        self._send(reply)
        self.closing = True
        self._drop_input()
        self._queries.clear()
        long_reply, self._long_reply, self._last_reply = self._long_reply, None, None
        if long_reply is not None:
            long_reply.close()
        self._notify()

    def _drop_input(self) -> None:
        self._parser.close()
        self._requests = []
        self.has_input = False
        self._note_collected(0)
        self._close_staging()

    # Output

    def _send(self, reply: Reply, *, is_whole: bool = False) -> None:
        if not reply or self.lost or self.closing:
            return
        output = self.output
        if not output:
            self._notify()
        if isinstance(reply, bytes) and self._backlog is None:
            output.append(reply)
            size = len(reply)
            self.unsent_bytes += size
        else:
            size = self._send_pieces((reply,) if isinstance(reply, bytes) else reply, is_whole=is_whole)
        self.account.cost += size // SENT_BYTES_PER_COST

    def _send_pieces(self, pieces: Sequence[Piece], *, is_whole: bool) -> int:
        size = sum(map(len, pieces))
        self.unsent_bytes += size
        if self._backlog is None and Extent not in map(type, pieces):
            self.output.extend(pieces)  # type: ignore[arg-type]  # all are bytes
        else:
            self._backlog = self._backlog or Backlog(self._service.load, self._refill, self._end_unreadable)
            self._backlog.add(pieces, is_whole_reply=is_whole)
            self._refill()
        return size

    def next_output(self) -> Collection[Buffer]:
        """Return the buffers to send next: about `SEND_BYTES`, and at least one if there is any."""
        if self.unsent_bytes <= SEND_BYTES and len(self.output) <= _SEND_BUFFERS:
            return self.output
        buffers: list[Buffer] = []
        size = 0
        for buffer in islice(self.output, _SEND_BUFFERS):
            buffers.append(buffer)
            size += len(buffer)
            if size >= SEND_BYTES:
                break
        return buffers

    def sent(self, size: int) -> None:
        """Remove ``size`` bytes from the start of the output."""
        self.unsent_bytes -= size
        if self._awaits_room and self.unsent_bytes <= OUTPUT_BYTES_MAX:
            self._awaits_room = False
            self.resume()
        output = self.output
        if not self.unsent_bytes:
            output.clear()
            return
        while size > 0:
            buffer = output.popleft()
            if len(buffer) > size:
                output.appendleft(memoryview(buffer)[size:])
            size -= len(buffer)
        if self._backlog is not None:
            self._refill()

    def _refill(self) -> None:
        """Move output from the backlog, if the client is about to need it."""
        backlog = self._backlog
        assert backlog is not None, "the callers have checked this"
        pieces = backlog.take(LOADED_AT_ONCE_BYTES - (self.unsent_bytes - backlog.size_bytes))
        if pieces and not self.output:
            self._notify()
        self.output.extend(pieces)
        if not backlog.size_bytes:
            self._backlog = None

    def _end_unreadable(self, is_between_replies: bool) -> None:
        """End the conversation because content is unreadable. In the middle of a reply, nothing can explain that."""
        self._drop_backlog()
        self._service.failures[NotApplied] += 1
        self.closing = False  # A last reply has been dropped with the backlog.
        self._close_after(self._encode_error(_UNREADABLE) if is_between_replies else b"")

    def _drop_backlog(self) -> None:
        if self._backlog is not None:
            self.unsent_bytes -= self._backlog.size_bytes
            self._backlog.clear()
            self._backlog = None

    # What the owner needs to know

    @property
    def is_input_full(self) -> bool:
        """Whether nothing more should be received for now."""
        if self.staging is not None and self.staging.is_full:
            return True
        return self.has_input and self._parser.unparsed_bytes >= INPUT_BYTES_MAX

    @property
    def _is_busy(self) -> bool:
        return bool(self.has_input or self._requests or self._in_flight or self._queries or self._long_reply)

    @property
    def awaits_input(self) -> bool:
        """Whether the client has sent half a request, and nothing but the client holds it up."""
        return self._parser.in_request and not (self._is_busy or self.is_input_full)

    @property
    def is_idle(self) -> bool:
        """Whether neither side owes the other anything."""
        return not (self._is_busy or self._parser.in_request or self.unsent_bytes)

    @property
    def unread_list_bytes(self) -> int:
        """How much memory a list takes that the client has not read yet."""
        return 0
