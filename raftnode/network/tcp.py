"""Helpers for any TCP socket, used by clients and servers: keepalive probes and self-connections."""

from __future__ import annotations

import errno
import os
import socket
import struct
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import trio  # The client library doesn't need it.

_RESET_ON_CLOSE = struct.pack("ii", 1, 0)
"""``struct linger``: on, with a timeout of 0 seconds."""


def set_tcp_option(sock: socket.socket, name: str, value: int) -> None:
    """Set a TCP option, unless this system lacks it."""
    option = getattr(socket, name, None)
    if option is not None:
        sock.setsockopt(socket.IPPROTO_TCP, option, value)


def enable_keepalive(sock: socket.socket, *, idle_seconds: int, interval_seconds: int, probes: int) -> None:
    """Detect peers that disappeared without closing the connection, such as a machine that lost its power.

    After ``idle_seconds`` of silence the system sends a probe every ``interval_seconds``; the connection breaks when
    ``probes`` of them in a row go unanswered. Connections inherit these settings from the listening socket.
    """
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    set_tcp_option(sock, "TCP_KEEPIDLE", idle_seconds)
    set_tcp_option(sock, "TCP_KEEPALIVE", idle_seconds)  # Its name on macOS.
    set_tcp_option(sock, "TCP_KEEPINTVL", interval_seconds)
    set_tcp_option(sock, "TCP_KEEPCNT", probes)


def is_self_connection(sock: socket.socket | trio.socket.SocketType) -> bool:
    """Return whether a TCP socket is connected to itself.

    A connecting socket gets an ephemeral port. If that happens to be the very port it connects to, and no server
    listens there, TCP performs a simultaneous open: the socket connects to itself and reads back what it sends.

    Closing a self-connection frees its port at once. Otherwise the port would stay in TIME_WAIT for a minute, and the
    server that it belongs to couldn't start.

    Raises:
        OSError: the socket isn't connected.
    """
    if sock.getsockname() != sock.getpeername():
        return False
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
    return True


def refuse_self_connection(sock: socket.socket) -> None:
    """Close a TCP socket that is connected to itself; leave any other as it is.

    Raises:
        ConnectionRefusedError: the socket was connected to itself, so no server is listening.
    """
    try:
        if not is_self_connection(sock):
            return
    except OSError:  # Already reset: the caller will notice when using it.
        return
    sock.close()
    raise ConnectionRefusedError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))
