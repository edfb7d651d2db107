"""What the kernel knows about a server's connections, and how ports are set aside for servers."""

from __future__ import annotations

import socket
import struct
import sys
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop

    from raftnode.network.tls.tls_socket import TlsSocket

_TRANSFERRED: Final = struct.Struct("120xQQ")
"""``tcpi_bytes_acked`` and ``tcpi_bytes_received`` in Linux's ``tcp_info``."""
_SILENCES: Final = struct.Struct("44xI4xI")
"""``tcpi_last_data_sent`` and ``tcpi_last_data_recv`` in Linux's ``tcp_info``."""
_TCP_ESTABLISHED: Final = 1
_TCP_TIMEOUT_MS_MAX: Final = 2**31 - 1
_TRANSIT_SECONDS: Final = 1.0

_reserved_ports: Final[set[int]] = set()


def transferred_bytes(connection: socket.socket | TlsSocket) -> int | None:
    """Return a connection's traffic in both directions; None unless it is TCP on Linux."""
    if sys.platform == "linux":
        with suppress(OSError, struct.error):
            info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TRANSFERRED.size)
            return int(sum(_TRANSFERRED.unpack(info)))
    return None


def silent_ms(connection: socket.socket) -> int:
    """Return for how long no data has moved; 0 unless it is an open TCP connection on Linux."""
    if sys.platform == "linux":
        with suppress(OSError, ValueError):
            info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _SILENCES.size)
            return int(min(_SILENCES.unpack(info)))
    return 0


def has_peer_closed(connection: socket.socket) -> bool:
    """Return whether the peer's close or reset has arrived, even behind unread input. Only Linux can tell."""
    if sys.platform == "linux":
        with suppress(OSError, ValueError):
            state = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0]
            return state != _TCP_ESTABLISHED
    return False


def drop_if_unread(connection: socket.socket, seconds: float) -> None:
    """Let the kernel drop a client that leaves its output unread for this long. Only Linux can do that."""
    if sys.platform == "linux":
        timeout_ms = min(round(seconds * 1000), _TCP_TIMEOUT_MS_MAX)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, timeout_ms)


def limit_unsent(connection: socket.socket, size_bytes: int) -> None:
    """Let the kernel take only this much output beyond what is in flight, if it has that option."""
    if sys.platform != "win32":
        with suppress(OSError, AttributeError):
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, size_bytes)


def protect_in_transit(passed: socket.socket, loop: AbstractEventLoop) -> None:
    """Let a socket that was just sent to another process survive being closed here.

    macOS may disconnect a socket whose last descriptor is closed before the receiver has taken it out of the message.
    """
    if sys.platform == "darwin":
        loop.call_later(_TRANSIT_SECONDS, passed.dup().close)


def reserve_port(stack: ExitStack) -> int:
    """Return a free port of 127.0.0.1, which stays reserved until the stack is closed, even while its server is down.

    Linux gives the port of a bound socket neither to outgoing connections nor to others who ask for a free one. But
    with SO_REUSEADDR the server can bind it too, because this socket never listens. macOS would refuse the server, so
    there the reservation holds only within this process.
    """
    while True:
        placeholder = stack.enter_context(socket.socket())
        placeholder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        placeholder.bind(("127.0.0.1", 0))
        port: int = placeholder.getsockname()[1]
        if sys.platform != "linux":
            placeholder.close()
        if port not in _reserved_ports:
            _reserved_ports.add(port)
            stack.callback(_reserved_ports.discard, port)
            return port


def claim_address(stack: ExitStack, name: str, address: tuple[str, int]) -> None:
    """Keep other processes from claiming a TCP address until the stack is closed, but let servers listen on it.

    The claim is an abstract socket with this name on Linux, and the UDP port of the same number elsewhere.

    Raises:
        OSError: with EADDRINUSE if the address is claimed already.
    """
    if sys.platform == "linux":
        stack.enter_context(socket.socket(socket.AF_UNIX)).bind(f"\0{name}")
    else:
        family, kind, _, _, where = socket.getaddrinfo(*address, type=socket.SOCK_DGRAM)[0]
        stack.enter_context(socket.socket(family, kind)).bind(where)
