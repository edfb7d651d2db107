"""One HTTP/1.1 connection to the S3 port: parse requests, run the application, and send its responses in order."""

from __future__ import annotations

import asyncio
import logging
import math
from collections import deque
from collections.abc import AsyncGenerator
from contextlib import suppress
from email.utils import formatdate
from functools import lru_cache, partial
from http import HTTPStatus
from time import monotonic, monotonic_ns, time
from typing import Final, cast

import attrs
import httptools

from fileserver.gateway.http.messages import Application, Request, Response
from fileserver.gateway.http.metrics import RequestCounts
from fileserver.gateway.http.tls import Handshake
from fileserver.gateway.http_connection import HEAD_BYTES_MAX, LINGER_SECONDS, WAITING_MAX, limit_unread
from fileserver.gateway.s3.errors import S3Error, error_response
from fileserver.host.http_limits import REQUEST_SECONDS, UNAUTHENTICATED_BYTES_MAX, ConnectionLimits
from fileserver.host.listeners import other_machine
from fileserver.host.probes import NEEDS_HTTPS, is_other_protocol
from fileserver.host.tls_acceptor import user_of

_BUFFER_BYTES: Final = 512 * 1024
"""Stop reading while the application hasn't taken this much of a body."""
_SLICE_BYTES: Final = 16 * 1024
"""How much to parse at once, unless it is known to be content. This bounds the pipelined requests in memory."""
_STATUS_LINES: Final = {each.value: f"HTTP/1.1 {each.value} {each.phrase}" for each in HTTPStatus}
_WITHOUT_BODY: Final = (HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED)
_NOT_HTTP: Final = "this is the S3 port, which speaks HTTP/1.1"

_log: Final = logging.getLogger(__name__)


@attrs.define(eq=False)
class Shared:
    """What all connections of a port have in common."""

    application: Application
    limits: ConnectionLimits
    counts: RequestCounts
    connections: set[Connection] = attrs.field(factory=set)
    """The connections that are open, or whose last request is still being executed."""
    waiting: dict[Connection, None] = attrs.field(factory=dict)
    """The connections that wait for a request, oldest first."""


@attrs.define(eq=False, weakref_slot=False)
class _Body:
    """The part of a request's body that has arrived and hasn't been taken."""

    missing_bytes: int = 0
    """How much has yet to arrive, if that is known."""
    awaits_continue: bool = False
    is_complete: bool = False
    pieces: list[bytes] = attrs.field(factory=list)
    size_bytes: int = 0
    """Of the pieces together."""
    trailers: dict[str, str] = attrs.field(factory=dict)


class Connection(asyncio.Protocol):
    """A connection, with one task that answers its requests. Its owner calls `check_deadline` regularly."""

    _transport: asyncio.Transport
    _task: asyncio.Task[None]

    def __init__(self, shared: Shared, handshake: Handshake | None = None) -> None:
        self._shared: Final = shared
        self._handshake: Final = handshake
        self._loop: Final = asyncio.get_running_loop()
        self._address = ""
        self._other_machine = ""  # The address, unless it is local. Only those are limited.
        self._certified_user = b""
        self._is_encrypted = False
        self._is_counted = False

        self._parser = httptools.HttpRequestParser(self)
        self._unparsed = b""
        self._framing_bytes = 0  # Parsed since the last head or piece of content.
        self._is_in_head = False
        self._target = b""
        self._fields: list[tuple[bytes, bytes]] = []
        self._body = _Body(is_complete=True)  # That of the newest request.
        self._requests: Final[deque[tuple[Request, _Body, str]]] = deque()
        """The unanswered requests, each with the ``Connection`` header of its response."""
        self._failure: S3Error | None = None  # Why nothing more is parsed.

        self._has_eof = False
        self._is_last = False  # Whether to close after the current response.
        self._is_reading = True
        self._is_writable = True
        self._wakeup: asyncio.Future[None] | None = None
        self._reader: asyncio.Future[None] | None = None  # The application may receive in a task of its own.
        self._deadline = math.inf

    # Called by the transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """See asyncio.Protocol."""
        if self._handshake is not None:
            self._handshake.end()
            if self._handshake.lacks_tls:
                self.refuse(S3Error("InvalidRequest", NEEDS_HTTPS))
        self._transport = cast("asyncio.Transport", transport)
        limits, client = self._shared.limits, transport.get_extra_info("socket")
        limit_unread(client, limits)
        self._address = (transport.get_extra_info("peername") or ("",))[0]
        self._other_machine = other_machine(client)
        self._is_encrypted = transport.get_extra_info("ssl_object") is not None
        self._certified_user = user_of(transport.get_extra_info("peercert") or {})
        if limits.is_full(self._other_machine):
            self.refuse(S3Error("SlowDown", limits.why_too_many))
        else:
            limits.add(self._other_machine)
            self._is_counted = True
        self._shared.connections.add(self)
        self._task = self._loop.create_task(self._serve())

    def data_received(self, data: bytes) -> None:
        """See asyncio.Protocol."""
        if self._failure is None:
            self._unparsed += data
            self._parse()

    def eof_received(self) -> bool:
        """Go on answering a client that has only said that it sends no more, as ``nc -N`` does."""
        self._has_eof = True
        self._wake()
        return not self._is_encrypted

    def connection_lost(self, exc: Exception | None) -> None:
        """Let the current request finish, so that the application never stops halfway through a change."""
        self._has_eof = self._is_last = self._is_writable = True
        self._wake()

    def pause_writing(self) -> None:
        """See asyncio.Protocol."""
        self._is_writable = False

    def resume_writing(self) -> None:
        """See asyncio.Protocol."""
        self._is_writable = True
        self._wake()

    # Called by the owner

    def refuse(self, error: S3Error) -> None:
        """Parse nothing more. Answer the requests that are complete, then send this error and close."""
        self._failure = self._failure or error
        self._unparsed = b""
        self._wake()

    def check_deadline(self, now: float) -> None:
        """Give up on a client that has been silent for too long."""
        if now < self._deadline:
            return
        limits = self._shared.limits
        if self._requests:
            why = f"nothing of the body has arrived for {limits.unread_seconds:g} s"
            self.refuse(S3Error("RequestTimeout", why))
        elif self._is_in_head:
            self.refuse(S3Error("RequestTimeout", f"the request didn't arrive within {limits.head_seconds:g} s"))
        else:
            self._transport.close()

    def shut_down(self) -> asyncio.Task[None]:
        """Close after the current response; return the task that ends then."""
        self._is_last = True
        self._wake()
        return self._task

    # Parsing

    def _parse(self) -> None:
        while self._unparsed and len(self._requests) < 2:
            size = self._body.missing_bytes or min(_SLICE_BYTES, HEAD_BYTES_MAX - self._framing_bytes)
            data, self._unparsed = self._unparsed[:size], self._unparsed[size:]
            self._framing_bytes += len(data)
            try:
                self._parser.feed_data(data)
            except httptools.HttpParserUpgrade as upgrade:
                self._decline_upgrade(data[upgrade.args[0] :])
            except httptools.HttpParserError as error:
                why = _NOT_HTTP if is_other_protocol(data) and not self._requests else f"malformed HTTP: {error}"
                self.refuse(S3Error("InvalidRequest", why))
            if self._framing_bytes >= HEAD_BYTES_MAX:
                why = f"the request's line and headers are longer than {HEAD_BYTES_MAX} bytes"
                self.refuse(S3Error("RequestHeaderSectionTooLarge", why, MaxSizeAllowed=HEAD_BYTES_MAX))
        self._set_reading(not self._unparsed and self._body.size_bytes < _BUFFER_BYTES)

    def _set_reading(self, is_wanted: bool) -> None:
        if is_wanted != self._is_reading and not self._transport.is_closing():
            self._is_reading = is_wanted
            (self._transport.resume_reading if is_wanted else self._transport.pause_reading)()

    def _decline_upgrade(self, rest: bytes) -> None:
        """Parse the head again without ``Upgrade``, which makes the parser skip the body. Java's client sends it."""
        method, version = self._parser.get_method(), self._parser.get_http_version().encode()
        if method == b"CONNECT":
            self.refuse(S3Error("MethodNotAllowed", "this is not a proxy", Method="CONNECT"))
            return
        fields = b"".join(b"%b: %b\r\n" % field for field in self._fields if field[0].lower() != b"upgrade")
        self._unparsed = b"%b %b HTTP/%b\r\n%b\r\n%b%b" % (method, self._target, version, fields, rest, self._unparsed)
        self._parser = httptools.HttpRequestParser(self)
        self._framing_bytes = 0

    def on_message_begin(self) -> None:
        """See httptools."""
        self._is_in_head, self._target, self._fields = True, b"", []
        if not self._requests:
            self._deadline = monotonic() + self._shared.limits.head_seconds

    def on_url(self, part: bytes) -> None:
        """See httptools."""
        self._target += part

    def on_header(self, name: bytes, value: bytes) -> None:
        """See httptools."""
        self._fields.append((name, value))

    def on_headers_complete(self) -> None:
        """Queue the request."""
        parser = self._parser
        if parser.should_upgrade() or self._failure:
            return
        headers = _headers_of(self._fields)
        is_current = parser.get_http_version() == "1.1"
        if headers.get("transfer-encoding", "chunked").lower() != "chunked":
            why = "the only supported Transfer-Encoding is chunked"
            self.refuse(S3Error("NotImplemented", why, Header="Transfer-Encoding"))
            return
        if ("host" not in headers) if is_current else ("transfer-encoding" in headers):  # RFC 9112, 3.2 and 6.1
            self.refuse(S3Error("InvalidRequest", "HTTP/1.1 needs Host, and HTTP/1.0 has no Transfer-Encoding"))
            return
        self._is_in_head, self._framing_bytes, self._deadline = False, 0, math.inf
        awaits_continue = "expect" in headers and is_current and headers["expect"].lower() == "100-continue"
        body = self._body = _Body(int(headers.get("content-length", "").lstrip("0") or 0), awaits_continue)
        path, _, query = self._target.partition(b"?")
        if not path.startswith(b"/"):  # Servers have to accept what clients send to proxies (RFC 9112, 3.2).
            host, _, rest = path.partition(b"://")[2].partition(b"/")
            path = b"/" + rest
            if host:  # This host overrides the header, and may name the bucket.
                headers["host"] = host.decode("latin-1")
        request = Request(
            parser.get_method().decode(),
            path,
            query,
            headers,
            partial(self._receive, body),
            self._address,
            self._certified_user,
            self._is_encrypted,
            body.trailers,
        )
        self._fields = []  # Any further ones are trailers.
        persistence = ("" if is_current else "keep-alive") if parser.should_keep_alive() else "close"
        self._requests.append((request, body, persistence))
        self._wake()

    def on_body(self, piece: bytes) -> None:
        """See httptools."""
        body = self._body
        if self._failure:
            return
        self._framing_bytes = 0
        if body.missing_bytes:
            body.missing_bytes -= len(piece)
        body.size_bytes += len(piece)
        if body.pieces and len(body.pieces[-1]) + len(piece) <= _SLICE_BYTES:
            body.pieces[-1] += piece  # Tiny chunks would take many times their size. Large ones aren't copied.
        else:
            body.pieces.append(piece)
        if self._reader:
            self._wake()

    def on_message_complete(self) -> None:
        """See httptools."""
        if self._fields and not self._is_in_head:
            self._body.trailers.update(_headers_of(self._fields))
        self._body.is_complete = True
        if self._reader:
            self._wake()

    # Answering

    def _wake(self) -> None:
        for waiter in (self._wakeup, self._reader):
            if waiter is not None and not waiter.done():
                waiter.set_result(None)

    def _change(self) -> asyncio.Future[None]:
        """Return a future for the next event on the connection."""
        self._wakeup = self._loop.create_future()
        return self._wakeup

    async def _serve(self) -> None:
        shared = self._shared
        try:
            while not self._is_last:
                if self._requests:
                    shared.counts.active += 1
                    try:
                        await self._answer(*self._requests[0])
                    finally:
                        shared.counts.active -= 1
                    self._requests.popleft()
                    if self._unparsed or not self._is_reading:
                        self._parse()
                    if self._requests:
                        await asyncio.sleep(0)  # A pipeline of requests that are refused at once mustn't block others.
                elif self._failure:
                    self._is_last = True
                    response = error_response(self._failure)
                    shared.counts.add("other", response.status, monotonic_ns())
                    self._write(_head(response, "close") + cast("bytes", response.body))
                    await self._linger(LINGER_SECONDS)
                elif self._has_eof:
                    break
                else:
                    self._begin_waiting()
                    await self._change()
                    shared.waiting.pop(self, None)
        except Exception:  # noqa: BLE001 - only this connection ends
            _log.exception("can't send an S3 response")
            self._transport.abort()
        finally:
            self._transport.close()
            shared.waiting.pop(self, None)
            shared.connections.remove(self)
            if self._is_counted:
                shared.limits.remove(self._other_machine)

    def _begin_waiting(self) -> None:
        limits, waiting = self._shared.limits, self._shared.waiting
        if len(waiting) >= WAITING_MAX:
            oldest = next(iter(waiting))
            del waiting[oldest]
            oldest.shut_down()
        waiting[self] = None
        self._deadline = monotonic() + (limits.head_seconds if self._is_in_head else limits.idle_seconds)

    async def _receive(self, body: _Body) -> bytes:
        """See `Request.receive`."""
        if body.awaits_continue:
            body.awaits_continue = False
            self._write(b"HTTP/1.1 100 Continue\r\n\r\n")
        while not body.size_bytes:
            if body.is_complete:
                return b""
            if self._failure:
                raise self._failure
            if self._has_eof:
                raise S3Error("IncompleteBody", "the connection ended before the body did")
            self._deadline = monotonic() + self._shared.limits.unread_seconds
            self._reader = self._loop.create_future()
            try:
                await self._reader
            finally:
                self._reader, self._deadline = None, math.inf
        data = body.pieces.pop(0)
        body.size_bytes -= len(data)
        if not self._is_reading:
            self._parse()
        return data

    async def _answer(self, request: Request, body: _Body, persistence: str) -> None:
        began_ns, request.has_arrived = monotonic_ns(), body.is_complete
        response = await self._shared.application(request)
        self._shared.counts.add(request.method, response.status, began_ns)
        content = response.body
        try:
            if not body.is_complete and not body.awaits_continue and body.missing_bytes <= UNAUTHENTICATED_BYTES_MAX:
                await self._skip(body)
            if persistence == "close" or not body.is_complete:
                self._is_last = True
            head = _head(response, "close" if self._is_last else persistence)
            if request.method == "HEAD" or response.status in _WITHOUT_BODY:
                self._write(head)
            elif isinstance(content, bytes):
                self._write(head + content)
            else:
                self._write(head)
                await self._stream(content, int(_length_of(response) or 0))
        finally:
            if not isinstance(content, bytes):
                await content.aclose()
        while not self._is_writable:
            await self._change()
        if self._is_last and (not body.is_complete or len(self._requests) > 1):
            await self._linger(LINGER_SECONDS if request.is_from_stranger else REQUEST_SECONDS)

    async def _skip(self, body: _Body) -> None:
        """Discard a small body that the application hasn't read, so that the connection can carry another request."""
        room = UNAUTHENTICATED_BYTES_MAX
        with suppress(TimeoutError, S3Error):
            async with asyncio.timeout(LINGER_SECONDS):
                while room >= 0 and (data := await self._receive(body)):
                    room -= len(data)

    async def _stream(self, content: AsyncGenerator[bytes, None], size: int) -> None:
        """Send a body. If it fails or has another size than announced, cut the connection, so that the client knows."""
        try:
            async for piece in content:
                size -= len(piece)
                if size < 0 or self._transport.is_closing():
                    break
                self._transport.write(piece)
                while not self._is_writable:
                    await self._change()
        except Exception as error:  # noqa: BLE001 - it is too late for an error document
            _log.warning("an S3 response was cut short", extra={"why": repr(error)})
        if size:
            self._is_last = True
            self._transport.abort()

    def _write(self, data: bytes) -> None:
        if self._transport.is_closing():
            self._is_last = True
        else:
            self._transport.write(data)

    async def _linger(self, seconds: float) -> None:
        """Discard input until the client closes the connection, or for a limited time.

        Many clients read no response before they have sent everything, and closing the socket could destroy it.
        """
        self.refuse(S3Error("InvalidRequest", "the connection is closing"))
        self._set_reading(True)
        if self._transport.can_write_eof() and not self._transport.is_closing():
            with suppress(OSError):
                self._transport.write_eof()
        self._deadline = math.inf
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not self._has_eof:
                    await self._change()


def _headers_of(fields: list[tuple[bytes, bytes]]) -> dict[str, str]:
    headers = {_name_of(name): value.decode("latin-1").rstrip(" \t") for name, value in fields}
    if len(headers) < len(fields):
        values: dict[str, list[str]] = {name: [] for name in headers}
        for name, value in fields:
            values[_name_of(name)].append(value.decode("latin-1").rstrip(" \t"))
        return {name: ",".join(each) for name, each in values.items()}
    return headers


@lru_cache(maxsize=64)
def _name_of(sent: bytes) -> str:
    return sent.decode("latin-1").lower()


def _length_of(response: Response) -> str | None:
    return response.headers.get("Content-Length") or response.headers.get("content-length")


def _head(response: Response, persistence: str) -> bytes:
    """Return the status line and the headers. Raises ValueError if one of these would break out of its line."""
    lines = [_STATUS_LINES[response.status], _date_line(int(time())), *map(": ".join, response.headers.items())]
    if isinstance(response.body, bytes) and response.status not in _WITHOUT_BODY and not _length_of(response):
        lines.append(f"Content-Length: {len(response.body)}")
    if persistence:
        lines.append(f"Connection: {persistence}")
    head = ("\r\n".join(lines) + "\r\n\r\n").encode("latin-1")
    if not head.count(b"\n") == head.count(b"\r") == len(lines) + 1:
        raise ValueError("a header contains a line break")
    return head


@lru_cache(maxsize=1)
def _date_line(seconds: int) -> str:
    return f"Date: {formatdate(seconds, usegmt=True)}"
