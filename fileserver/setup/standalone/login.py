"""Let ``quintet-fs`` sign in as the admin inside the container, where it inherits the server's variables."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from fileserver.config import Address, ConfigError, load_config
from fileserver.config.cluster import STANDALONE_CLUSTER_NAME
from fileserver.local_cluster.registry import local_server_at
from fileserver.setup.standalone.environment import read_environment


def admin_credentials(servers: Sequence[Address]) -> tuple[str, str] | None:
    """Return the user and the token, but only for a ``standalone`` on this machine: no other server may see them."""
    server = local_server_at(servers[0])
    if server is None or len(servers) > 1:
        return None
    with suppress(ConfigError):
        config = load_config(server.directory.resolve().parent / "cluster.json")
        if config.cluster == STANDALONE_CLUSTER_NAME:
            environment = read_environment()
            return environment.user, environment.secret
    return None
