"""A client connection with its socket: where the client comes from, and whether it makes progress."""

from __future__ import annotations

import fcntl
import logging
import socket
import sys
import termios
from collections import deque
from collections.abc import Callable
from typing import Any, Final, TypeAlias

from fileserver.connections.access import signed_in_user
from fileserver.connections.backend import Failure, FailureKind
from fileserver.connections.limits import Limits
from fileserver.connections.requests.connection import Connection
from fileserver.connections.requests.conversation import Conversation
from fileserver.connections.requests.open_batches import OpenBatches
from fileserver.connections.requests.reading import StoreReader
from fileserver.connections.sockets.pace import Pace
from raftnode.eventloop.polling import READABLE
from raftnode.network.tls.tls_socket import TlsSocket

ClientSocket: TypeAlias = socket.socket | TlsSocket

_CRASHED: Final = Failure(FailureKind.OUTCOME_UNKNOWN, "this is a bug in the server, which has logged it in server.log")
_log: Final = logging.getLogger(__name__)


class SocketConnection(Conversation[Any]):
    """A conversation with its socket. Times are in seconds of Trio's clock."""

    __slots__ = (
        "counted_address",
        "fd",
        "linger_until",
        "mask",
        "original_address",
        "pace",
        "queued_bytes",
        "received_at",
        "sent_at",
        "socket",
    )

    def __init__(
        self,
        client: ClientSocket,
        batches: OpenBatches,
        reader: StoreReader,
        updated: deque[Any],
        max_file_bytes: int,
        now: float,
        **options: Any,
    ) -> None:
        """``options`` are those of the protocol."""
        super().__init__(batches, reader, updated, max_file_bytes, **options)
        self.socket: Final = client
        self.fd: Final = client.fileno()
        self.mask = READABLE
        """What the poller watches the socket for."""
        self.received_at = now
        """When the client last sent something, or the server became ready to receive again."""
        self.sent_at = now
        """When the client last took some of the output."""
        self.queued_bytes = 0
        """How much of the output was in the system's buffers at the last check."""
        self.counted_address = ""
        """Where the client comes from, if connections from there are counted."""
        self.original_address = ""
        """Where the client comes from, if it is connected to another process of this server."""
        self.pace: Final = Pace()
        """Whether the server has to leave time to others."""
        self.linger_until: float | None = None
        """When to close the socket, after the last reply."""

    @property
    def address(self) -> str:
        """The IP address of the client; empty if it has none."""
        if self.original_address:
            return self.original_address
        try:
            peer = self.socket.getpeername()
        except OSError:  # The client has disconnected.
            return ""
        return str(peer[0]) if isinstance(peer, tuple) else ""

    def crashed(self, error: Exception) -> None:
        """Log a bug, and close this connection. Nobody knows which of its requests have had an effect."""
        _log.error("a request has failed because of a bug", exc_info=error, extra={"address": self.address})
        self._send(_CRASHED.reply())
        self._drop_input()
        self._reads.clear()
        self._under_way = 1  # Nothing more is begun.
        self.closing = True
        self._updated.append(self)

    def check_progress(self, now: float) -> None:
        """Notice that the client reads: it may take minutes to empty the system's buffers before more can be sent."""
        queued_bytes = int.from_bytes(fcntl.ioctl(self.fd, termios.TIOCOUTQ, bytes(4)), sys.byteorder)
        if queued_bytes != self.queued_bytes:
            self.queued_bytes = queued_bytes
            self.sent_at = now

    def is_overdue(self, limits: Limits, now: float, *, must_sign_in: bool = False) -> bool:
        """Return whether to close the connection: the client doesn't read, or has been idle for too long.

        ``must_sign_in`` tells whether clients have to do that before anything else.
        """
        if self.linger_until is not None:
            return now >= self.linger_until
        if self.output:
            return now - self.sent_at > limits.request_progress_timeout_seconds
        idle_seconds = now - max(self.received_at, self.sent_at)
        if must_sign_in and idle_seconds > limits.stranger_seconds and not signed_in_user(self._reader.store, self):
            return self.is_idle or self.awaits_input
        return self.is_idle and 0 < limits.idle_timeout_seconds < idle_seconds

    def has_stalled(self, limits: Limits, now: float) -> bool:
        """Return whether the client has stopped in the middle of a request."""
        if not self.awaits_input or not self.mask & READABLE:
            return False
        return now - max(self.received_at, self.sent_at) > limits.request_progress_timeout_seconds


class LineConnection(SocketConnection, Connection):
    """A connection that speaks the line protocol."""


NewConnection: TypeAlias = Callable[[ClientSocket, OpenBatches, StoreReader, deque[Any], int, float], SocketConnection]
"""Makes the connection of a new client; has the parameters of a `SocketConnection`."""
