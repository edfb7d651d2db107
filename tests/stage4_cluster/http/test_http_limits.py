"""The limits of the HTTP port, with a whole server."""

from __future__ import annotations

import socket
from contextlib import ExitStack
from pathlib import Path

import pytest

from fileserver.client import Client, TlsFiles
from fileserver.server.directory.operator_token import read_operator_token
from raftnode.network.tls.certificates import client_context
from tests.support.clusters import MakeCluster
from tests.support.gateway import Web


@pytest.mark.parametrize("uses_tls", [False, True])
async def test_connections_per_address(make_cluster: MakeCluster, certificates: Path, uses_tls: bool) -> None:
    files = {"cert": "server-{id}.pem", "key": "server-{id}.key", "ca": "ca.pem"}
    tls = {"tls": {key: f"{certificates}/{name}" for key, name in files.items()}} if uses_tls else {}
    cluster = make_cluster(1, connections_per_address=2, **tls)
    cluster.tls = client_context(TlsFiles(ca=certificates / "ca.pem")) if uses_tls else None
    await cluster.start()
    with ExitStack() as stack:

        def watch(source: str) -> bytes:
            client = socket.create_connection(("127.0.0.1", cluster.port(1) + 100), 30, (source, 0))
            if cluster.tls is not None:
                client = cluster.tls.wrap_socket(client, server_hostname="127.0.0.1")
            stack.enter_context(client).sendall(b"GET /watch HTTP/1.1\r\nHost: localhost\r\n\r\n")
            return client.recv(12)[-3:]

        assert [watch(f"127.0.0.{last}") for last in (2, 2, 2, 3)] == [b"200", b"200", b"503", b"200"]


async def test_each_request_counts_once(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1)
    await cluster.start()
    web = Web(cluster.port(1) + 100, cluster.port(1))
    requests = (
        ("PUT", "/files/a", {}),
        ("POST", "/files/a?append", {"If_Match": "*"}),
        ("PATCH", "/files/a?expires_in=600", {"If_Match": "*"}),
        ("GET", "/files/a", {"Range": "bytes=-1"}),
        ("COPY", "/files/a", {"Destination": "/files/f/a"}),
        ("MOVE", "/files/f/", {"Destination": "/files/g/"}),
        ("DELETE", "/files/a", {"If_Match": "*"}),
    )
    with Client(
        f"127.0.0.1:{cluster.port(1)}", auth=("operator", read_operator_token(cluster.place(1)) or "")
    ) as admin:
        admin.users.add("root", admin=[""])
        for method, path, headers in requests:
            token = admin.users.add(method, write=[""], requests_per_second=1)
            assert web(method, path, Authorization=f"Bearer {method}.{token}", **headers).status < 300, method
    assert 503 in (web("GET", "/files", Authorization=f"Bearer DELETE.{token}").status for _ in range(100))
