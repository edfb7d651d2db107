"""Listen on every address of a host that works, for clients and servers.

A name can have several addresses, and some of them may not exist on this machine: ``/etc/hosts`` often has ``::1
localhost`` although IPv6 is off, or lists a name twice. As in PostgreSQL and nginx, one address that works is enough.
But a port in use is an error on any address, because clients would reach another program there.
"""

from __future__ import annotations

import errno
import logging
import socket
import time
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, TypeAlias

from raftnode import portable
from raftnode.network.links import Address

SocketAddress: TypeAlias = tuple[Any, ...]
"""What a socket is bound to: host and port, and for IPv6 also flow info and scope id."""
EVERYWHERE: Final = "*"
"""The host that stands for all interfaces, with IPv4 and IPv6 as far as the machine has them."""
RETRY_SECONDS: Final = 5.0
"""How long to wait for a port that is in use by something other than a server."""
_POLL_SECONDS: Final = 0.05
_ALL_INTERFACES: Final = frozenset({"0.0.0.0", "::"})
_LISTENING: Final = "0A"
"""The state TCP_LISTEN in ``/proc/net/tcp``."""

_ERRORS_OF_PORTS: Final = frozenset({errno.EADDRINUSE, errno.EACCES})
"""Errors that other addresses don't make up for."""

_log: Final = logging.getLogger(__name__)


def open_sockets(host: str, port: int, *, backlog: int | None) -> list[socket.socket]:
    """Open a non-blocking socket on each address of a host, and listen. This can block for `RETRY_SECONDS`.

    Linux picks local ports from 32768 up for outgoing connections. If one of them has the port, it is often free again
    a moment later.

    Args:
        host: a name, an IP address, or `EVERYWHERE`.
        port: 0 picks a free port for each address.
        backlog: how many connections can wait to be accepted. None binds the sockets without listening.

    Raises:
        OSError: the host is unknown or none of its addresses works, or the port is in use.
    """
    give_up_at = time.monotonic() + RETRY_SECONDS
    while True:
        try:
            return _open_all(host, port, backlog)
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
            if _has_listener(port):
                raise OSError(errno.EADDRINUSE, f"port {port} is in use") from error
            if time.monotonic() >= give_up_at:
                why = f"port {port} is in use by an outgoing connection: try later, or choose another port below 32768"
                raise OSError(errno.EADDRINUSE, why) from error
        time.sleep(_POLL_SECONDS)


def overlap(one: SocketAddress, other: SocketAddress) -> bool:
    """Return whether two sockets can't listen on both: the same port of the same host, or of all interfaces."""
    host, port, *rest = one
    other_host, other_port, *other_rest = other
    is_any = not _ALL_INTERFACES.isdisjoint({host, other_host})
    is_same_family = len(rest) == len(other_rest)
    return port == other_port and is_same_family and (host == other_host or is_any)


def _open_all(host: str, port: int, backlog: int | None) -> list[socket.socket]:
    sockets: dict[SocketAddress, socket.socket] = {}
    failures: list[tuple[SocketAddress, OSError]] = []
    try:
        name = None if host == EVERYWHERE else host
        found = socket.getaddrinfo(name, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    except UnicodeError as error:
        raise OSError(f"{host!r} is not a valid host name") from error
    for family, _, _, _, where in found:
        if any(overlap(where, other) for other in sockets):
            continue
        try:
            sockets[where] = _open(family, where, backlog)
        except OSError as error:
            if error.errno in _ERRORS_OF_PORTS:
                for each in sockets.values():
                    each.close()
                raise
            failures.append((where, error))
    if not sockets:
        _, first_error = failures[0]
        raise first_error
    if backlog is not None:
        for where, failure in failures:
            address = str(Address(*where[:2]))
            _log.info(
                "not listening on one of the addresses",
                extra={"host": host, "address": address, "why": failure.strerror},
            )
    return [*sockets.values()]


def _open(family: int, where: SocketAddress, backlog: int | None) -> socket.socket:
    opened = socket.socket(family, socket.SOCK_STREAM)
    try:
        opened.setblocking(False)
        opened.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # The last listener may have just closed.
        if family == socket.AF_INET6:
            opened.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)  # Otherwise it takes the IPv4 port as well.
        if portable.LISTENERS_CAN_OVERLAP and where[0] not in _ALL_INTERFACES:
            # Fail if another program listens on all interfaces, instead of silently taking over its clients.
            wildcard = "::" if family == socket.AF_INET6 else "0.0.0.0"
            _open(family, (wildcard, where[1]), backlog=None).close()
        opened.bind(where)
        if backlog is not None:
            opened.listen(backlog)
    except OSError:
        opened.close()
        raise
    return opened


def _has_listener(port: int) -> bool:
    """Whether a socket listens on the port, on any address; True if the system doesn't say."""
    is_known = False
    for name in ("tcp", "tcp6"):
        with suppress(OSError):
            for line in Path("/proc/net", name).read_text(encoding="ascii").splitlines()[1:]:
                _, local, _, state, *_ = line.split()
                if state == _LISTENING and local.endswith(f":{port:04X}"):
                    return True
            is_known = True
    return not is_known
