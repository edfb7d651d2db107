"""Where a client comes from, for two rules that the server and its gateway both enforce.

- A cluster without users serves only its own machine and those of its members, unless it was opened. The container
  image can't recognize those, so there it serves only the operator.
- An *external* client, whose request has come through a proxy or from a public address, learns nothing about the
  cluster without signing in.

Proxy headers can only take privileges away, so it doesn't matter that any client can send them.
"""

from __future__ import annotations

import math
import os
import socket
import time
from collections.abc import Iterable, Mapping
from functools import lru_cache
from ipaddress import IPv4Address, IPv6Address, ip_network
from typing import Final

from fileserver.config.addresses import Address, ip_of, resolve
from fileserver.host.process.programs import is_in_image
from fileserver.model.health.status import ServerStatus
from raftnode.network.tls.tls_socket import TlsSocket

OPEN_VARIABLE: Final = "QUINTET_OPEN"
"""Carries the option ``--open`` to the servers of a local cluster, and to the gateway."""

_PRIVATE_IPV4: Final = "127.0.0.0/8 10.0.0.0/8 172.16.0.0/12 192.168.0.0/16 169.254.0.0/16 100.64.0.0/10"
_PRIVATE_IPV6: Final = "::1/128 fc00::/7 fe80::/10"
_PRIVATE_NETWORKS: Final = tuple(map(ip_network, f"{_PRIVATE_IPV4} {_PRIVATE_IPV6}".split()))
"""Python's ``is_private`` depends on its version, and includes ranges that lead to the internet, such as 6to4."""
_FOUND_SECONDS: Final = 60.0
_MISSING_SECONDS: Final = 1.0


def is_open() -> bool:
    """Return whether this process, or the one that started it, was given ``--open``."""
    return os.environ.get(OPEN_VARIABLE) == "1"


def is_proxied(headers: Mapping[str, str]) -> bool:
    """Return whether a proxy has passed a request on. The names of the headers are in lower case."""
    return "forwarded" in headers or "via" in headers or "x-forwarded-" in " ".join(headers)


def is_external(address: str, headers: Mapping[str, str]) -> bool:
    """Return whether a request may come from the internet. A client without an address has disconnected already."""
    return is_proxied(headers) or (bool(address) and not is_private(address))


def is_private(address: str) -> bool:
    """Return whether an IP address is private or loopback; False for a host name."""
    ip = _parse(address)
    return ip is not None and any(ip in network for network in _PRIVATE_NETWORKS)


def is_remote(client: socket.socket | TlsSocket) -> bool:
    """Return whether a client may be on another machine."""
    try:
        peer = client.getpeername()
        if not isinstance(peer, tuple):
            return False
        if is_in_image():
            return True
        if peer[0] == client.getsockname()[0]:
            return False
    except OSError:  # The client has disconnected, but its requests can still be read.
        return True
    ip = _parse(peer[0])
    return ip is None or not ip.is_loopback


@lru_cache(maxsize=256)
def _parse(address: str) -> IPv4Address | IPv6Address | None:
    """Parse an address without its zone. A socket for both families reports IPv4 clients as ``::ffff:10.0.0.1``."""
    ip = ip_of(address.partition("%")[0])
    return (ip.ipv4_mapped or ip) if isinstance(ip, IPv6Address) else ip


class MemberMachines:
    """Caches the IP addresses of the members. In containers, these change while the names stay."""

    def __init__(self) -> None:
        self._addresses: frozenset[IPv4Address | IPv6Address] = frozenset()
        self._resolved_at = -math.inf

    def __contains__(self, address: str) -> bool:
        """Return whether the last `resolve` has found an address."""
        return _parse(address) in self._addresses

    def is_stale_for(self, address: str) -> bool:
        """Return whether to call `resolve` before deciding about an address."""
        age_seconds = time.monotonic() - self._resolved_at
        return age_seconds > (_FOUND_SECONDS if address in self else _MISSING_SECONDS)

    def resolve(self, status: ServerStatus) -> None:
        """Look up the members that a status names. This blocks. In the image, no address is trusted."""
        hosts = () if is_in_image() else _hosts_of(status)
        found = (_parse(address) for host in hosts for address in resolve(host))
        self._addresses = frozenset(filter(None, found))
        self._resolved_at = time.monotonic()


def _hosts_of(status: ServerStatus) -> Iterable[str]:
    addresses = (each for server in status.servers for each in (server.client, server.http, server.peer))
    return {Address.parse(each).host for each in addresses if each}
