"""A client's socket with its conversation, and whether the client makes progress."""

from __future__ import annotations

import socket
from collections.abc import Callable
from functools import partial
from typing import Any, Final, TypeAlias

from fileserver.platforms import server_sockets
from fileserver.server.frontends.conversation import Conversation
from fileserver.server.frontends.limits import Limits
from raftnode import portable
from raftnode.eventloop.polling import READABLE
from raftnode.network.tls.tls_socket import TlsSocket

ClientSocket: TypeAlias = socket.socket | TlsSocket


class SocketConnection:
    """A client's connection. Times are in seconds of Trio's clock."""

    def __init__(
        self,
        client: ClientSocket,
        converse: Callable[[Callable[[], None]], Conversation[Any]],
        notify: Callable[[int], None],
        now: float,
    ) -> None:
        """``converse`` starts the conversation, given a function that passes the descriptor to ``notify``."""
        self.socket: Final = client
        self.fd: Final = client.fileno()
        self.conversation: Final = converse(partial(notify, self.fd))  # Passing ``self`` would make a cycle.
        self.mask = READABLE
        """What the poller watches the socket for."""
        self.received_at = now
        """When the client last sent something, or the server became ready to receive again."""
        self.sent_at = now
        """When the client last took some of the output."""
        self.queued_bytes = 0
        """How much of the output was in the system's buffers at the last check."""
        self._counted_bytes = 0
        self._counted_at = (-1.0, -1.0)
        self.counted_address = ""
        """Where the client comes from, if connections from there are counted."""
        self.is_relayed = False
        """Whether the gateway is the client. It enforces its own timeouts; its buffering hides client progress."""
        self.is_unauthenticated = False
        """Whether the client may write nothing and hasn't signed in, as of the last review."""
        self.linger_until: float | None = None
        """When to close the socket, after the last reply."""

    def count_bytes(self) -> None:
        """Add the new traffic to the tally. The kernel counts it anyway, so requests needn't."""
        active_at = (self.received_at, self.sent_at)
        if active_at != self._counted_at:
            self._counted_at = active_at
            total_bytes = server_sockets.transferred_bytes(self.socket)
            if total_bytes is not None:  # The gateway's connections aren't TCP.
                self.conversation.tally.size_bytes += total_bytes - self._counted_bytes
                self._counted_bytes = total_bytes

    def check_progress(self, now: float) -> None:
        """Notice that the client reads: it may take minutes to empty the system's buffers before more can be sent."""
        queued_bytes = portable.queued_bytes(self.socket)
        if queued_bytes != self.queued_bytes:
            self.queued_bytes = queued_bytes
            self.sent_at = now
            self.conversation.output.note_progress()

    def is_overdue(self, limits: Limits, now: float, *, must_sign_in: bool) -> bool:
        """Return whether to close the connection: the client doesn't read, or has been idle for too long."""
        conversation = self.conversation
        if self.linger_until is not None:
            return now >= self.linger_until
        if conversation.output.buffers:
            return not self.is_relayed and now - self.sent_at > limits.request_progress_timeout_seconds
        idle_seconds = now - max(self.received_at, self.sent_at)
        if must_sign_in and idle_seconds > limits.sign_in_seconds:
            return conversation.is_idle or conversation.awaits_input
        return 0 < limits.idle_timeout_seconds < idle_seconds and conversation.is_idle

    def has_stalled(self, limits: Limits, now: float) -> bool:
        """Return whether the client has stopped in the middle of a request."""
        if now - max(self.received_at, self.sent_at) <= limits.request_progress_timeout_seconds:
            return False
        return self.conversation.awaits_input and bool(self.mask & READABLE)
