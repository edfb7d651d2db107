"""HTTP connections: uvicorn's, with limits and a hint for clients that speak the line protocol."""

from __future__ import annotations

import asyncio
import math
import socket
import sys
from contextlib import suppress
from http import HTTPStatus
from typing import Any, Final

import h11
from starlette.types import ASGIApp, Message, Receive, Scope, Send
from uvicorn.protocols.http.h11_impl import H11Protocol

from fileserver.host.http_limits import REQUEST_SECONDS, UNAUTHENTICATED_BYTES_MAX, ConnectionLimits
from fileserver.host.http_parser import new_parser
from fileserver.host.listeners import other_machine
from fileserver.host.probes import NOT_HTTP, is_other_protocol

CERTIFIED_USER: Final = "certified_user"
"""The key in the state of a request for the user whom the client's certificate names."""
TOO_MANY: Final = "too_many"
"""The key in the state of a request whose connection isn't admitted, for the reason."""
HEAD_BYTES_MAX: Final = 64 * 1024
"""The size of a request without its body. Proxies with their own sign-in add large cookies and headers."""
LINGER_SECONDS: Final = 1
"""How long to wait for more from a client whose request has been refused."""
WAITING_MAX: Final = 500
"""How many connections can wait for a request. Beyond that, the one that has waited longest is closed."""
_TCP_TIMEOUT_MS_MAX: Final = 2**31 - 1


def limit_unread(client: socket.socket, limits: ConnectionLimits) -> None:
    """Let the kernel end a connection whose client leaves a response unread. Only Linux can do that."""
    if sys.platform == "linux":
        unread_ms = min(round(limits.unread_seconds * 1000), _TCP_TIMEOUT_MS_MAX)
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, unread_ms)


class HttpConnection(H11Protocol):
    """One connection. Silent ones are closed, so that they can't use up the open files."""

    _waiting: Final[dict[HttpConnection, asyncio.TimerHandle]] = {}
    """All connections that wait for a request, those that have waited longest first, and when to give up."""
    _is_refused = False
    _has_eof = False
    _counted_address: str | None = None

    def __init__(self, limits: ConnectionLimits, **arguments: Any) -> None:
        """``arguments`` are uvicorn's."""
        super().__init__(**arguments)
        self.conn = new_parser(HEAD_BYTES_MAX)
        self._limits: Final = limits

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """See asyncio.Protocol."""
        super().connection_made(transport)
        client = transport.get_extra_info("socket")
        limit_unread(client, self._limits)
        if self._admit(other_machine(client)):
            self._wait_for_request()
        else:
            self.app_state = {**self.app_state, TOO_MANY: self._limits.why_too_many}
            self.loop.call_later(LINGER_SECONDS, transport.close)

    def _admit(self, address: str) -> bool:
        """Count the connection, unless its address has too many."""
        if self._limits.is_full(address):
            # A client that has closed a watch looks like one that still waits for its response.
            for other in self.connections:
                if isinstance(other, HttpConnection) and other.gives_way_to(address):
                    break
            else:
                return False
        self._counted_address = address
        self._limits.add(address)
        return True

    def gives_way_to(self, address: str) -> bool:
        """Close the connection if it is from this address and the client has closed its side; return whether so."""
        if not (self._has_eof and self._counted_address == address):
            return False
        self._stop_counting()
        self.transport.abort()
        return True

    def _stop_counting(self) -> None:
        if self._counted_address is not None:
            self._limits.remove(self._counted_address)
            self._counted_address = None

    def connection_lost(self, exc: Exception | None) -> None:
        """See asyncio.Protocol."""
        self._stop_waiting()
        self._stop_counting()
        super().connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        """See asyncio.Protocol."""
        if self._is_refused:
            return
        if self.conn.their_state is not h11.IDLE:
            super().data_received(data)
            return
        begun = self.conn.trailing_data[0]
        data = data if begun else data.lstrip(b"\r\n")  # Some clients send empty lines before a request.
        if is_other_protocol(begun + data):
            self.refuse(HTTPStatus.BAD_REQUEST, NOT_HTTP)
        elif data:  # To h11, nothing is the end of the connection.
            room = max(HEAD_BYTES_MAX - len(begun), 0) + 1  # h11 doesn't check the size of a head that is complete.
            super().data_received(data[:room])
            if not begun and self in self._waiting:
                self._wait_for_request(self._limits.head_seconds)
            if data[room:]:
                self.data_received(data[room:])

    def eof_received(self) -> bool:  # type: ignore[override]
        """Go on answering a client that has only said that it sends no more, as ``nc -N`` does.

        It may also be gone. Then this ends at the next response, or when nothing has been sent for a while.
        """
        self._has_eof = not self._is_refused and self.conn.their_state in {h11.DONE, h11.MUST_CLOSE}
        if self._has_eof:
            self.loop.call_later(REQUEST_SECONDS, self._close_unless_sending)
        return self._has_eof

    def handle_events(self) -> None:
        """Start the requests that have arrived."""
        super().handle_events()
        if self.conn.our_state in {h11.SEND_RESPONSE, h11.SEND_BODY}:  # Not for the rest of a refused body.
            self._stop_waiting()

    def on_response_complete(self) -> None:
        """Wait for the next request."""
        self._wait_for_request()
        super().on_response_complete()
        if self._has_eof and self.conn.their_state is h11.IDLE:
            self.transport.close()

    def send_400_response(self, msg: str) -> None:
        """Say what is wrong with a request, which uvicorn doesn't do, and close the connection."""
        error = sys.exception()
        if isinstance(error, h11.RemoteProtocolError):
            why = str(error).partition(": bytearray")[0]  # h11 quotes what the client has sent.
            self.refuse(HTTPStatus(error.error_status_hint), why)
        else:
            self.refuse(HTTPStatus.BAD_REQUEST, msg)

    def _wait_for_request(self, seconds: float | None = None) -> None:
        self._stop_waiting()
        if len(self._waiting) >= WAITING_MAX:
            oldest = next(iter(self._waiting))
            self._waiting.pop(oldest).cancel()
            oldest.transport.close()
        self._waiting[self] = self.loop.call_later(seconds or self._limits.idle_seconds, self._give_up)

    def _stop_waiting(self) -> None:
        if timer := self._waiting.pop(self, None):
            timer.cancel()

    def _give_up(self) -> None:
        if self.conn.trailing_data[0]:
            self.refuse(HTTPStatus.REQUEST_TIMEOUT, f"the request didn't arrive within {self._limits.head_seconds:g} s")
        else:
            self.transport.close()

    def _close_unless_sending(self) -> None:
        if self.transport.get_write_buffer_size():
            self.loop.call_later(REQUEST_SECONDS, self._close_unless_sending)
        else:
            self.transport.close()

    def refuse(self, status: HTTPStatus, why: str) -> None:
        """Send a last response, unless one has begun, and close the connection.

        What still arrives is discarded for a moment, since closing the socket earlier could destroy the response.
        """
        if self._is_refused or self.transport.is_closing():
            return
        self._is_refused = True
        if self.conn.our_state in {h11.IDLE, h11.SEND_RESPONSE}:
            head = f"HTTP/1.1 {status.value} {status.phrase}\r\nContent-Type: text/plain\r\nConnection: close\r\n"
            self.transport.write(f"{head}Content-Length: {len(why) + 1}\r\n\r\n{why}\n".encode("ascii", "replace"))
        if self.transport.can_write_eof():
            self.transport.write_eof()
        self.loop.call_later(LINGER_SECONDS, self.transport.close)


class PathOnly:
    """ASGI middleware for request targets with more than a path, such as ``http://host/health``, or with less: ``*``.

    Clients send these to proxies, but servers have to accept them, too (RFC 9112, 3.2).
    """

    def __init__(self, app: ASGIApp) -> None:
        self._app: Final = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """See ASGI."""
        if scope["type"] == "http" and not scope["path"].startswith("/"):
            path, raw_path = scope["path"].partition("://")[2], scope["raw_path"].partition(b"://")[2]
            scope = {**scope, "path": f"/{path.partition('/')[2]}", "raw_path": b"/" + raw_path.partition(b"/")[2]}
        await self._app(scope, receive, send)


class WholeBody:
    """ASGI middleware that receives the rest of a request before an early response, such as 412.

    Many clients read no response before they have sent everything. They would only see that the connection is closed.

    A client that has to sign in can't send much. Its connection ends after a moment in which input is discarded.
    """

    def __init__(self, app: ASGIApp) -> None:
        self._app: Final = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """See ASGI."""
        headers = dict(scope.get("headers", ()))
        has_more = b"content-length" in headers or b"transfer-encoding" in headers
        is_asked = b"expect" not in headers  # Otherwise the client sends the body when the application receives it.
        closes = False

        async def receive_part() -> Message:
            nonlocal has_more, is_asked
            is_asked = True
            message = await receive()
            has_more = message.get("more_body", False)
            return message

        async def discard(seconds: float, size_max: float = math.inf) -> None:
            with suppress(TimeoutError):
                async with asyncio.timeout(seconds):
                    while has_more and is_asked and size_max > 0:
                        async with asyncio.timeout(LINGER_SECONDS):
                            size_max -= len((await receive_part()).get("body", b""))

        async def send_afterwards(message: Message) -> None:
            nonlocal closes
            if message["type"] == "http.response.start":
                is_unauthenticated = message["status"] == HTTPStatus.UNAUTHORIZED
                await discard(REQUEST_SECONDS, UNAUTHENTICATED_BYTES_MAX if is_unauthenticated else math.inf)
                if closes := is_unauthenticated and has_more and is_asked:
                    message = {**message, "headers": [*message["headers"], (b"connection", b"close")]}
            elif closes and not message.get("more_body"):
                await send({**message, "more_body": True})
                await discard(LINGER_SECONDS)
                message = {"type": "http.response.body"}
            await send(message)

        await self._app(scope, receive_part, send_afterwards)
