"""Let a new server use the HTTP or S3 port to which the members have moved, such as 443.

A public name leads to any server, so its clients and share links need the same port on all of them.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

import attrs

from fileserver.config import Address, ServerConfig
from fileserver.config.servers import HTTP_PORT_OFFSET, S3_PORT_OFFSET
from fileserver.host.ports import binding
from fileserver.model.health.status import MemberStatus

_OFFSETS: Final = {"http": HTTP_PORT_OFFSET, "s3": S3_PORT_OFFSET}


def with_moved_ports(
    server: ServerConfig,
    listening: ServerConfig,
    members: Sequence[MemberStatus],
    *,
    is_port_given: bool,
    warn: Callable[[str], object],
) -> ServerConfig:
    """Return the server with each port that all members have moved, if this machine can listen there.

    Args:
        server: the new server, as others reach it.
        listening: the same server, as it listens.
        members: what each running member says about itself.
        is_port_given: whether the user has chosen the client port. One that differs from the members' asks for a
            separate set of ports, so nothing is taken over.
        warn: receives the reason if a port is unusable.
    """
    if is_port_given and any(Address.parse(each.client).port != server.client.port for each in members):
        return server
    for key in _OFFSETS:
        ports = {_moved_port(each, key) for each in members}
        port = ports.pop() if len(ports) == 1 else None
        if port is None:
            continue
        moved = _with_port(listening, key, port)
        try:
            binding.check_free(binding.addresses_of(moved, with_id=False))
        except binding.AddressUnusable as error:
            warn(
                f"warning: the other servers use port {port} for {key.upper()}, but this one keeps "
                f'{server.addresses[key].port}, because it can\'t listen on {error}: fix that, and change "{key}" in '
                "its cluster.json"
            )
        else:
            listening = moved
            server = _with_port(server, key, port)
    return server


def _moved_port(member: MemberStatus, key: str) -> int | None:
    """Return a member's port, unless that follows from its client port."""
    address = member.json.get(key)
    if not address:
        return None
    port = Address.parse(address).port
    return None if port == Address.parse(member.client).port + _OFFSETS[key] else port


def _with_port(server: ServerConfig, key: str, port: int) -> ServerConfig:
    change: dict[str, Any] = {key: Address(server.addresses[key].host, port)}
    return attrs.evolve(server, **change)
