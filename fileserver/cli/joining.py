"""Let ``bin/fileserver`` run a server that joined the cluster later, so that ``cluster.json`` doesn't name it."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import attrs

from fileserver.client import Client, ClientError
from fileserver.config import ClusterConfig, ConfigError, load_config
from fileserver.host.durable_file import make_server_directory
from fileserver.model.health.status import ServerStatus
from fileserver.server.directory import members_file
from fileserver.server.directory.members_file import Members, members_of_status
from raftnode.network.tls.files import CertificateError

ANSWER_SECONDS: Final = 5.0


def load_with_server(config_file: Path, server_id: int, directory: Path) -> ClusterConfig:
    """Return the configuration, with this server as well. One that has joined later never founds a cluster.

    If neither the configuration nor the server's directory has its addresses, ask the cluster and record the answer.

    Raises:
        ConfigError: the file can't be read, the server isn't a member, or no server answers; the text names the file.
        OSError: the directory can't be read or written.
    """
    config = load_config(config_file)
    if any(server.server_id == server_id for server in config.servers):
        return config
    try:
        members = members_file.read(directory, config)
        if members is None or server_id not in members.servers:
            members = _ask(config, server_id)
            make_server_directory(directory)
            members_file.write(directory, members)
        own = config.completed(members.servers[server_id])
        servers = sorted([*config.servers, own], key=lambda server: server.server_id)
        return attrs.evolve(config, servers=tuple(servers), new_cluster=False)
    except ConfigError as error:
        raise ConfigError(error.key, error.why, source=str(config_file)) from error


def _ask(config: ClusterConfig, server_id: int) -> Members:
    """Return the present members of the cluster, which include the server."""
    known = ", ".join(str(server.server_id) for server in config.servers)
    unknown = f"there is no server with id {server_id} (there are {known})"
    addresses = [server.client for server in config.servers]
    try:
        with Client(addresses, timeout_seconds=ANSWER_SECONDS, tls=config.tls_files("client", server_id)) as client:
            members = members_of_status(ServerStatus.parse(client.status()))
    except (ClientError, CertificateError) as error:
        raise ConfigError("servers", f"{unknown}, and the cluster can't be asked for it: {error}") from error
    if server_id not in members.servers:
        how = f"quintet-fs members add {server_id} HOST:PORT"
        raise ConfigError("servers", f"{unknown}; add it to the cluster first: {how}")
    return members
