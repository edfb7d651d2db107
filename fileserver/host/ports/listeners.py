"""The sockets that clients connect to."""

from __future__ import annotations

import errno
import logging
import socket
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

import trio

from raftnode.network.tls.tls_socket import TlsSocket

ACCEPTS_PER_TURN: Final = 4
"""How many clients to accept in one turn, which takes about 0.1 ms."""
LAST_ACCEPTS: Final = 1024
"""How many waiting clients to accept when the listeners are closed."""
PAUSE_SECONDS: Final = 0.1
"""How long to accept nobody after the system ran out of files or memory."""
REFUSED_MAX: Final = 16

_OUT_OF_RESOURCES: Final = (errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOBUFS, errno.ENOSPC)

_log: Final = logging.getLogger(__name__)


class Listeners:
    """Accepts clients, a few at a time.

    Each listener has a task of its own. While the event loop is busy, it lets tasks run about once a millisecond. So
    clients that connect again and again leave most of the time to others.
    """

    def __init__(self, listeners: Sequence[socket.socket], welcome: Callable[[socket.socket, int], None]) -> None:
        """Take over listening sockets.

        ``welcome`` gets the socket of each new client, and the descriptor of the one that accepted it. It may raise
        OSError if the system can't serve one more.
        """
        self._listeners: Final = listeners
        self._welcome: Final = welcome

    async def run(self) -> None:
        """Accept clients until `close`, or until cancelled."""
        async with trio.open_nursery() as nursery:
            for listener in self._listeners:
                nursery.start_soon(self._serve, listener)

    async def _serve(self, listener: socket.socket) -> None:
        with suppress(trio.ClosedResourceError):
            while listener.fileno() >= 0:
                await trio.lowlevel.wait_readable(listener)
                if not self._accept_from(listener, ACCEPTS_PER_TURN):
                    await trio.sleep(PAUSE_SECONDS)

    def _accept_from(self, listener: socket.socket, count_max: int) -> bool:
        """Accept the clients that are waiting. Return False if the system is out of files or memory."""
        for _ in range(count_max):
            try:
                client, _ = listener.accept()
                self._welcome(client, listener.fileno())
            except BlockingIOError:
                break
            except OSError as error:
                if error.errno in _OUT_OF_RESOURCES:
                    _log.warning("out of resources: accepting no connections for a moment", extra={"error": str(error)})
                    return False
                # Otherwise the client disconnected before it was accepted.
        return True

    def close(self) -> None:
        """Accept the clients that are waiting, then close the listening sockets.

        A waiting client may have sent a request already. Closing the listener would reset its connection, and leave it
        in doubt about the outcome.
        """
        for listener in self._listeners:
            if listener.fileno() >= 0:
                self._accept_from(listener, LAST_ACCEPTS)
                trio.lowlevel.notify_closing(listener)
                listener.close()


class _Refused(NamedTuple):
    refused_at: float
    client: socket.socket


class RefusedClients:
    """Tells clients that there are too many connections.

    Closing a socket with unread input resets the connection, and the client could lose the reply. So the sockets of the
    last `REFUSED_MAX` clients stay open for a while, though nobody reads from them.
    """

    def __init__(self) -> None:
        self._sockets: Final[deque[_Refused]] = deque()

    def refuse(self, client: socket.socket, now: float, reply: bytes) -> None:
        """Send a client the reason. Its socket must not block."""
        if len(self._sockets) == REFUSED_MAX:
            self._sockets.popleft().client.close()
        self._sockets.append(_Refused(now, client))
        with suppress(OSError):  # The client has disconnected already.
            client.send(reply)
            client.shutdown(socket.SHUT_WR)

    def close(self, until: float) -> None:
        """Close the sockets of clients refused by that time."""
        while self._sockets and self._sockets[0].refused_at <= until:
            self._sockets.popleft().client.close()


def address_of(client: socket.socket | trio.socket.SocketType | TlsSocket) -> str:
    """Return the IP address of a client; empty if it has none."""
    try:
        peer = client.getpeername()
    except OSError:  # The client has disconnected already.
        return ""
    return str(peer[0]) if isinstance(peer, tuple) else ""


def other_machine(client: socket.socket | trio.socket.SocketType | TlsSocket) -> str:
    """Return the IP address of a client on another machine; empty for others, such as the server's own gateway."""
    address = address_of(client)
    return address if address and address != client.getsockname()[0] else ""
