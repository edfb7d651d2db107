"""What a server knows about the clients of its HTTP port, which another process serves."""

from __future__ import annotations

import json
import ssl
from contextlib import closing
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path

import pytest
import trio

from fileserver.client import Client, TlsFiles
from raftnode.network.tls.certificates import client_context
from tests.support.clusters import MakeCluster, ProcessCluster, eventually


def add_root(cluster: ProcessCluster, tls: TlsFiles | None = None, **anna: list[str]) -> None:
    """Add an admin and, with a certificate instead of a token, anna. Nobody else may do anything."""
    with Client(f"127.0.0.1:{cluster.port(1)}", tls=tls) as client:
        client.write("conf/a", "1")
        token = client.users.add("root", admin=[""])
    with Client(f"127.0.0.1:{cluster.port(1)}", tls=tls, auth=("root", token)) as admin:
        if anna:
            admin.users.add("anna", has_token=False, **anna)
        admin.users.remove("anyone")


@pytest.mark.linux("several loopback addresses")
async def test_the_audit_log_has_their_addresses(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, audit_log=True)
    await cluster.start()
    await trio.to_thread.run_sync(add_root, cluster)

    def read_from(address: str) -> int:
        port = cluster.port(1) + 100
        headers = {"X-Forwarded-For": "10.9.9.9", "Forwarded": "for=10.9.9.9"}
        with closing(HTTPConnection("127.0.0.1", port, timeout=30, source_address=(address, 0))) as client:
            client.request("GET", "/files/conf/a", headers=headers)
            return client.getresponse().status

    for address in ("127.0.0.7", "127.0.0.8", "127.0.0.7"):
        assert await trio.to_thread.run_sync(read_from, address) == 401

    async def denied() -> list[str] | None:
        lines = map(json.loads, (cluster.place(1) / "audit.log").read_text().splitlines())
        found = [line["address"] for line in lines if line["event"] == "denied"]
        return found if len(found) == 3 else None

    assert await eventually("all are recorded", denied) == ["127.0.0.7", "127.0.0.8", "127.0.0.7"]


async def test_a_certificate_signs_in(make_cluster: MakeCluster, certificates: Path) -> None:
    paths = {"cert": "server-{id}.pem", "key": "server-{id}.key", "ca": "ca.pem"}
    tls = {key: f"{certificates}/{name}" for key, name in paths.items()}
    cluster = make_cluster(1, tls={**tls, "client_cert": "optional"})
    stranger = TlsFiles(ca=certificates / "ca.pem")
    anna = client_context(TlsFiles(certificates / "anna.pem", certificates / "anna.key", certificates / "ca.pem"))
    cluster.tls = client_context(stranger)
    await cluster.start()
    await trio.to_thread.run_sync(lambda: add_root(cluster, stranger, read=["conf/"], write=["conf/anna*"]))

    def ask(context: ssl.SSLContext, method: str, path: str, **headers: str) -> tuple[int, bytes]:
        with closing(HTTPSConnection("127.0.0.1", cluster.port(1) + 100, context=context, timeout=30)) as client:
            client.request(method, path, headers=headers)
            response = client.getresponse()
            return response.status, response.read()

    def check() -> None:
        assert ask(anna, "GET", "/files/conf/a") == (200, b"1")
        assert ask(cluster.tls, "GET", "/files/conf/a")[0] == 401, "connections aren't shared with others"
        assert ask(anna, "PUT", "/files/conf/a")[0] == 403
        assert ask(anna, "PUT", "/files/conf/anna")[0] == 201
        assert json.loads(ask(anna, "GET", "/log?from=2")[1])["changes"][-1]["client"] == "anna"
        assert json.loads(ask(anna, "GET", "/session")[1]) == {"user": "anna", "can_sign_out": False}
        assert ask(anna, "GET", "/files/conf/a", Authorization="Bearer root.wrong")[0] == 401

    await trio.to_thread.run_sync(check)
