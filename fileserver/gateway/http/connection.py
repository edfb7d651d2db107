"""One HTTP/1.1 connection: run the API for each request, and send the responses in order."""

from __future__ import annotations

import asyncio
import fcntl
import logging
import math
import socket
import struct
import sys
import termios
from collections.abc import Callable
from contextlib import suppress
from enum import Enum, auto
from functools import partial
from http import HTTPStatus
from time import monotonic, monotonic_ns
from typing import Final, NamedTuple, cast

import attrs

from fileserver.client.errors import ClientError
from fileserver.gateway.http.budget import STREAM_BYTES, Budget, is_spare, refusal
from fileserver.gateway.http.ledger import REFUSALS, Ledger
from fileserver.gateway.http.messages import Api, IncompleteBody, Request, Response
from fileserver.gateway.http.metrics import RequestCounts
from fileserver.gateway.http.tls import Handshake
from fileserver.gateway.http.turns import Turns
from fileserver.host.http.errors import Problem
from fileserver.host.http.limits import LINGER_SECONDS, REQUEST_SECONDS, UNAUTHENTICATED_BYTES_MAX, ConnectionLimits
from fileserver.host.http.parser import Body, Head, RequestParser
from fileserver.host.http.probes import NEEDS_HTTPS
from fileserver.host.http.responses import WITHOUT_BODY, Pieces, head_of, length_of
from fileserver.host.logs.request_log import AnsweredRequest
from fileserver.host.monitoring.traffic import Who
from fileserver.host.ports.listeners import other_machine
from fileserver.host.ports.tls_acceptor import user_of

_BUFFER_BYTES: Final = 512 * 1024
"""Stop reading while the API hasn't taken this much of a body."""
_UNCOUNTED_BYTES_MAX: Final = 128 * 1024
_UNSENT_BYTES: Final = 64 * 1024
"""A response waits, and counts as unread, beyond this much. The default for TLS is eight times as much."""
_TURN_BYTES: Final = 64 * 1024
"""Others get a turn after this much of a response. A socket takes megabytes, and pieces may be ready at once."""
_TIGHT: Final = 3 / 4
_SILENT_MS: Final = 2000
"""While this part of the budget is used, clients that are silent for this long are disconnected."""
_SILENCES: Final = struct.Struct("44xI4xI")
"""``tcpi_last_data_sent`` and ``tcpi_last_data_recv`` in Linux's ``tcp_info``."""
_TCP_TIMEOUT_MS_MAX: Final = 2**31 - 1
_CONTINUE: Final = b"HTTP/1.1 100 Continue\r\n\r\n"

_log: Final = logging.getLogger(__name__)


@attrs.define(eq=False)
class Shared:
    """What all connections of a port have in common."""

    api: Api
    limits: ConnectionLimits
    counts: RequestCounts
    ledger: Ledger
    budget: Budget = attrs.field(factory=Budget)
    turns: Turns = attrs.field(factory=Turns)
    """The ports of a process share these two."""
    probes: frozenset[bytes] = frozenset()
    """The paths whose requests neither queue nor are refused for lack of room."""
    connections: set[Connection] = attrs.field(factory=set)
    """The connections that are open, or whose last request is still being executed."""
    idle: dict[Connection, None] = attrs.field(factory=dict)
    """The connections that wait for a request to begin, oldest first."""
    in_head: dict[Connection, None] = attrs.field(factory=dict)
    """Connections with an incomplete head. A separate limit keeps idle connections from displacing them."""


class _Client(NamedTuple):
    address: str
    other_machine: str
    """The address, unless it is local. Only other machines have a limited number of connections."""
    certified_user: bytes
    is_encrypted: bool


class _State(Enum):
    """What a connection's task does. This decides what its deadline means."""

    WAITING = auto()
    """For the head of a request. The deadline is that of an idle connection, or of a head that has begun."""
    ANSWERING = auto()
    """There is a deadline only while the API waits for the body."""
    STREAMING = auto()
    """Sending the pieces of a response. There is a deadline only after the client has closed its side."""
    CLOSING = auto()
    """The task has ended, but the transport may still be sending. With TLS, the deadline counts from its last byte."""


def _memory_for(response: Response) -> int:
    """Return how much of the budget a response takes; 0 if it is small. One of unknown size takes the least."""
    if type(response.body) is bytes:
        return size_bytes if (size_bytes := len(response.body)) > _UNCOUNTED_BYTES_MAX else 0
    if not (length := length_of(response)):
        return 1
    return min(size_bytes, STREAM_BYTES) if (size_bytes := int(length)) > _UNCOUNTED_BYTES_MAX else 0


class Connection(asyncio.Protocol):
    """A connection, with one task that answers its requests. Its owner calls `check_deadline` regularly."""

    _transport: asyncio.Transport
    _client: _Client
    _task: asyncio.Task[None]

    def __init__(self, shared: Shared, handshake: Handshake | None = None) -> None:
        self._shared: Final = shared
        self._handshake: Final = handshake
        self._parser: Final = RequestParser()
        self._new_future: Final = asyncio.get_running_loop().create_future
        self._state = _State.WAITING
        self._deadline = math.inf
        self._waiters: list[asyncio.Future[None]] = []  # Two at most, as the API may receive in a task of its own.
        self._is_admitted = False  # The connection counts towards the limit of its address.
        self._is_spare = False  # Open files are short, so the connection serves only a probe.
        self._user = ""  # For whom the following is counted.
        self._admitted_bytes = self._stalled_bytes = 0  # What the transfer was expected to take, and what is unread.
        self._has_eof = self._is_lost = False
        self._is_last = False  # Close after the current response.
        self._is_reading = self._is_writable = True
        self._request: Request | None = None  # While it is being answered.
        self._uncounted_bytes = self._uncounted_requests = self._request_bytes = 0
        self._body_us = 0  # How long the API has waited for the client during this request.

    # Called by the transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """See asyncio.Protocol."""
        if self._handshake is not None:
            self._handshake.end()
            if self._handshake.lacks_tls:
                self._parser.stop(Problem(HTTPStatus.BAD_REQUEST, NEEDS_HTTPS))
        self._transport = cast("asyncio.Transport", transport)
        about = transport.get_extra_info
        self._transport.set_write_buffer_limits(_UNSENT_BYTES)
        shared = self._shared
        limits = self._shared.limits
        client = about("socket")
        if sys.platform == "linux":  # Let the kernel end a connection whose client leaves a response unread.
            unread_ms = min(round(limits.unread_seconds * 1000), _TCP_TIMEOUT_MS_MAX)
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, unread_ms)
        address = (about("peername") or ("",))[0]
        machine = other_machine(client)
        self._client = _Client(address, machine, user_of(about("peercert") or {}), about("ssl_object") is not None)
        if not limits.is_full(machine) or any(each.gives_way_to(machine) for each in shared.connections):
            limits.add(machine)
            self._is_admitted = True
        self._is_spare = is_spare(client.fileno())
        shared.connections.add(self)
        self._task = asyncio.create_task(self._take_turns())

    def data_received(self, data: bytes) -> None:
        """See asyncio.Protocol."""
        parser = self._parser
        was_in_head = self._parser.is_in_head
        self._uncounted_bytes += len(data)
        self._parse(data)
        if parser.requests or parser.failure or (parser.is_in_head and not was_in_head):
            self._wake()

    def eof_received(self) -> bool:
        """Go on answering a client that has only said that it sends no more, as ``nc -N`` does. It may also be gone."""
        self._has_eof = True
        if self._state is _State.STREAMING:
            self._deadline = monotonic() + REQUEST_SECONDS
        self._wake()
        return not self._client.is_encrypted

    def connection_lost(self, exc: Exception | None) -> None:
        """Let the current request finish, but not its response: a watch may have nothing to send for a long time."""
        self._has_eof = self._is_lost = self._is_last = self._is_writable = True
        self._wake()
        if self._state is _State.STREAMING:
            self._task.cancel()
        elif self._state is _State.CLOSING:
            self._forget()

    def pause_writing(self) -> None:
        """Count what the client leaves unread. It is too late to refuse that."""
        self._is_writable = False
        waiting_bytes = STREAM_BYTES if self._state is _State.STREAMING else len(self._parser.unparsed)
        self._hold(self._admitted_bytes, self._transport.get_write_buffer_size() + waiting_bytes)

    def resume_writing(self) -> None:
        """See asyncio.Protocol."""
        self._is_writable = True
        self._wake()

    # Called by the port and by other connections

    def check_deadline(self, now: float) -> None:
        """Give up on a client that has been silent for too long."""
        if self._admitted_bytes or self._stalled_bytes:
            self._check_transfer()
        limits = self._shared.limits
        if self._state is _State.CLOSING and self._client.is_encrypted and self.is_delivering():
            self._deadline = monotonic() + limits.closing_seconds
        if now < self._deadline:
            return
        if self._state is _State.ANSWERING:
            why = f"nothing was changed: the content is incomplete, and nothing came for {limits.body_seconds:g} s"
        elif self._state is _State.WAITING and self._parser.is_in_head:
            why = f"the request didn't arrive within {limits.head_seconds:g} s"
        else:
            self._end_silence()
            return
        self._parser.stop(Problem(HTTPStatus.REQUEST_TIMEOUT, why))
        self._wake()

    def count_transfer(self) -> None:
        """Count a long upload or download while it runs."""
        request = self._request
        if request and self._uncounted_bytes and (self._state is _State.STREAMING or not request.has_arrived):
            self._count(request.user(), 0)

    def _count(self, user: str, status: int) -> None:
        shared = self._shared
        who = user, "", self._client.address, shared.counts.label
        shared.ledger.add(who, self._uncounted_requests, self._uncounted_bytes, status in REFUSALS)
        self._request_bytes += self._uncounted_bytes
        self._uncounted_bytes = self._uncounted_requests = 0

    def _log(self, request: Request, status: int, waited_us: int) -> None:
        """Leave out the query and the headers, which may have signatures, tokens and values."""
        who = Who(request.user(), "", request.address, self._shared.counts.label)
        is_delayed = status == HTTPStatus.UNAUTHORIZED
        self._shared.ledger.log.write(
            AnsweredRequest(
                who, request.method, request.resource, str(int(status)), self._request_bytes, waited_us, is_delayed
            )
        )

    def _end_silence(self) -> None:
        if self._state is _State.CLOSING:
            self._transport.abort()
        elif self._state is _State.STREAMING:
            self._transport.close()
        elif self.is_delivering():  # The client isn't idle, and may send another request after this response.
            self._deadline = monotonic() + self._shared.limits.idle_seconds
        else:
            self.shut_down()

    def is_delivering(self) -> bool:
        """Return whether a response is still on its way. Ask the kernel too, since TLS hides one of its buffers."""
        if not self._is_lost and self._transport.get_write_buffer_size():
            return True
        return any(self._ask_kernel(lambda client: fcntl.ioctl(client.fileno(), termios.TIOCOUTQ, bytes(4))))

    def _ask_kernel(self, ask: Callable[[socket.socket], bytes]) -> bytes:
        if sys.platform == "linux" and not self._is_lost and (client := self._transport.get_extra_info("socket")):
            with suppress(OSError, ValueError):  # The socket has just been closed.
                return ask(client)
        return b""

    def displace(self) -> None:
        """Stop waiting for a request, because too many newer connections wait."""
        if self._parser.is_in_head:
            why = "too many connections are in the middle of a request's head; send the request again"
            self._parser.stop(Problem(HTTPStatus.SERVICE_UNAVAILABLE, why, {"Retry-After": "1"}))
            self._wake()
        elif not self._parser.requests:  # A request may have arrived in this turn of the loop.
            self.shut_down()

    def gives_way_to(self, address: str) -> bool:
        """End a response to this address if its client has closed its side, as it does to end a watch; say if so."""
        gives_way = self._has_eof and self._is_admitted and self._client.other_machine == address
        if gives_way:
            self._leave()
            self._transport.abort()
        return gives_way

    def shut_down(self) -> asyncio.Task[None]:
        """Close after the current response; return the task that ends then."""
        self._is_last = True
        self._wake()
        return self._task

    # The budget

    def _admit(self, size_bytes: int) -> None:
        """Count the transfer of the current request. Raises Problem if there is no room for it."""
        self._hold(0, 0)
        if self._shared.budget.fullness(self._user) >= 1 and not self._is_probe():
            raise refusal()
        self._hold(size_bytes, 0)

    def _hold(self, admitted_bytes: int, stalled_bytes: int) -> None:
        self._user = self._request.user() if self._request else self._user
        self._admitted_bytes = admitted_bytes
        self._stalled_bytes = stalled_bytes
        self._shared.budget.hold(self, self._user, max(admitted_bytes, stalled_bytes))

    def _check_transfer(self) -> None:
        """Stop counting what has been sent, and disconnect a slow client if others need its room."""
        budget = self._shared.budget
        is_unsent = self.is_delivering() if self._client.is_encrypted else self._transport.get_write_buffer_size() > 0
        if not is_unsent:
            self._hold(self._admitted_bytes if self._request else 0, 0)
        if is_unsent or (self._request and self._deadline < math.inf):
            is_excess = budget.fullness() > 1 and not self._admitted_bytes
            if is_excess or (budget.fullness(self._user) >= _TIGHT and self._is_silent()):
                self._hold(0, 0)
                self._transport.abort()

    def _is_silent(self) -> bool:
        """Ask the kernel, whose buffers hide a slow client's progress for a long time."""
        info = self._ask_kernel(lambda client: client.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _SILENCES.size))
        return bool(info and min(_SILENCES.unpack(info)) >= _SILENT_MS)

    def _is_probe(self) -> bool:
        return bool(self._parser.requests) and self._parser.requests[0].raw_path in self._shared.probes

    # Receiving

    def _parse(self, data: bytes = b"") -> None:
        parser = self._parser
        parser.feed(data)
        is_wanted = bool(parser.failure) or (not parser.unparsed and parser.body.size_bytes < _BUFFER_BYTES)
        if is_wanted != self._is_reading and not self._transport.is_closing():
            self._is_reading = is_wanted
            (self._transport.resume_reading if is_wanted else self._transport.pause_reading)()

    def _wake(self) -> None:
        waiters = self._waiters
        self._waiters = []
        for waiter in waiters:
            if not waiter.done():
                waiter.set_result(None)

    def _change(self) -> asyncio.Future[None]:
        """Return a future for the next event on the connection."""
        self._waiters.append(waiter := self._new_future())
        return waiter

    async def _receive(self, body: Body) -> bytes:
        """See `Request.receive`."""
        if not (body.is_complete or self._admitted_bytes):
            size_bytes = body.size_bytes + (body.missing_bytes or STREAM_BYTES)
            if size_bytes > _UNCOUNTED_BYTES_MAX:
                self._admit(min(size_bytes, STREAM_BYTES))
        if body.awaits_continue:
            body.awaits_continue = False
            self._write(_CONTINUE)
        while not body.size_bytes:
            if body.is_complete:
                return b""
            if self._parser.failure or self._has_eof:
                raise self._parser.failure or IncompleteBody
            began = monotonic()
            self._deadline = began + self._shared.limits.body_seconds
            try:
                await self._change()
            finally:
                self._deadline = math.inf
                self._body_us += int((monotonic() - began) * 1e6)
        data = b"".join(body.pieces)  # A copy costs less than passing each piece through the API.
        body.pieces = []
        body.size_bytes = 0
        if not self._is_reading:
            self._parse()
        return data

    async def _skip(self, body: Body) -> None:
        """Discard a small body that the API hasn't read, so that the connection can carry another request."""
        room = UNAUTHENTICATED_BYTES_MAX
        with suppress(TimeoutError, Problem):
            async with asyncio.timeout(LINGER_SECONDS):
                while room >= 0 and (data := await self._receive(body)):
                    room -= len(data)

    async def _linger(self, seconds: float) -> None:
        """Discard input until the client closes the connection, or for a limited time.

        Many clients read no response before they have sent everything, and closing the socket could destroy it.
        """
        self._parser.stop(Problem(HTTPStatus.BAD_REQUEST, "the connection is closing"))
        self._state = _State.ANSWERING
        self._deadline = math.inf
        self._parse()
        if self._transport.can_write_eof() and not self._transport.is_closing():
            with suppress(OSError):
                self._transport.write_eof()
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not self._has_eof:
                    await self._change()

    # Answering

    async def _take_turns(self) -> None:
        await self._shared.turns.pace(self._serve(), self._kind_of_work)

    def _kind_of_work(self) -> _State | None:
        return None if self._is_probe() else self._state

    async def _serve(self) -> None:
        shared = self._shared
        parser = self._parser
        try:
            while not self._is_last:
                if parser.requests:
                    await self._answer(parser.requests[0])
                    parser.requests.popleft()
                    if parser.unparsed or not self._is_reading:
                        self._parse()
                    if parser.requests:
                        await asyncio.sleep(0)  # A pipeline of requests that are refused at once mustn't block others.
                elif parser.failure:
                    self._is_last = True
                    response = shared.api.error_response(parser.failure, None)
                    shared.counts.add("other", response.status, 0)
                    content = b"" if parser.is_head_request else cast("bytes", response.body)
                    self._write(head_of(response, ["Connection: close"]) + content)
                    self._uncounted_requests = 1
                    self._count("", response.status)
                    await self._linger(LINGER_SECONDS)
                elif self._has_eof:
                    break
                else:
                    waiting = self._begin_waiting()
                    try:
                        await self._change()
                    finally:
                        waiting.pop(self, None)
        except asyncio.CancelledError:
            pass  # The task would keep the traceback, and with it the response's content, in a cycle.
        except Exception:  # noqa: BLE001 - only this connection ends
            _log.exception("can't send an HTTP response")
            self._transport.abort()
        finally:
            self._close()

    def _close(self) -> None:
        """Close once everything is sent. The kernel ends the connection earlier if the client stops reading."""
        is_encrypted = self._client.is_encrypted
        self._state = _State.CLOSING
        self._deadline = monotonic() + self._shared.limits.closing_seconds if is_encrypted else math.inf
        if self._is_lost:
            self._forget()
        elif not (is_encrypted and self.is_delivering()):  # The buffers of TLS are too large to go uncounted.
            self._leave()
        self._transport.close()

    def _forget(self) -> None:
        self._shared.connections.remove(self)
        self._hold(0, 0)
        self._leave()

    def _leave(self) -> None:
        if self._is_admitted:
            self._is_admitted = False
            self._shared.limits.remove(self._client.other_machine)

    def _begin_waiting(self) -> dict[Connection, None]:
        """Join one of the queues of waiting connections, and return that queue."""
        shared = self._shared
        limits = self._shared.limits
        waiting = shared.in_head if self._parser.is_in_head else shared.idle
        if len(waiting) >= limits.waiting_max:
            oldest = next(iter(waiting))
            del waiting[oldest]
            oldest.displace()
        waiting[self] = None
        seconds = limits.head_seconds if self._parser.is_in_head else limits.idle_seconds
        is_welcome = self._is_admitted and not self._is_spare
        self._state = _State.WAITING
        self._deadline = monotonic() + (seconds if is_welcome else LINGER_SECONDS)
        return waiting

    async def _answer(self, head: Head) -> None:
        shared = self._shared
        began_ns = monotonic_ns()
        address, _, user, is_encrypted = self._client
        method, path, query, headers, repeated, _, _, body = head
        receive = partial(self._receive, body)
        admit = self._admit
        trailers = body.trailers
        has_arrived = body.is_complete
        request = Request(
            method, path, query, headers, receive, address, user, is_encrypted, trailers, has_arrived, repeated, admit
        )
        self._state = _State.ANSWERING
        self._deadline = math.inf
        if self._admitted_bytes:  # With TLS, the end of the last response is known only now.
            self._check_transfer()
        shared.counts.active += 1
        self._request = request
        self._uncounted_requests = 1
        self._request_bytes = 0
        status = waited_us = self._body_us = 0
        try:
            try:
                if not self._is_admitted:
                    self._is_last = True
                    raise shared.limits.too_many()
                if self._is_spare:
                    self._is_last = True
                    if not self._is_probe():
                        raise refusal()
                response = await shared.api.handle(request)
                # The response to a change must not be replaced by a refusal.
                if method == "GET" and (size_bytes := _memory_for(response)):
                    self._admit(size_bytes)
            except Exception as error:  # noqa: BLE001 - the API knows what to say
                response = shared.api.error_response(error, request)
            status = response.status
            waited_us = (monotonic_ns() - began_ns) // 1000
            shared.counts.add(method, status, waited_us)
            waited_us = max(waited_us - self._body_us, 0)
            await self._send(head, response)
        finally:
            shared.counts.active -= 1
            self._request = None
            self._count(request.user(), status)
            if waited_us >= shared.ledger.log.least_us:
                self._log(request, status, waited_us)
            for cleanup in request.cleanups:
                cleanup()
        del response  # The transport has a copy of what is unsent, and only that is counted.
        if self._admitted_bytes:
            self._check_transfer()
        while not self._is_writable:
            await self._change()
        if self._is_last and (not body.is_complete or len(self._parser.requests) > 1):
            is_silent = self._parser.failure is not None and self._parser.failure.status == HTTPStatus.REQUEST_TIMEOUT
            await self._linger(LINGER_SECONDS if request.is_unauthenticated or is_silent else REQUEST_SECONDS)

    async def _send(self, head: Head, response: Response) -> None:
        body = head.body
        content = response.body
        if not body.is_complete:
            if not body.awaits_continue and body.missing_bytes <= UNAUTHENTICATED_BYTES_MAX:
                await self._skip(body)
        elif body.awaits_continue:  # Without it, botocore takes this response for that to its next request as well.
            self._write(_CONTINUE)
        has_body = head.method != "HEAD" and response.status not in WITHOUT_BODY
        is_unsized = has_body and type(content) is not bytes and not length_of(response)
        if not (head.keeps_alive and body.is_complete) or (is_unsized and not head.is_current):
            self._is_last = True
        elif self._admitted_bytes > _UNCOUNTED_BYTES_MAX and self._client.is_encrypted:
            # OpenSSL's buffers never shrink, so an idle connection would take as much memory as its largest transfer.
            self._is_last |= len(self._shared.connections) > self._shared.budget.streams_per_user
        lines = ["Connection: close"] if self._is_last else [] if head.is_current else ["Connection: keep-alive"]
        if isinstance(content, bytes):
            self._write(head_of(response, lines) + content if has_body else head_of(response, lines))
            return
        try:
            is_chunked = is_unsized and head.is_current
            self._write(head_of(response, [*lines, "Transfer-Encoding: chunked"] if is_chunked else lines))
            if has_body:
                await self._stream(content, None if is_unsized else int(length_of(response) or 0), is_chunked)
        finally:
            self._state = _State.ANSWERING
            self._deadline = math.inf
            await content.aclose()

    async def _stream(self, content: Pieces, size: int | None, is_chunked: bool) -> None:
        """Send a body. If it fails or has another size than announced, cut the connection, so that the client knows."""
        self._state = _State.STREAMING
        sent_bytes = 0
        turn_ends_at = _TURN_BYTES
        if ends_by_closing := size is None and not is_chunked:
            self._reset_on_close(is_on=True)
        try:
            while not self._transport.is_closing():
                self._deadline = monotonic() + REQUEST_SECONDS if self._has_eof else math.inf
                if (piece := await anext(content, None)) is None:
                    if ends_by_closing:
                        self._reset_on_close(is_on=False)
                    if size in (None, sent_bytes):
                        return self._write(b"0\r\n\r\n" * is_chunked)
                    break
                sent_bytes += len(piece)
                if size is not None and sent_bytes > size:
                    break
                self._write(b"%x\r\n%b\r\n" % (len(piece), bytes(piece)) if is_chunked and piece else piece)
                if sent_bytes >= turn_ends_at and sent_bytes != size:
                    turn_ends_at = sent_bytes + _TURN_BYTES
                    await asyncio.sleep(0)
                while not self._is_writable:
                    self._deadline = math.inf
                    await self._change()
        except ClientError as error:  # The head has been sent, so no error document can follow.
            _log.warning("an HTTP response was cut short", extra={"why": str(error)})
        except asyncio.CancelledError:
            if ends_by_closing:  # Otherwise TLS would announce an orderly end before the reset.
                self._transport.abort()
            raise
        self._is_last = True
        return self._transport.abort()

    def _reset_on_close(self, *, is_on: bool) -> None:
        """Choose how the connection ends, even if the process dies. In HTTP/1.0, an orderly end completes the body."""
        if not self._is_lost and (client := self._transport.get_extra_info("socket")) is not None:
            with suppress(OSError, ValueError):  # The socket has just been closed.
                client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", is_on, 0))

    def _write(self, data: bytes | bytearray) -> None:
        if self._transport.is_closing():
            self._is_last = True
        else:
            self._uncounted_bytes += len(data)
            self._transport.write(data)
