"""Change the number of servers of a running local cluster, as ``bin/start_cluster --nodes`` asks for."""

from __future__ import annotations

import json
import time
from collections.abc import Sequence
from typing import Final

import attrs

from fileserver.client import BadRequestError, Client, VersionError
from fileserver.config import Address, ClusterConfig, ServerConfig, server_at
from fileserver.local_cluster.certificates import client_files
from fileserver.local_cluster.registry import operator_token_of
from fileserver.model.access.users import OPERATOR
from fileserver.model.health.status import ServerStatus
from fileserver.server.backend.members import as_member
from fileserver.server.directory.members_file import Members, members_of_status

LEADER_SECONDS: Final = 30.0
PATIENCE_SECONDS: Final = 10.0
"""How long to repeat a change that is refused."""
POLL_SECONDS: Final = 0.05


def resized(config: ClusterConfig, nodes: int) -> ClusterConfig:
    """Return the configuration with another number of servers: further ones at the next ports, or without the last.

    Raises:
        ConfigError: a port would be too high.
    """
    servers = list(config.servers[:nodes])
    while len(servers) < nodes:
        last = servers[-1]
        client = Address(last.client.host, max(server.client.port for server in servers) + 1)
        added = server_at(last.server_id + 1, client, has_memcached=last.memcached is not None)
        servers.append(config.completed(added))
    return attrs.evolve(config, servers=tuple(servers))


def _as_operator(server: Address) -> tuple[str, str]:
    return OPERATOR.decode(), operator_token_of(server) or ""


def change_members(config: ClusterConfig, servers: Sequence[ServerConfig]) -> Members:
    """Begin to make these servers the voters of the running cluster; return its members, the new ones included.

    The change has been committed then, so it goes on even if the leader fails.

    Raises:
        ClientError: the cluster doesn't answer, or refuses the change.
    """
    document = json.dumps({"voters": [as_member(server).to_document() for server in servers], "learners": []})
    wanted = {server.server_id for server in servers}
    addresses = [server.client for server in config.servers]
    auth = _as_operator if operator_token_of(addresses[0]) else None  # In case the cluster has users.
    give_up_at = time.monotonic() + PATIENCE_SECONDS
    with Client(addresses, timeout_seconds=LEADER_SECONDS, tls=client_files(config), auth=auth) as client:
        while True:
            status = ServerStatus.parse(client.status())
            if status.members_index <= status.commit_index:
                if {server.id for server in status.servers if server.wanted} == wanted:
                    return members_of_status(status)
                try:
                    client.change_members(status.members_index, document)
                except VersionError:
                    pass  # The server that was asked for its status wasn't up to date.
                except BadRequestError:  # On a busy machine, servers may seem to be down for a moment.
                    if time.monotonic() > give_up_at:
                        raise
            time.sleep(POLL_SECONDS)
