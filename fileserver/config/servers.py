"""The servers of a cluster, each with its ports."""

from __future__ import annotations

from typing import Any

import attrs

from fileserver.config.addresses import LAST_PORT, PORTS, Address
from fileserver.config.checks import ConfigError, check_keys, integer, parse_address

HTTP_PORT_OFFSET = 100
MEMCACHED_PORT_OFFSET = 200
S3_PORT_OFFSET = 300
PEER_PORT_OFFSET = 1000


@attrs.frozen(slots=True)
class ServerConfig:
    """One server of the cluster, and the addresses that it listens on."""

    server_id: int
    client: Address
    """For the line protocol."""
    http: Address
    """For files over HTTP, the web page, health checks and metrics."""
    peer: Address
    """For the other servers."""
    memcached: Address | None = None
    """For memcached's protocol, if the server speaks it."""
    s3: Address | None = None
    """For Amazon's S3 API, if the server offers it."""

    @property
    def addresses(self) -> dict[str, Address]:
        """All addresses, by their keys in the file."""
        return {port: address for port in PORTS if (address := getattr(self, port))}

    def to_document(self) -> dict[str, Any]:
        """Return the object that stands for the server in JSON."""
        return {"id": self.server_id, **{key: str(address) for key, address in self.addresses.items()}}


def server_at(server_id: int, client: Address, *, has_memcached: bool) -> ServerConfig:
    """Return a server whose other ports follow from its client port.

    Raises:
        ConfigError: a port would be too high.
    """
    server = server_with_ports(server_id, client.host, client.port, "port")
    memcached = Address(client.host, client.port + MEMCACHED_PORT_OFFSET)
    return attrs.evolve(server, memcached=memcached) if has_memcached else server


def with_s3(server: ServerConfig) -> ServerConfig:
    """Add the S3 port that follows from the client port, unless the server has one.

    Raises:
        ConfigError: the port would be too high.
    """
    if server.s3 is not None:
        return server
    address = Address(server.client.host, server.client.port + S3_PORT_OFFSET)
    if address.port > LAST_PORT:
        why = f'the client port of server {server.server_id} + {S3_PORT_OFFSET} is too high; give it an address "s3"'
        raise ConfigError("s3", why)
    return attrs.evolve(server, s3=address)


def server_with_ports(server_id: int, host: str, port: int, key: str) -> ServerConfig:
    """Return a server whose HTTP port and peer port follow from its client port."""
    bracketed = f"[{host}]" if ":" in host and not host.startswith("[") else host
    addresses = (
        parse_address(key, f"{bracketed}:{each}") for each in (port, port + HTTP_PORT_OFFSET, port + PEER_PORT_OFFSET)
    )
    return ServerConfig(server_id, *addresses)


def parse_server_id(key: str, value: Any) -> int:
    """Check the id of a server."""
    return integer(key, value, least=1, most=1_000_000)


def parse_servers(key: str, value: Any) -> tuple[ServerConfig, ...]:
    """Parse the list of servers, as JSON has it, and sort it by id.

    Raises:
        ConfigError: the value is something else, or an id or an address is there twice.
    """
    if not isinstance(value, list) or not value:
        raise ConfigError(key, "must be a list of at least one server")
    servers = []
    for position, each in enumerate(value):
        where = f"{key}[{position}]"
        if not isinstance(each, dict):
            raise ConfigError(where, "must be an object")
        check_keys(where, each, required=("id", "client", "http", "peer"), optional=("memcached", "s3"))
        server_id = parse_server_id(f"{where}.id", each["id"])
        addresses = {port: parse_address(f"{where}.{port}", each[port]) for port in PORTS if port in each}
        servers.append(ServerConfig(server_id, **addresses))
    check_servers(tuple(servers))
    return tuple(sorted(servers, key=lambda server: server.server_id))


def check_servers(servers: tuple[ServerConfig, ...]) -> None:
    """Raise a ConfigError if two servers have the same id or address."""
    ids: set[int] = set()
    owners: dict[tuple[str, int], str] = {}
    for server in servers:
        if server.server_id in ids:
            raise ConfigError("id", f"{server.server_id} is the id of two servers")
        ids.add(server.server_id)
        for key, address in server.addresses.items():
            other = owners.setdefault((address.host.lower(), address.port), f"{key} of server {server.server_id}")
            if other != f"{key} of server {server.server_id}":
                raise ConfigError(key, f"{address} of server {server.server_id} is also {other}")
