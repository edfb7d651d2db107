"""Lookups and connections for the client, which must also work in the forked workers of gunicorn or Celery.

Apple's ``getaddrinfo`` checks whether an IPv4 address needs NAT64, with a framework that can crash after a fork. It
does so even for a numeric address. It skips the check with AI_NUMERICHOST, and if each family is asked for separately.
"""

from __future__ import annotations

import socket
import sys
from typing import Any


def addresses_of(host: str) -> list[str]:
    """Return the IP addresses of a host. Raises OSError and UnicodeError."""
    if sys.platform == "darwin":
        found = []
        for family in socket.AF_INET, socket.AF_INET6:
            try:
                # Any flag disables Apple's default, which maps IPv4 addresses to IPv6 and then checks them.
                found += socket.getaddrinfo(host, None, family, socket.SOCK_STREAM, flags=socket.AI_CANONNAME)
            except socket.gaierror:
                if family == socket.AF_INET6 and not found:
                    raise
    else:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    return list(dict.fromkeys(str(place[0]) for *_, place in found))


def connect_to_ip(ip: str, port: int, timeout: float | None) -> socket.socket:
    """Return a TCP connection to a numeric address. Raises OSError."""
    # Given text, `socket` would load the codec for international names, which an IP address doesn't need.
    host: Any = ip.encode() if ip.isascii() else ip
    if sys.platform == "darwin":
        found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
        family, kind, _, _, address = found[0]
        connection = socket.socket(family, kind)
        try:
            connection.settimeout(timeout)
            connection.connect(address)
        except BaseException:
            connection.close()
            raise
        return connection
    else:
        return socket.create_connection((host, port), timeout=timeout)
