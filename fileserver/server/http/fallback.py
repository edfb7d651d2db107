"""Answers while the gateway doesn't: one request on each connection, which is then closed.

The request's head must arrive and be answered within 10 s. Its body is ignored. Input is discarded for a moment after
the response, since closing the connection earlier could destroy the response.

A port has at most 64 connections. A new one beyond that waits until another ends, or replaces the oldest once that is
half a second old. So idle connections can't keep monitoring out.
"""

from __future__ import annotations

import logging
import socket
from collections.abc import Callable, Iterable
from contextlib import suppress
from http import HTTPStatus
from typing import Final

import trio

from fileserver.host.http.heads import Head
from fileserver.host.http.limits import LINGER_SECONDS, REQUEST_SECONDS, ConnectionLimits
from fileserver.host.http.parser import RequestParser
from fileserver.host.http.probes import response_for, text_response
from fileserver.host.http.responses import Response, head_of
from fileserver.host.ports.listeners import address_of, other_machine
from fileserver.host.ports.perimeter import is_external
from fileserver.host.ports.tls_acceptor import TlsPort
from raftnode.containment import contained
from raftnode.network.sockets.connection_limiter import ConnectionLimiter
from raftnode.network.tls.tls_socket import FIRST_RECORD

Answer = Callable[[Head], Response]

CONNECTIONS_MAX = 64
STAY_SECONDS = 0.5
ACCEPT_AGAIN_SECONDS = 0.1
_RECEIVE_BYTES = 16 * 1024
_log: Final = logging.getLogger(__name__)


def new_limiter() -> ConnectionLimiter:
    """Return the limiter for the connections of one port."""
    return ConnectionLimiter(CONNECTIONS_MAX, STAY_SECONDS)


async def serve_http(
    listeners: Iterable[socket.socket],
    answer: Answer,
    connections: trio.Nursery,
    tls: TlsPort | None = None,
    limits: ConnectionLimits | None = None,
    limiter: ConnectionLimiter | None = None,
    answer_external: Answer | None = None,
) -> None:
    """Accept connections until cancelled, and serve them in the given nursery. The listening sockets stay open.

    Connections outlast the call, so all calls for one port have to share their ``limiter``. External clients get
    ``answer_external`` if it is given.
    """
    limiter = limiter or new_limiter()
    limits = limits or ConnectionLimits()
    too_many = response_for(limits.too_many())

    async def serve(stream: trio.SocketStream) -> None:
        source = address_of(stream.socket)
        address = other_machine(stream.socket)
        is_refused = limits.is_full(address)

        def respond(request: Head) -> Response:
            if is_refused:
                return too_many
            if answer_external is not None and is_external(source, request.headers):
                return answer_external(request)
            return answer(request)

        limits.add(address)
        try:
            with contained("an HTTP connection"), limiter.occupy():
                await serve_connection(stream if tls is None else await _encrypted(stream, tls), respond)
        finally:
            limits.remove(address)
            stream.socket.close()

    async def accept(listener: trio.SocketListener) -> None:
        while True:
            await limiter.wait_for_slot()
            try:
                connections.start_soon(serve, await listener.accept())
            except OSError as error:  # Too many open files, usually.
                _log.warning("can't accept HTTP connections", extra={"why": error.strerror})
                await trio.sleep(ACCEPT_AGAIN_SECONDS)

    async with trio.open_nursery() as nursery:
        for each in listeners:
            nursery.start_soon(accept, trio.SocketListener(trio.socket.from_stdlib_socket(each)))


async def _encrypted(stream: trio.SocketStream, tls: TlsPort) -> trio.abc.Stream:
    """Return the stream with TLS, unless the client doesn't use it and needn't."""
    with trio.move_on_after(REQUEST_SECONDS), suppress(OSError):  # The stream reports a reset, too.
        beginning = await stream.socket.recv(1, socket.MSG_PEEK)
        if tls.allow_plain and beginning != bytes([FIRST_RECORD]):
            return stream
    return trio.SSLStream(stream, tls.context, server_side=True, https_compatible=True)


async def serve_connection(stream: trio.abc.Stream, answer: Answer) -> None:
    """Answer the first request of a connection; then close it."""
    with suppress(trio.BrokenResourceError, trio.ClosedResourceError):  # Only this connection is affected.
        async with stream:
            parser = RequestParser()
            with trio.move_on_after(REQUEST_SECONDS):
                while not (parser.requests or parser.failure):
                    if not (data := await stream.receive_some(_RECEIVE_BYTES)):
                        return
                    parser.feed(bytes(data))
            with trio.move_on_after(LINGER_SECONDS):
                if reply := reply_to(parser, answer):
                    await stream.send_all(reply)
                    if isinstance(stream, trio.abc.HalfCloseableStream):
                        await stream.send_eof()
                    while await stream.receive_some(_RECEIVE_BYTES):
                        pass


def reply_to(parser: RequestParser, answer: Answer) -> bytes:
    """Return the response to all that has arrived in time; nothing if no request has begun."""
    if parser.requests:
        response = answer(parser.requests[0])
    elif parser.failure:
        response = text_response(parser.failure.status, f"{parser.failure.detail}\n")
    elif parser.is_in_head:
        why = f"the request didn't arrive within {REQUEST_SECONDS:g} s\n"
        response = text_response(HTTPStatus.REQUEST_TIMEOUT, why)
    else:
        return b""
    assert isinstance(response.body, bytes), "only the gateway streams"
    is_head = parser.requests[0].method == "HEAD" if parser.requests else parser.is_head_request
    head = head_of(response, ["Cache-Control: no-store", "Connection: close"])
    return head if is_head else head + response.body
