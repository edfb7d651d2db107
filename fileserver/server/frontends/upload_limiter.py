"""Limits how many connections send large content at a time.

However small its share of the staging memory, an upload takes a few pieces while it is being received, and a thousand
of them would fill a small machine. So the others wait in order of arrival, and their content stays in the kernel.

A turn lasts until the connection gets a reply. While others wait, it also ends after `TURN_SECONDS`, and the upload
queues again with its next input. So slow or silent clients block nobody, and no upload is refused or cut.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from fileserver.server.frontends.socket_connection import SocketConnection

TURN_SECONDS: Final = 2.0
_SHORT_BYTES: Final = 8 * 1024
"""Requests up to this size never wait, even if they arrive in parts."""


def is_in_long_request(connection: SocketConnection) -> bool:
    """Return whether a client is in the middle of content that is too small for a staging, but adds up in a crowd."""
    parser = connection.conversation.input.parser
    # Unauthenticated clients have their own budget, and must not take the turns of users.
    return parser.held_bytes > _SHORT_BYTES and parser.in_request and not connection.is_unauthenticated


class UploadLimiter:
    """The connections of one client loop that have a turn, and those that wait for one."""

    def __init__(self, count: int, wake: Callable[[int], None]) -> None:
        """``wake`` gets the descriptor of each connection that stops waiting."""
        self._count: Final = count
        self._wake: Final = wake
        self.began_at: Final[dict[SocketConnection, float]] = {}
        """When each current turn began."""
        self.waiting: Final = OrderedDict[SocketConnection, None]()

    def may_receive(self, connection: SocketConnection, now: float) -> bool:
        """Return whether to receive from an upload whose socket is ready. If not, it waits for a turn."""
        if connection in self.began_at or connection.is_relayed:  # The gateway has its own queue.
            return True
        if connection in self.waiting:  # Its socket isn't polled for input, so it has been reset or closed.
            return True
        if len(self.began_at) >= self._count:
            self.waiting[connection] = None
            return False
        self.began_at[connection] = now
        return True

    def release(self, connection: SocketConnection, now: float) -> None:
        """Pass a connection's turn on, if it has one."""
        if self.began_at.pop(connection, None) is not None and self.waiting:
            successor, _ = self.waiting.popitem(last=False)
            self.began_at[successor] = now
            self._wake(successor.fd)

    def forget(self, connection: SocketConnection, now: float) -> None:
        """Stop counting a connection that is closed."""
        self.waiting.pop(connection, None)
        self.release(connection, now)

    def rotate(self, now: float) -> None:
        """End the turns that have lasted too long while others wait. Call regularly."""
        for connection, began_at in list(self.began_at.items()):
            if not self.waiting or now < began_at + TURN_SECONDS:
                return
            self.release(connection, now)
