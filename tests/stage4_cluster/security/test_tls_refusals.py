"""Clients that a server with TLS refuses learn the reason."""

from __future__ import annotations

import socket
import ssl
from contextlib import ExitStack, closing
from functools import partial
from http.client import HTTPSConnection
from pathlib import Path

import pytest
import trio

from fileserver.client import Client, DeniedError, NotAppliedError, TlsFiles
from raftnode.network.tls.certificates import client_context
from tests.support.clusters import MakeCluster, eventually
from tests.support.operations.configuration import settings
from tests.support.programs import invoke

FOREVER_SECONDS = 3600
"""A client that tries until this timeout fails the test."""


def files(directory: Path, name: str, trusted: Path) -> TlsFiles:
    return TlsFiles(directory / f"{name}.pem", directory / f"{name}.key", trusted / "ca.pem")


async def test_a_missing_or_bad_client_certificate_is_reported(make_cluster: MakeCluster, certificates: Path) -> None:
    cluster = make_cluster(1, tls=settings(certificates, client_cert="required"))
    cluster.tls = client_context(files(certificates, "anna", certificates))
    await cluster.start()
    server, anonymous = f"127.0.0.1:{cluster.port(1)}", TlsFiles(ca=certificates / "ca.pem")
    reasons = {
        anonymous: "requires a client certificate",
        files(certificates / "expired", "anna", certificates): "our certificate has expired",
        files(certificates / "other", "anna", certificates): "(authority|signature) of our certificate",
    }
    for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
        for tls, why in reasons.items():
            context = client_context(tls)
            context.maximum_version = version
            for auth in (None, ("anna", "token")):
                with Client(server, tls=context, auth=auth, timeout_seconds=FOREVER_SECONDS) as client:
                    with pytest.raises(NotAppliedError, match=why):
                        client.write("a", b"x" * 1_000_000)
                    with pytest.raises(NotAppliedError, match=why), client.watch() as watch:
                        next(watch)

    for command in (("write", "a", "b"), ("read", "a"), ("status",), ("log",), ("members",)):
        options = ("--servers", server, "--ca", certificates / "ca.pem", "--timeout", str(FOREVER_SECONDS))
        done = invoke("fs", *options, *command)
        assert done.returncode == 4
        assert b"requires a client certificate; name a valid one with --cert" in done.stdout + done.stderr

    https = HTTPSConnection("127.0.0.1", cluster.port(1) + 100, context=client_context(anonymous), timeout=30)
    with closing(https):
        https.request("GET", "/health")
        with pytest.raises(ssl.SSLError, match="CERTIFICATE_REQUIRED"):
            https.getresponse()


@pytest.mark.parametrize(("offset", "request_line", "served"), [(0, b"stat a", b"ERR_FILE"), (200, b"mn", b"MN")])
@pytest.mark.linux("several loopback addresses")
async def test_connections_count_towards_the_limit_before_their_handshake(
    make_cluster: MakeCluster, certificates: Path, offset: int, request_line: bytes, served: bytes
) -> None:
    cluster = make_cluster(1, tls=settings(certificates), connections_per_address=2)
    cluster.tls = context = client_context(TlsFiles(ca=certificates / "ca.pem"))
    await cluster.start()

    def connect(source: str) -> socket.socket:
        return socket.create_connection(("127.0.0.1", cluster.port(1) + offset), 30, (source, 0))

    def ask(plain: socket.socket) -> bytes:
        with plain, context.wrap_socket(plain, server_hostname="127.0.0.1") as encrypted:
            encrypted.sendall(request_line + b"\r\n")
            return encrypted.recv(1000)

    def is_served(source: str) -> bool:
        return ask(connect(source)).startswith(served)

    with ExitStack() as stack:
        first, _ = (stack.enter_context(connect("127.0.0.2")) for _ in range(2))
        assert b"too many connections from your address" in ask(connect("127.0.0.2"))
        with connect("127.0.0.2") as silent:
            assert b"too many connections from your address" in silent.recv(1000)
        assert is_served("127.0.0.3")
        first.close()
        await eventually("there is room again", partial(trio.to_thread.run_sync, is_served, "127.0.0.2"))


async def test_a_certified_user_is_not_told_to_sign_in(make_cluster: MakeCluster, certificates: Path) -> None:
    cluster = make_cluster(1, tls=settings(certificates, client_cert="required"))
    anna = files(certificates, "anna", certificates)
    cluster.tls = client_context(anna)
    await cluster.start()
    server = f"127.0.0.1:{cluster.port(1)}"
    with Client(server, tls=anna) as client:
        token = client.users.add("root", admin=[""])
    with Client(server, tls=anna, auth=("root", token)) as root:
        root.users.add("anna", read=["anna/"])
        root.users.remove("anyone")
    with Client(server, tls=anna) as client, pytest.raises(DeniedError, match="that you don't have: ask an admin"):
        client.read("secret")


@pytest.mark.slow
@pytest.mark.linux("prlimit")
async def test_the_operator_gets_through_at_the_connection_limit(make_cluster: MakeCluster, certificates: Path) -> None:
    cluster = make_cluster(1, tls=settings(certificates))
    cluster.prefix = ("prlimit", "--nofile=420:420")
    cluster.tls = context = client_context(TlsFiles(ca=certificates / "ca.pem"))
    await cluster.start()
    address = ("127.0.0.1", cluster.port(1))
    fs = partial(invoke, "fs", "--servers", f"127.0.0.1:{cluster.port(1)}", "--ca", certificates / "ca.pem")
    with ExitStack() as stack:
        for _ in range(120):
            stack.enter_context(context.wrap_socket(socket.create_connection(address, 30), server_hostname=address[0]))
        for _ in range(20):
            stack.enter_context(socket.create_connection(address, 30))
        assert fs("health", "--wait", "20s").returncode == 0
        assert fs("members").returncode == 0
        assert b"at 127.0.0.1 holds 10" in fs("top").stderr
        assert b"too many connections" in fs("--timeout", "1", "write", "a", "b").stderr
