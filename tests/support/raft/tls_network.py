"""A node's real network with TLS, on loopback."""

from __future__ import annotations

import ssl
from pathlib import Path

from raftnode.network.sockets.tls_network import PeerTls, TlsNetwork
from raftnode.network.tls.certificates import client_context, server_context
from raftnode.network.tls.files import TlsFiles

PATIENCE_SECONDS = 60
HOSTS = frozenset({"127.0.0.1"})


def network(
    directory: Path, name: str = "server-1", *, allow_plain: bool = False, hosts: frozenset[str] = HOSTS
) -> TlsNetwork:
    """Return the network of a program that has this certificate."""
    files = TlsFiles(directory / f"{name}.pem", directory / f"{name}.key", directory / "ca.pem")
    accepting = server_context(files, ssl.CERT_REQUIRED)
    return TlsNetwork(
        PeerTls(accepting=accepting, dialling=client_context(files), hosts=lambda: hosts, allow_plain=allow_plain)
    )
