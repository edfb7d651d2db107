"""The conversation with one client, without I/O: what all protocols of the client ports have in common.

Bytes arrive through :meth:`Conversation.receive`. :meth:`Conversation.proceed` parses them and has the requests carried
out *one group at a time*: several small changes in a row, several reads in a row, or a single request of another kind.
The next group begins when the last one has been answered. So replies come in order, and a pipelined ``read x`` after
``write x`` sees what was written.

:attr:`Conversation.can_proceed` tells when there is more to do. Whoever owns the connection checks it after receiving,
after an answer, and after sending, and calls `proceed` when the other clients have had their turn.

Memory stays bounded: `proceed` does nothing while the client has more than `OUTPUT_BYTES_MAX` of replies to read, and
nothing more should be received while :attr:`Conversation.is_input_full`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Sequence
from itertools import islice
from typing import Any, Final, Generic, NamedTuple, Protocol, TypeAlias, TypeVar

from fileserver.connections.access import is_stranger
from fileserver.connections.backend import Failure, FailureKind
from fileserver.connections.requests.open_batches import OpenBatches
from fileserver.connections.requests.reading import StoreReader
from fileserver.protocol.replies import SIGN_IN_FIRST, bad_request_reply
from fileserver.protocol.requests import AUTH, MAX_FILE_BYTES_DEFAULT, STATUS, THAT_CHANGE_NOTHING, Request
from fileserver.store.commands import BY, Field, Result
from fileserver.store.users import BY_CERTIFICATE, NOT_SIGNED_IN

OUTPUT_BYTES_MAX: Final = 1024 * 1024
INPUT_BYTES_MAX: Final = 128 * 1024
GROUP_REQUESTS_MAX: Final = 512
SEND_BYTES: Final = 256 * 1024
"""How much to offer a socket at once, roughly. A reply that is sent in parts goes on when less than this is left."""
_SEND_PIECES: Final = 512  # Linux takes at most 1024.

_BEHIND_TIMEOUT: Final = Failure(
    FailureKind.NOT_APPLIED, "an earlier request on this connection was not answered in time"
)

Buffer: TypeAlias = bytes | memoryview
RequestT_co = TypeVar("RequestT_co", covariant=True)
"""What a protocol's parser makes of a request."""


class Answer(NamedTuple):
    """Stands in place of a request whose reply is known already, or of one that will never come."""

    reply: bytes
    is_last: bool = True
    """Whether the conversation ends with it."""


class Parser(Protocol[RequestT_co]):
    """What a conversation needs of its parser; see :class:`~fileserver.protocol.parser.RequestParser`."""

    @property
    def unparsed_bytes(self) -> int:
        """Size of what has been fed and not yet parsed."""

    @property
    def in_request(self) -> bool:
        """True when a request has begun to arrive and is not complete."""

    @property
    def why_incomplete(self) -> str:
        """What is wrong with that request if nothing follows."""

    @property
    def large_content_bytes(self) -> int | None:
        """How much has arrived of a large content."""

    def feed(self, data: bytes) -> None:
        """Take more bytes."""

    def next_requests(self, count_max: int) -> Sequence[RequestT_co]:
        """Return the next requests."""

    def close(self) -> None:
        """Ignore what follows."""


class Conversation(Generic[RequestT_co]):
    """One client's conversation; see the module's docstring. Each protocol has a subclass."""

    __slots__ = (
        "_batches",
        "_go_on",
        "_parser",
        "_reader",
        "_reads",
        "_refuses_input",
        "_requests",
        "_under_way",
        "_updated",
        "_upload_is_paused",
        "client",
        "closing",
        "credential",
        "ended",
        "fair_seconds",
        "has_input",
        "is_relayed",
        "lost",
        "output",
        "stops_server",
        "unsent_bytes",
        "user",
    )

    def __init__(
        self,
        batches: OpenBatches,
        reader: StoreReader,
        updated: deque[Any],
        max_file_bytes: int = MAX_FILE_BYTES_DEFAULT,
    ) -> None:
        """Start a conversation.

        It appends itself to ``updated`` when it has something to send, or can go on for another reason.
        """
        self._batches = batches
        self._reader = reader
        self._updated = updated
        self._parser = self._new_parser(max_file_bytes)
        self._requests: list[RequestT_co | Answer] = []  # Parsed, but not begun.
        self._under_way = 0  # How many requests the next outcome is for.
        self._reads: deque[Any] = deque()  # The rest of a group of reads for which the store is recent enough.
        self._refuses_input = False  # The requests received so far are refused, since one before them timed out.
        self._upload_is_paused = False
        self._go_on: Callable[[], None] | None = None  # Continues a reply that is sent in parts.
        self.client = b""
        """The name under which its changes are recorded if nobody has signed in."""
        self.user = b""
        """Who has signed in; empty if nobody has."""
        self.credential = BY_CERTIFICATE
        """What proves that this is the user."""
        self.is_relayed = False
        """True if the client is the web process, which relays HTTP requests."""
        self.fair_seconds = 0.0
        """How long its latest work should take, to leave time to others; 0 if it was little."""
        self.has_input = False
        """True when something has been received that has not been parsed."""
        self.output: Final[deque[Buffer]] = deque()
        """What to send, in order."""
        self.unsent_bytes = 0
        """Size of the output."""
        self.ended = False
        """True when the client sends nothing more."""
        self.closing = False
        """True when the last reply has been given."""
        self.stops_server = False
        """True when the server is to stop after the last reply."""
        self.lost = False
        """True when the client is no longer connected."""

    def _new_parser(self, max_file_bytes: int) -> Parser[RequestT_co]:
        raise NotImplementedError

    @property
    def address(self) -> str:
        """The IP address of the client; empty if it has none."""
        return ""

    @property
    def author(self) -> tuple[Field, ...]:
        """The command that says who makes its changes; none if that isn't known."""
        if self.user:
            return BY, self.user, self.credential, 0, b""
        return (BY, self.client, NOT_SIGNED_IN, 0, b"") if self.client else ()

    # Requests

    def receive(self, data: bytes) -> None:
        """Take bytes from the client; ``b""`` if it sends nothing more."""
        if self.closing:
            return
        if self._refuses_input and not (self.has_input or self._requests):
            self._refuses_input = False
        if data:
            self._parser.feed(data)
        else:
            self.ended = True
        self.has_input = True

    @property
    def can_proceed(self) -> bool:
        """Whether `proceed` has something to do."""
        if not (self.has_input or self._requests or self._reads):
            return False
        return not self._under_way and self.unsent_bytes <= OUTPUT_BYTES_MAX

    def proceed(self) -> None:
        """Begin requests that have arrived, until it is necessary to wait or it is other clients' turn."""
        if self._reads:
            self._answer_reads()
        batches = self._batches
        requests_max = batches.requests + batches.share
        while self.can_proceed and batches.requests < requests_max and not batches.are_full:
            if not self._requests:
                self._parse()
            if self._requests:
                self._begin_group()

    def _parse(self) -> None:
        """Parse what has arrived. If that is only a part of a request, nothing happens until more is received."""
        must_sign_in = is_stranger(self._reader.store, self)
        count_max = 1 if must_sign_in else GROUP_REQUESTS_MAX  # The next request may be what signs it in.
        self._requests = [*self._parser.next_requests(count_max)]
        self.has_input = len(self._requests) == count_max
        if self.has_input:
            return
        if self.ended:
            why = f"the last request is incomplete: {self._parser.why_incomplete}"
            self._requests.append(Answer(bad_request_reply(why) if self._parser.in_request else b""))
        elif self._parser.in_request:
            received_bytes = self._parser.large_content_bytes
            if received_bytes is not None and must_sign_in:
                self.end_with(SIGN_IN_FIRST)
            elif received_bytes is not None:
                self._upload_is_paused = not self._batches.upload_memory.admit(self, received_bytes)
                if self._upload_is_paused:
                    self._updated.append(self)

    def _begin_group(self) -> None:
        """Begin the next request, together with those after it that can be carried out at the same time."""
        raise NotImplementedError

    def _refusal(self, request: Request) -> Failure | None:
        """Return why the request isn't carried out, if so."""
        if self._refuses_input:
            return None if request.operation == STATUS else _BEHIND_TIMEOUT
        refusal = self._batches.refusal
        if refusal is None or request.operation in THAT_CHANGE_NOTHING or refusal.spares(request):
            return None if request.operation == AUTH else self._over_limit()  # It doesn't belong to a user yet.
        return refusal

    def _over_limit(self) -> Failure | None:
        """Return why the user has to wait before the next request, if so."""
        reader = self._reader
        return reader.access.refusal(reader.store, self, reader.clock_us)

    def end_stalled(self, seconds: float) -> None:
        """End the conversation because the client has sent nothing for so long in the middle of a request."""
        why = f"the request is incomplete, and nothing came for {seconds:g} s: {self._parser.why_incomplete}"
        self.end_with(bad_request_reply(why))

    def end_with(self, reply: bytes) -> None:
        """End the conversation with this reply, after those to the requests that are under way; drop all others."""
        if not self.closing:
            self._drop_input()
            self._requests = [Answer(reply)]
            self._updated.append(self)

    def lose(self) -> None:
        """Drop everything: the client is no longer connected."""
        self.lost = self.closing = True
        self._drop_input()
        self._reads.clear()
        self.output.clear()
        self.unsent_bytes = 0
        self._continue_reply()

    def _drop_input(self) -> None:
        self._parser.close()
        self._requests = []
        self.has_input = self._upload_is_paused = False
        self._batches.upload_memory.leave(self)

    def resume_upload(self) -> None:
        """Receive more of a large file."""
        self._upload_is_paused = False
        self._updated.append(self)

    def end_slow_watch(self) -> bool:
        """End the conversation with a client that watches and doesn't read. Return False if it isn't watching."""
        return False

    # Outcomes; see `Requester`

    def applied(self, results: Sequence[Result]) -> None:
        """Reply to changes."""
        raise NotImplementedError

    def failed(self, failure: Failure) -> None:
        """Reply to requests that got no result."""
        self._batches.failures[failure.kind] += self._under_way
        if failure.timed_out:
            self._refuses_input = bool(self.has_input or self._requests)
        self.answer(failure.reply() * self._under_way)

    def crashed(self, error: Exception) -> None:
        """Raise the error again: without a socket, there is no connection to close instead."""
        raise error

    def read(self, requests: Sequence[Request]) -> None:
        """Reply to reads from the store as it is now, or later if the client doesn't take its replies."""
        self._under_way = 0
        if not self.lost:
            self._reads.extend(requests)
            self._answer_reads()

    def _answer_reads(self) -> None:
        """Answer reads while the client takes the replies."""
        raise NotImplementedError

    def answer(self, reply: bytes | Sequence[bytes]) -> None:
        """Send the reply to what is under way, in pieces if it is long."""
        self._under_way = 0
        self._send(reply)

    def add_part(self, part: Sequence[bytes], go_on: Callable[[], None]) -> None:
        """Send a part of the reply to what is under way.

        ``go_on`` is called when the client has taken most of it, or when it is lost.
        """
        self._send(part)
        self._go_on = go_on

    def _continue_reply(self) -> None:
        if self._go_on is not None:
            go_on, self._go_on = self._go_on, None
            go_on()

    # Output

    def _send(self, reply: bytes | Sequence[bytes]) -> None:
        if self.lost:
            return
        if not self.output:
            self._updated.append(self)
        if isinstance(reply, bytes):
            if reply:
                self.output.append(reply)
                self.unsent_bytes += len(reply)
        else:
            self.output.extend(reply)
            self.unsent_bytes += sum(map(len, reply))

    def next_output(self) -> Collection[Buffer]:
        """Return the buffers to send next: about `SEND_BYTES`, and at least one if there is any."""
        if self.unsent_bytes <= SEND_BYTES and len(self.output) <= _SEND_PIECES:
            return self.output
        buffers: list[Buffer] = []
        size_bytes = 0
        for buffer in islice(self.output, _SEND_PIECES):
            buffers.append(buffer)
            size_bytes += len(buffer)
            if size_bytes >= SEND_BYTES:
                break
        return buffers

    def sent(self, size_bytes: int) -> None:
        """Remove this much from the output."""
        self.unsent_bytes -= size_bytes
        if self._go_on is not None and self.unsent_bytes < SEND_BYTES:
            self._continue_reply()
        output = self.output
        if not self.unsent_bytes:
            output.clear()
            return
        while size_bytes:
            buffer = output.popleft()
            if len(buffer) > size_bytes:
                output.appendleft(memoryview(buffer)[size_bytes:])
                return
            size_bytes -= len(buffer)

    # What the owner needs to know

    @property
    def is_input_full(self) -> bool:
        """Whether nothing more should be received for now."""
        return self._upload_is_paused or (self.has_input and self._parser.unparsed_bytes >= INPUT_BYTES_MAX)

    @property
    def awaits_input(self) -> bool:
        """Whether the client has sent half a request, and nothing but the client holds it up."""
        return self._parser.in_request and not (
            self.has_input or self._requests or self._under_way or self._reads or self._upload_is_paused
        )

    @property
    def is_idle(self) -> bool:
        """Whether neither side owes the other anything."""
        is_busy = self.has_input or self._requests or self._under_way or self._reads or self._parser.in_request
        return not (is_busy or self.output)

    @property
    def unread_list_bytes(self) -> int:
        """How much memory a list takes that the client has not read yet."""
        return 0
