"""A small HTTP server, which answers in place of the gateway when that doesn't.

A request without its body is at most 16 KiB long, and must arrive and be answered within 10 s. Bodies are ignored,
and a long one ends the connection. That happens with a moment in which input is discarded, since closing it earlier
could destroy the last response.

There are at most 64 connections. A new one beyond that waits until another ends, or replaces the oldest once that is
half a second old. So idle connections can't keep monitoring out.
"""

from __future__ import annotations

import logging
import re
import socket
from collections.abc import Callable, Iterable
from contextlib import suppress
from email.utils import formatdate
from http import HTTPStatus
from typing import Final

import attrs
import h11
import trio

from fileserver.host.http_limits import REQUEST_SECONDS, UNAUTHENTICATED_BYTES_MAX, ConnectionLimits
from fileserver.host.http_parser import new_parser
from fileserver.host.listeners import other_machine
from fileserver.host.probes import NOT_HTTP, RETRY_SECONDS, Response, is_other_protocol, problem
from fileserver.host.tls_acceptor import TlsPort
from raftnode.network.sockets.connection_slots import ConnectionSlots
from raftnode.network.tls.tls_socket import FIRST_RECORD

Answer = Callable[[h11.Request], Response]

CONNECTIONS_MAX = 64
STAY_SECONDS = 0.5
LINGER_SECONDS = 1
ACCEPT_AGAIN_SECONDS = 0.1
HEAD_BYTES_MAX = 16 * 1024
_RECEIVE_BYTES = 16 * 1024
_CHUNK_COST_BYTES: Final = 256
"""What each piece of a body counts at least. Parsing many tiny chunks would hold up the server's loop."""
_log: Final = logging.getLogger(__name__)
_is_host: Final = re.compile(rb"[^\s/?#@,<>\"]*").fullmatch


@attrs.frozen(slots=True)
class _LimitedListener(trio.abc.Listener[trio.SocketStream]):
    """A listener that accepts a connection only when there is a free slot. Its socket belongs to somebody else."""

    listener: trio.SocketListener
    slots: ConnectionSlots

    async def accept(self) -> trio.SocketStream:
        """See :class:`trio.abc.Listener`."""
        while True:
            await self.slots.wait_for_slot()
            try:
                return await self.listener.accept()
            except OSError as error:  # Too many open files, usually.
                _log.warning("can't accept HTTP connections", extra={"why": error.strerror})
                await trio.sleep(ACCEPT_AGAIN_SECONDS)

    async def aclose(self) -> None:
        """Leave the socket open."""
        await trio.lowlevel.checkpoint()


async def serve_http(
    listeners: Iterable[socket.socket],
    answer: Answer,
    connections: trio.Nursery,
    tls: TlsPort | None = None,
    limits: ConnectionLimits | None = None,
) -> None:
    """Accept connections until cancelled, and serve them in the given nursery. The listening sockets stay open."""
    slots = ConnectionSlots(CONNECTIONS_MAX, STAY_SECONDS)
    limits = limits or ConnectionLimits()
    retry = {"Retry-After": str(RETRY_SECONDS), "Connection": "close"}
    too_many = problem(HTTPStatus.SERVICE_UNAVAILABLE, limits.why_too_many, retry)

    async def serve(stream: trio.SocketStream) -> None:
        address = other_machine(stream.socket)
        respond = (lambda _: too_many) if limits.is_full(address) else answer
        limits.add(address)
        try:
            with slots.occupy():
                await serve_connection(stream if tls is None else await _encrypted(stream, tls), respond)
        finally:
            limits.remove(address)
            stream.socket.close()

    limited = [_LimitedListener(trio.SocketListener(trio.socket.from_stdlib_socket(each)), slots) for each in listeners]
    await trio.serve_listeners(serve, limited, handler_nursery=connections)


async def _encrypted(stream: trio.SocketStream, tls: TlsPort) -> trio.abc.Stream:
    """Return the stream with TLS, unless the client doesn't use it and needn't."""
    with trio.move_on_after(REQUEST_SECONDS), suppress(OSError):  # The stream reports a reset, too.
        beginning = await stream.socket.recv(1, socket.MSG_PEEK)
        if tls.allow_plain and beginning != bytes([FIRST_RECORD]):
            return stream
    return trio.SSLStream(stream, tls.context, server_side=True, https_compatible=True)


async def serve_connection(stream: trio.abc.Stream, answer: Answer) -> None:
    """Answer the requests of one connection until it ends, breaks or times out; then close it."""
    connection = new_parser(HEAD_BYTES_MAX)
    try:
        async with stream:
            goes_on = True
            while goes_on:
                with trio.move_on_after(REQUEST_SECONDS) as timeout:
                    goes_on = await serve_request(connection, stream, answer)
                if timeout.cancelled_caught:
                    break
            with trio.move_on_after(LINGER_SECONDS):
                if goes_on and _has_begun(connection):
                    why = f"the request didn't arrive within {REQUEST_SECONDS:g} s\n"
                    await _send(connection, stream, Response(HTTPStatus.REQUEST_TIMEOUT, why.encode()))
                if isinstance(stream, trio.abc.HalfCloseableStream):
                    await stream.send_eof()
                while await stream.receive_some(_RECEIVE_BYTES):
                    pass
    except (trio.BrokenResourceError, trio.ClosedResourceError):
        return  # only this connection is affected


def _has_begun(connection: h11.Connection) -> bool:
    """Tell whether a part of a request has arrived, and no part of the response has been sent."""
    if connection.our_state is h11.IDLE:
        return bool(connection.trailing_data[0])
    return connection.our_state is h11.SEND_RESPONSE


async def serve_request(connection: h11.Connection, stream: trio.abc.Stream, answer: Answer) -> bool:
    """Answer one request; return whether the connection can carry another."""
    request: h11.Request | None = None
    body_bytes = 0
    try:
        while not isinstance(event := await _next_event(connection, stream), h11.EndOfMessage):
            if event is None:
                return False
            if isinstance(event, h11.Request):
                request = event
                if not _is_host(dict(request.headers).get(b"host", b"")):
                    raise h11.RemoteProtocolError("invalid Host header")
            elif (body_bytes := body_bytes + max(len(event.data), _CHUNK_COST_BYTES)) > UNAUTHENTICATED_BYTES_MAX:
                break
    except h11.RemoteProtocolError as error:
        if connection.our_state in {h11.IDLE, h11.SEND_RESPONSE}:
            # The error may be in the body of a HEAD request, whose response has no body.
            method = b"GET" if request is None else request.method
            why = str(error).partition(": bytearray")[0]  # h11 quotes what the client has sent.
            await _send(connection, stream, Response(HTTPStatus(error.error_status_hint), f"{why}\n".encode()), method)
        return False
    assert request is not None, "h11 returns a Request before its EndOfMessage"
    await _send(connection, stream, answer(request), request.method)
    if connection.our_state is not h11.DONE or connection.their_state is not h11.DONE:
        return False
    connection.start_next_cycle()
    return True


async def _next_event(
    connection: h11.Connection, stream: trio.abc.Stream
) -> h11.Request | h11.Data | h11.EndOfMessage | None:
    """Receive the next event of a request; None if the client has closed the connection.

    Raises:
        h11.RemoteProtocolError: the client sent something else than HTTP.
    """
    while True:
        event = connection.next_event()
        if event is h11.NEED_DATA:
            if connection.they_are_waiting_for_100_continue:
                proceed = h11.InformationalResponse(status_code=100, headers=[], reason=b"Continue")
                await stream.send_all(connection.send(proceed))
            await _receive(connection, stream)
        elif isinstance(event, (h11.Request, h11.Data, h11.EndOfMessage)):
            return event
        elif isinstance(event, h11.ConnectionClosed) or event is h11.PAUSED:
            return None


async def _receive(connection: h11.Connection, stream: trio.abc.Stream) -> None:
    """Receive more. Skip empty lines before a request, and recognise other protocols by their first line.

    Raises:
        h11.RemoteProtocolError: it isn't HTTP.
    """
    data = bytes(await stream.receive_some(_RECEIVE_BYTES))
    is_first = connection.their_state is h11.IDLE
    if data and is_first and not connection.trailing_data[0]:
        data = data.lstrip(b"\r\n")
        if not data:
            return
    connection.receive_data(data)
    if is_first and is_other_protocol(connection.trailing_data[0]):
        raise h11.RemoteProtocolError(NOT_HTTP)


async def _send(
    connection: h11.Connection, stream: trio.abc.Stream, response: Response, method: bytes = b"GET"
) -> None:
    """Send a response in one piece, without its body if the method is HEAD."""
    headers = [
        ("Date", formatdate(usegmt=True)),
        ("Content-Type", response.content_type),
        ("Content-Length", str(len(response.body))),
        ("Cache-Control", "no-store"),
        *response.headers.items(),
    ]
    if connection.their_state is not h11.DONE:
        headers.append(("Connection", "close"))
    head = h11.Response(status_code=response.status, headers=headers, reason=response.status.phrase.encode())
    parts = [connection.send(head)]
    if method != b"HEAD":
        parts.append(connection.send(h11.Data(data=response.body)))
    parts.append(connection.send(h11.EndOfMessage()))
    await stream.send_all(b"".join(part for part in parts if part))
