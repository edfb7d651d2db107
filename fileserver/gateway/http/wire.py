"""The lowest layer of an HTTP connection: its socket, flow control, and the state that all other layers share.

The transport's callbacks never answer a request. They record what happened in the `Wire` and call `Wire.wake`. The
connection's task waits in `Wire.next_event` and then checks its condition again, so a spurious wake-up is harmless.
"""

from __future__ import annotations

import asyncio
import math
import socket
import struct
from contextlib import suppress
from enum import Enum, auto
from http import HTTPStatus
from typing import Final

from fileserver.gateway.http.messages import Request
from fileserver.host.http.errors import Problem
from fileserver.host.http.limits import LINGER_SECONDS, UNAUTHENTICATED_BYTES_MAX
from fileserver.host.http.parser import RequestParser
from fileserver.host.ports.tls_acceptor import user_of
from fileserver.platforms import server_sockets
from raftnode import portable

NO_DEADLINE: Final = math.inf
_BUFFER_BYTES: Final = 512 * 1024
"""Stop reading while this much of a body is waiting for the API."""
_UNSENT_BYTES: Final = 64 * 1024
"""A response waits, and counts as unread, beyond this much. The default for TLS is eight times as much."""


class Phase(Enum):
    """What a connection's task is doing, which determines the meaning of its deadline."""

    WAITING = auto()
    """For the head of a request. The deadline is that of an idle connection, or of a head that has begun."""
    ANSWERING = auto()
    """There is a deadline only while the API waits for the body."""
    STREAMING = auto()
    """Sending the pieces of a response. There is a deadline only after the client has closed its side."""
    CLOSING = auto()
    """The task has ended, but the transport may still be sending. With TLS, the deadline counts from its last byte."""


class Wire:
    """A transport, and the requests that have been parsed from it."""

    # Set by `attach`.
    transport: asyncio.Transport
    address: str
    certified_user: bytes
    is_encrypted: bool

    def __init__(self, probe_paths: frozenset[bytes]) -> None:
        self.parser: Final = RequestParser()
        self.phase = Phase.WAITING
        self.deadline = NO_DEADLINE
        self.request: Request | None = None
        """The request that is being answered."""
        self.must_close = False
        """Whether the current response is the last one."""
        self.has_eof = False
        """Whether the client has stopped sending. It may still be reading."""
        self.has_user = False
        """Whether any request so far was authenticated."""
        self.has_uploaded = False
        """Whether a large upload has succeeded. Later ones then needn't pause until their sender is identified."""
        self.is_lost = False
        self.is_reading = True
        self.is_writable = True
        self.tls_buffer_bytes = 0
        """An estimate of how much the TLS buffers have grown. They never shrink."""
        self.uncounted_bytes = 0
        """Traffic in both directions that isn't in the ledger yet."""
        self._probe_paths: Final = probe_paths
        self._new_future: Final = asyncio.get_running_loop().create_future
        self._waiters: list[asyncio.Future[None]] = []  # Two at most, as the API may receive in a task of its own.

    def attach(self, transport: asyncio.Transport, unread_seconds: float) -> None:
        """Configure a new transport, and identify its client."""
        self.transport = transport
        transport.set_write_buffer_limits(_UNSENT_BYTES)
        server_sockets.drop_if_unread(transport.get_extra_info("socket"), unread_seconds)
        peer = transport.get_extra_info("peername")
        self.address = peer[0] if peer else ""
        self.certified_user = user_of(transport.get_extra_info("peercert") or {})
        self.is_encrypted = transport.get_extra_info("ssl_object") is not None

    def is_probe(self) -> bool:
        """Return whether the oldest unanswered request is a health probe."""
        requests = self.parser.requests
        return bool(requests) and requests[0].raw_path in self._probe_paths

    # Waiting

    def next_event(self) -> asyncio.Future[None]:
        """Return a future that the next `wake` completes."""
        waiter = self._new_future()
        self._waiters.append(waiter)
        return waiter

    def wake(self) -> None:
        """Wake the tasks that are waiting for `next_event`."""
        waiters = self._waiters
        self._waiters = []
        for waiter in waiters:
            if not waiter.done():
                waiter.set_result(None)

    # Reading and writing

    def parse(self, data: bytes = b"") -> None:
        """Feed the parser, and pause or resume reading. Call this without data after draining the parser."""
        parser = self.parser
        parser.feed(data)
        if parser.failure:
            wants_input = True  # The parser discards it, but only reading reveals when the client closes.
        else:
            body = parser.body
            bytes_max = _BUFFER_BYTES if body.is_wanted or self.has_uploaded else UNAUTHENTICATED_BYTES_MAX
            wants_input = not parser.unparsed and (body.is_complete or body.size_bytes < bytes_max)
        if wants_input == self.is_reading or self.transport.is_closing():
            return
        self.is_reading = wants_input
        if wants_input:
            self.transport.resume_reading()
        else:
            self.transport.pause_reading()

    def refuse_input(self, problem: Problem) -> None:
        """Stop parsing, and wake the task so that it reports the problem to the client."""
        self.parser.stop(problem)
        self.wake()

    def write(self, data: bytes | bytearray) -> None:
        """Send data, unless the transport is closing."""
        if self.transport.is_closing():
            self.must_close = True
        else:
            self.uncounted_bytes += len(data)
            self.transport.write(data)

    async def linger(self, seconds: float, *, ends_on_silence: bool = False) -> None:
        """Discard input until the client closes the connection, for a limited time, or until it pauses.

        Closing a socket with unread input resets the connection, which can destroy a response that the client hasn't
        read yet. Many clients only start reading once they have sent their whole request.
        """
        self.parser.stop(Problem(HTTPStatus.BAD_REQUEST, "the connection is closing"))
        self.parser.drop_bodies()
        self.phase = Phase.ANSWERING
        self.deadline = NO_DEADLINE
        self.parse()
        if self.transport.can_write_eof() and not self.transport.is_closing():
            with suppress(OSError):
                self.transport.write_eof()
        loop = asyncio.get_running_loop()
        deadline = loop.time() + seconds
        with suppress(TimeoutError):
            async with asyncio.timeout_at(deadline) as timeout:
                while not self.has_eof:
                    if ends_on_silence:
                        timeout.reschedule(min(deadline, loop.time() + LINGER_SECONDS))
                    await self.next_event()

    # The kernel's side of the socket

    def is_delivering(self) -> bool:
        """Return whether a response is still in flight. Ask the kernel too, since TLS hides one of its buffers."""
        if not self.is_lost and self.transport.get_write_buffer_size():
            return True
        client = self._socket()
        return client is not None and portable.queued_bytes(client) > 0

    def is_silent_for(self, duration_ms: int) -> bool:
        """Return whether no data has moved for this long. Only the kernel knows, as its buffers hide slow progress."""
        client = self._socket()
        return client is not None and server_sockets.silent_ms(client) >= duration_ms

    def reset_on_close(self, *, is_on: bool) -> None:
        """Choose between a reset and an orderly close. This also applies if the process is killed."""
        client = self._socket()
        if client is not None:
            with suppress(OSError, ValueError):
                client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", is_on, 0))

    def _socket(self) -> socket.socket | None:
        """Return the socket, if any. Using it raises OSError or ValueError if the transport has just closed it."""
        if self.is_lost:
            return None
        client: socket.socket | None = self.transport.get_extra_info("socket")
        return client
