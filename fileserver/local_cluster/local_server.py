"""A server on this machine, as ``bin/fs`` sees it: where it listens, and what its operator needs to connect.

A server records this in ``contact.json`` in its directory when it starts. The directory is the only place that every
server can write to: under systemd and in containers there is no home directory.
"""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path
from typing import Final

from fileserver.config import Address, ConfigError
from fileserver.config.addresses import is_loopback, resolve
from fileserver.host.state_format import CLUSTER_ID_NAME, CONTACT_NAME, content_of
from fileserver.model.values import frozen
from raftnode.network.tls.files import TlsFiles

_LOOPBACK_OF: Final = {"*": "127.0.0.1", "0.0.0.0": "127.0.0.1", "::": "::1"}
"""Where to connect to a server that listens on all interfaces."""


def reachable_at(listening: Address) -> Address:
    """Return where a client on this machine reaches a listening socket."""
    return Address(_LOOPBACK_OF.get(listening.host, listening.host), listening.port)


@frozen
class LocalServer:
    """A server whose directory the caller can read."""

    directory: Path
    configured: Address
    """The client address in the configuration."""
    listening: Address
    """The address that it listens on, which differs only with ``--listen``."""
    tls: TlsFiles | None
    """The files that a client on this machine needs."""
    ports: tuple[int, ...] = ()
    """All ports that it listens on. Releases before 0.10.0 didn't record them."""
    http: Address | None = None
    """Where a container's health check reaches the HTTP port. Releases before 0.14.0 didn't record it."""
    http_has_tls: bool = False

    @classmethod
    def read(cls, directory: Path) -> LocalServer | None:
        """Return the server in a directory; None if it has no server, or the caller may not read its files."""
        with suppress(OSError, ValueError, KeyError, TypeError, AttributeError):
            contact = json.loads(content_of((directory / CONTACT_NAME).read_bytes()))
            tls = contact["tls"] and TlsFiles(*contact["tls"])
            ports = tuple(contact.get("ports", ()))
            configured = Address.parse(contact["configured"])
            listening = Address.parse(contact["listening"])
            http = Address.parse(contact["http"]) if contact.get("http") else None
            return cls(directory, configured, listening, tls, ports, http, contact.get("http_has_tls", False))
        return None

    def write(self) -> None:
        """Record the server in its directory. Raises OSError."""
        from fileserver.server.directory import state_files  # noqa: PLC0415 - clients only read

        tls = self.tls and [each and str(each.absolute()) for each in (self.tls.cert, self.tls.key, self.tls.ca)]
        contact = {
            "configured": str(self.configured),
            "listening": str(self.listening),
            "tls": tls,
            "ports": self.ports,
            "http": self.http and str(self.http),
            "http_has_tls": self.http_has_tls,
        }
        state_files.write(self.directory / CONTACT_NAME, json.dumps(contact) + "\n")

    @property
    def address(self) -> Address:
        """Where to connect. Behind a NAT the configured address may be unreachable, but certificates name only that."""
        if self.tls is not None:
            return self.configured
        return reachable_at(self.listening)

    def cluster(self) -> tuple[Address, ...]:
        """Return the client addresses of its cluster, its own first."""
        from fileserver.server.directory import members_file  # noqa: PLC0415 - it takes time, and few need it

        members = None
        with suppress(OSError, ConfigError):
            members = members_file.read(self.directory, None)
        others = [] if members is None else [each.client for each in members.servers.values()]
        return (self.address, *(each for each in others if each not in (self.configured, self.address)))

    def cluster_id(self) -> str | None:
        """Return the id of its cluster as the status shows it; None if the directory doesn't tell."""
        with suppress(OSError, ValueError):
            stored = int(content_of((self.directory / CLUSTER_ID_NAME).read_bytes()))
            return f"{stored:x}"
        return None

    def is_at(self, address: Address) -> bool:
        """Return whether an address leads to this server and no other, so that it is safe to send its token there."""
        if address.port != self.listening.port:
            return False
        if address in (self.configured, self.listening, self.address):
            return True
        named = {*resolve(address.host)}
        own = {*resolve(self.listening.host), *resolve(self.configured.host)}
        if self.listening.host in _LOOPBACK_OF:
            own |= set(filter(is_loopback, named))
        # `localhost` often stands for both 127.0.0.1 and ::1, and the server listens on one of them.
        return not named.isdisjoint(own) and all(each in own or is_loopback(each) for each in named)
