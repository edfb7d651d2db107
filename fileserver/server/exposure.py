"""Warns about servers whose files anybody on the network can read and change."""

from __future__ import annotations

from fileserver.config import ClusterConfig
from fileserver.config.addresses import is_loopback
from fileserver.config.cluster import STANDALONE_CLUSTER_NAME
from fileserver.host.process.programs import as_typed

SILENCE = "QUINTET_OPEN"
"""The environment variable for the option ``--open``, which the servers of a local cluster inherit."""


def why_exposed(config: ClusterConfig, *, has_users: bool) -> str | None:
    """Return what is wrong and how to change it, if other machines can reach the servers.

    Encryption and users are both necessary: without encryption, tokens can be read on the way.
    """
    exposed = [
        port
        for port in ("client", "s3")
        if any(not is_loopback(address.host) for server in config.servers if (address := server.addresses.get(port)))
    ]
    if not exposed:
        return None
    fixes = []
    if not has_users:
        fixes.append(as_typed("add users with bin/fs users add NAME --admin ''"))
    if config.cluster == STANDALONE_CLUSTER_NAME and config.tls_of("s3") is None:
        fixes.append("standalone has no TLS, so publish its ports only on 127.0.0.1")
    elif any(config.tls_of(port) is None for port in exposed):
        fixes.append(as_typed("encrypt connections with bin/start_cluster --tls, or with bin/fs certificates DIR"))
    if not fixes:
        return None
    what = "read and change all files" if not has_users else "read what is sent"
    return f"anybody on the network can {what}: {'; '.join(fixes)}; or say that it is meant to be so with --open"
