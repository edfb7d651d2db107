"""What a server says at its start if other machines can reach it, but it lacks users or encryption."""

from __future__ import annotations

from fileserver.config import ClusterConfig, ServerConfig
from fileserver.config.addresses import is_loopback, resolve
from fileserver.config.cluster import STANDALONE_CLUSTER_NAME

UPGRADE_WOULD_LOCK_OUT = (
    "an earlier release last ran this server, whose cluster has no users, and this release would refuse its clients on "
    "other machines. Start it with --open to keep serving them. Or go back to the earlier release, and add users "
    "first: the data is unchanged. If you have added users since this server stopped, it needs --open only once"
)


def may_have_remote_clients(config: ClusterConfig, listening: ServerConfig) -> bool:
    """Return whether other machines can use any of a server's ports without a certificate. This blocks."""
    for port, address in listening.addresses.items():
        tls = config.tls_of(port)
        needs_certificate = tls is not None and tls.client_cert == "required" and not tls.allow_plain
        if port != "peer" and not needs_certificate and not all(map(is_loopback, resolve(address.host) or ["*"])):
            return True
    return False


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
        fixes.append("add users with quintet-fs users add NAME --admin ''")
    if config.cluster == STANDALONE_CLUSTER_NAME and config.tls_of("s3") is None:
        fixes.append("standalone has no TLS, so publish its ports only on 127.0.0.1")
    elif any(config.tls_of(port) is None for port in exposed):
        fixes.append("encrypt connections with quintet-start-cluster --tls, or with quintet-fs certificates DIR")
    if not fixes:
        return None
    if not has_users:
        return f"other machines are refused, since there are no users: {'; '.join(fixes)}; or serve anybody with --open"
    return f"anybody on the network can read what is sent: {fixes[0]}; or accept that with --open"
