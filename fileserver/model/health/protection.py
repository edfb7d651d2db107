"""How each server protects data on its disk and on its client ports, and what follows for the cluster. Pure.

Every server stores and serves every file, so a promise to a client holds only if all members keep it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import attrs

from fileserver.config import ClusterConfig
from fileserver.model.health.status import MemberStatus

CLIENT_PORTS: Final = ("client", "http", "memcached", "s3")


@attrs.frozen(kw_only=True)
class DeclaredProtection:
    """What a server declares. The defaults stand for a server that has declared nothing."""

    encrypted_disks: bool | None = None
    plain_ports: tuple[str, ...] | None = None
    """The client ports that accept connections without TLS."""

    @classmethod
    def of(cls, config: ClusterConfig, server_id: int) -> DeclaredProtection:
        """Return what a server's own configuration says."""
        ports = [port for port in CLIENT_PORTS if port in config.server(server_id).addresses]
        plain_ports = tuple(port for port in ports if _accepts_plain(config, port))
        return cls(encrypted_disks=config.encrypted_disks, plain_ports=plain_ports)

    @classmethod
    def parse(cls, fields: object) -> DeclaredProtection:
        """Read a JSON object. Ignore the fields of later releases, and treat anything invalid as no declaration."""
        match fields:
            case {"encrypted_disks": bool(encrypted), "plain_ports": list(ports)}:
                return cls(encrypted_disks=encrypted, plain_ports=tuple(map(str, ports)))
            case {"encrypted_disks": bool(encrypted)}:
                return cls(encrypted_disks=encrypted)
        return cls()

    @property
    def promises_anything(self) -> bool:
        """Whether the server encrypts its disk or all connections. Only then does it need to know about the others."""
        return bool(self.encrypted_disks) or self.plain_ports == ()


def _accepts_plain(config: ClusterConfig, port: str) -> bool:
    tls = config.tls_of(port)
    return tls is None or tls.allow_plain


def all_disks_encrypted(members: Sequence[MemberStatus]) -> bool:
    """Return whether every member declares its disk encrypted."""
    return bool(members) and all(member.encrypted_disks for member in members)


def describe_plain_ports(members: Sequence[MemberStatus]) -> str | None:
    """Name the ports of the first member that is known to accept plain connections, or return None."""
    for member in members:
        if ports := member.plain_ports:
            noun = "port" if len(ports) == 1 else "ports"
            listed = ", ".join(_with_address(member, port) for port in ports)
            return f"server {member.id} accepts connections without TLS on the {noun} {listed}"
    return None


def _with_address(member: MemberStatus, port: str) -> str:
    address = member.json.get(port)
    return f"{port} ({address})" if address else port


def why_not_tls_only(members: Sequence[MemberStatus]) -> str | None:
    """Return why a client might reach the cluster without TLS; None if it can't."""
    if why := describe_plain_ports(members):
        return why
    for member in members:
        if member.plain_ports is None:
            return f"server {member.id} hasn't reported whether its ports require TLS, so start or upgrade it"
    return None
