"""Addresses of servers: a host and a port."""

from __future__ import annotations

import socket
from ipaddress import IPv4Address, IPv6Address, ip_address

import attrs

DEFAULT_PORT = 8080
LAST_PORT = 65535
PORTS = ("client", "http", "peer", "memcached", "s3")
"""The keys of a server's addresses."""
ALL_INTERFACES = frozenset({"0.0.0.0", "::"})
"""The hosts that stand for every address of a machine."""
_LONGEST_HOST = 253
_DIGITS_AND_DOTS = frozenset("0123456789.")


def is_host(text: str) -> bool:
    """Whether it can be a host name or an IP address. The resolver would raise other errors than OSError if not."""
    if not 1 <= len(text) <= _LONGEST_HOST or not text.isprintable() or not {" ", "[", "]", "/"}.isdisjoint(text):
        return False
    try:
        if ":" in text:
            IPv6Address(text)
        elif set(text) <= _DIGITS_AND_DOTS:
            IPv4Address(text)
        else:
            text.encode("idna")
    except ValueError:  # UnicodeError, which the encoding raises, is a ValueError.
        return False
    return True


def ip_of(host: str) -> IPv4Address | IPv6Address | None:
    """Return the IP address that a host spells out; None if the host is a name."""
    try:
        return ip_address(host)
    except ValueError:
        return None


def is_loopback(host: str) -> bool:
    """Return whether only this machine can reach a host, as far as that is known without a lookup."""
    ip = ip_of(host)
    return host == "localhost" if ip is None else ip.is_loopback


def resolve(host: str) -> list[str]:
    """Return the IP addresses of a host; an empty list if the resolver fails."""
    try:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except OSError:
        return []
    return [str(socket_address[0]).partition("%")[0] for *_, socket_address in found]


@attrs.frozen(slots=True, order=True)
class Address:
    """A host and a port."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @classmethod
    def parse(cls, text: str) -> Address:
        """Parse ``host:port``, or ``[host]:port`` for IPv6.

        Raises:
            ValueError: the text has another form.
        """
        if "://" in text:
            raise ValueError(f"{text!r} is not host:port (leave out what is before and after it)")
        host, colon, port_text = text.rpartition(":")
        if not colon:
            raise ValueError(f"{text!r} is not host:port")
        if host.startswith("[") and host.endswith("]"):
            host = host[1:-1]
            if ":" not in host:
                raise ValueError(f"{text!r} is not host:port (only IPv6 addresses need brackets)")
        elif ":" in host:
            raise ValueError(f"{text!r} is not host:port (an IPv6 address needs brackets)")
        if not is_host(host):
            raise ValueError(f"{text!r} has an invalid host")
        if not (
            port_text.isascii() and port_text.isdigit() and len(port_text) <= 5 and 1 <= int(port_text) <= LAST_PORT
        ):
            raise ValueError(f"{text!r} needs a port from 1 to {LAST_PORT}")
        return cls(host, int(port_text))


def parse_hosts(text: str) -> tuple[Address, ...]:
    """Parse addresses ``host[:port]``, separated by commas or spaces. Raises ValueError."""

    def with_port(address: str) -> str:
        """A bare number is more likely a port than a host, so it stays an error."""
        is_host = address.endswith("]") or not (":" in address or address.isdigit())
        return f"{address}:{DEFAULT_PORT}" if is_host else address

    return tuple(Address.parse(with_port(each)) for each in text.replace(",", " ").split())
