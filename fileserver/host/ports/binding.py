"""Listen on addresses, and check beforehand that this will work."""

from __future__ import annotations

import socket
from collections.abc import Iterable
from contextlib import ExitStack
from typing import Any, Final

import attrs

from fileserver.config import Address, ServerConfig
from fileserver.config.addresses import is_loopback, resolve
from raftnode.network.sockets.listening import EVERYWHERE, SocketAddress, open_sockets, overlap
from raftnode.network.tcp import enable_keepalive

BACKLOG: Final = 1024
PROBE_AFTER_SECONDS: Final = 300
"""After this long without data, TCP checks whether the client still exists."""


class AddressUnusable(Exception):
    """An address can't be listened on. The text is one line that names it."""


def addresses_of(server: ServerConfig, *, with_id: bool = True) -> list[tuple[str, Address]]:
    """Return the addresses that a server listens on, each with a description."""
    names = {"http": "HTTP", "s3": "S3"}
    owner = f" of server {server.server_id}" if with_id else ""
    return [(f"{names.get(key, key)} port{owner}", address) for key, address in server.addresses.items()]


def with_host(server: ServerConfig, host: str) -> ServerConfig:
    """Return the server with the same ports on another host."""
    addresses: dict[str, Any] = {key: Address(host, address.port) for key, address in server.addresses.items()}
    return attrs.evolve(server, **addresses)


def check_free(addresses: Iterable[tuple[str, Address]]) -> None:
    """Check that all addresses can be listened on at the same time, by binding to them without listening.

    Raises:
        AddressUnusable: an address is in use, isn't this machine's, or is the same as an earlier one.
    """
    bound: list[tuple[SocketAddress, str]] = []
    with ExitStack() as stack:
        for purpose, address in addresses:
            try:
                sockets = open_sockets(address.host, address.port, backlog=None)
            except OSError as error:
                raise AddressUnusable(f"{address}: {error.strerror or error} ({purpose})") from error
            for each in sockets:
                stack.enter_context(each)
                place = each.getsockname()
                if other := next((name for earlier, name in bound if overlap(place, earlier)), None):
                    raise AddressUnusable(f"{address} ({purpose}) takes the same port as {other}")
                bound.append((place, f"{address} ({purpose})"))


def unreachable_from(server: ServerConfig, servers: Iterable[ServerConfig]) -> str | None:
    """Return why servers on other machines can't connect to this one; None if they can, or if there are none.

    Debian's installer maps a machine's own name to 127.0.1.1 in /etc/hosts. A server that listens on that name is only
    reachable from its own machine, although all other machines know the right address.
    """
    own = [] if server.peer.host == EVERYWHERE else resolve(server.peer.host)
    if not own or not all(is_loopback(host) for host in own):
        return None
    for other in servers:
        if any(not is_loopback(host) and not _is_local(host) for host in resolve(other.peer.host)):
            return f"{server.peer} is {own[0]} on this machine, where server {other.server_id} can't reach it"
    return None


def _is_local(host: str) -> bool:
    """Whether the IP address belongs to this machine."""
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as trial:
        try:
            trial.bind((host, 0))
        except OSError:
            return False
    return True


def listen(host: str, port: int) -> list[socket.socket]:
    """Listen for clients on each address of a host that works.

    See :func:`raftnode.network.sockets.listening.open_sockets`.

    Raises:
        OSError: the host is unknown, or the port in use.
    """
    sockets = open_sockets(host, port, backlog=BACKLOG)
    for each in sockets:
        enable_keepalive(each, idle_seconds=PROBE_AFTER_SECONDS, interval_seconds=60, probes=3)
    return sockets
