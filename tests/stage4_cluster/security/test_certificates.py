"""Servers with certificates of other authorities: usual ones, unusable ones, and ones that change."""

from __future__ import annotations

import json
import os
import re
import signal
import socket
import ssl
import time
from collections.abc import Callable
from contextlib import closing
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

import pytest
import trio

from fileserver.client import Client, TlsFiles
from tests.support.clusters import MakeCluster, ProcessCluster, eventually
from tests.support.effort import first
from tests.support.pki import AUTHORITY, BOTH_ROLES, LOOPBACK, SERVER, Pki

VERSIONS = (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3)
CLIENT, HTTP, MEMCACHED, PEER = OFFSETS = (0, 100, 200, 1000)
DAY = 86400


@pytest.fixture
def pki(tmp_path: Path) -> Pki:
    """A root, an intermediate authority, and ``good``. Servers use ``node-<id>.pem``, with the key, and ``ca.pem``."""
    made = Pki(tmp_path / "pki")
    made.issue("root", None, AUTHORITY)
    made.issue("issuing", "root", AUTHORITY)
    made.issue("good", "root")
    made.put("ca.pem", made.text("root.pem"))
    install(made, "good")
    return made


def install(pki: Pki, name: str, *chain: str) -> None:
    for server_id in (1, 2):
        pki.put(f"node-{server_id}.pem", pki.text(f"{name}.pem", *chain, f"{name}.key"))


def cluster_with(make_cluster: MakeCluster, pki: Pki, nodes: int = 1, **settings: Any) -> ProcessCluster:
    files = {"cert": f"{pki.directory}/node-{{id}}.pem", "ca": f"{pki.directory}/ca.pem"}
    cluster = make_cluster(nodes, tls={**files, **settings})
    cluster.tls = unverifying()
    return cluster


def unverifying(version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    context.minimum_version = context.maximum_version = version
    return context


def shows(cluster: ProcessCluster, offset: int, pki: Pki, name: str) -> bool:
    """Return whether a port of server 1 presents this certificate."""
    with (
        socket.create_connection(("127.0.0.1", cluster.port(1) + offset), 30) as plain,
        unverifying().wrap_socket(plain) as encrypted,
    ):
        return encrypted.getpeercert(binary_form=True) == ssl.PEM_cert_to_DER_cert(pki.text(f"{name}.pem"))


def get(cluster: ProcessCluster, path: str, context: ssl.SSLContext | None = None) -> str:
    port = cluster.port(1) + HTTP
    with closing(HTTPSConnection("127.0.0.1", port, context=context or unverifying(), timeout=30)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        assert response.status == 200
        return response.read().decode()


async def until(what: str, look: Callable[[], object]) -> None:
    await eventually(what, lambda: trio.to_thread.run_sync(lambda: bool(look())), poll=0.1)


def intermediate_as_authority(pki: Pki) -> None:
    pki.issue("node", "issuing", key="ec -pkeyopt ec_paramgen_curve:P-384")
    pki.put("ca.pem", pki.text("issuing.pem"))
    install(pki, "node")


def chain_saved_on_windows(pki: Pki) -> None:
    pki.issue("node", "issuing", key="rsa:2048")
    pki.run("pkey -in node.key -traditional -out old.key")
    parts = [pki.text(file).strip().replace("\n", "\r\n") for file in ("old.key", "node.pem", "issuing.pem")]
    pki.put("node-1.pem", "".join(f"\N{BOM}{part}" for part in parts))
    pki.put("node-2.pem", "\r\n# Zürich\r\n".join(parts), "utf-16")
    pki.put("ca.pem", pki.text("root.pem").replace("\n", "\r\n"), "utf-8-sig")


def self_signed_ed25519(pki: Pki) -> None:
    pki.issue("node", None, LOOPBACK, key="ed25519")
    pki.put("ca.pem", pki.text("node.pem"))
    install(pki, "node")


def common_name_only(pki: Pki) -> None:
    pki.issue("node", "root", BOTH_ROLES, key="ec -pkeyopt ec_paramgen_curve:P-521", common_name="localhost")
    install(pki, "node")


@pytest.mark.parametrize(
    "prepare", first(1, [intermediate_as_authority, chain_saved_on_windows, self_signed_ed25519, common_name_only])
)
async def test_usual_certificates_work(make_cluster: MakeCluster, pki: Pki, prepare: Callable[[Pki], None]) -> None:
    prepare(pki)
    cluster = cluster_with(make_cluster, pki, 2, client_cert="optional")
    host = "localhost" if prepare is common_name_only else "127.0.0.1"
    cluster.config_file.write_text(cluster.config_file.read_text().replace("127.0.0.1", host))
    await cluster.start()
    files = TlsFiles(pki.directory / "node-2.pem", ca=pki.directory / "ca.pem")
    with Client(f"{host}:{cluster.port(1)}", tls=files) as client:
        client.write("a", b"content")
    for version in VERSIONS:
        context = unverifying(version)
        with Client(f"{host}:{cluster.port(2)}", tls=context) as client:
            assert client.read("a").content == b"content"
        assert get(cluster, "/files/a", context) == "content"
    assert [server["status"]["id"] for server in json.loads(get(cluster, "/cluster"))["servers"]] == [1, 2]
    # Early releases of Python 3.11 can't limit a client to this curve.
    only_x25519 = [
        "openssl",
        "s_client",
        "-quiet",
        "-groups",
        "X25519",
        "-connect",
        f"127.0.0.1:{cluster.port(1) + HTTP}",
    ]
    request = b"GET /files/a HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
    done = await trio.run_process(only_x25519, stdin=request, capture_stdout=True, capture_stderr=True, check=False)
    assert done.stdout.endswith(b"\r\n\r\ncontent"), done.stderr


async def test_a_user_named_like_a_host_is_not_a_server(make_cluster: MakeCluster, pki: Pki) -> None:
    common_name_only(pki)
    pki.issue("user", "root", "extendedKeyUsage=clientAuth", common_name="localhost")
    cluster = cluster_with(make_cluster, pki, 2)
    cluster.config_file.write_text(cluster.config_file.read_text().replace("127.0.0.1", "localhost"))
    await cluster.start()
    context = unverifying()
    context.load_cert_chain(pki.directory / "user.pem", pki.directory / "user.key")
    with socket.create_connection(("127.0.0.1", cluster.port(1) + PEER), 30) as plain, context.wrap_socket(plain):
        await until("it is refused", lambda: "its certificate is for a client" in cluster.log(1))


def spoil(pki: Pki, how: str) -> None:
    """Install files that the servers can't use."""
    pki.issue("other", None, AUTHORITY)
    extensions = {
        "only for servers": f"extendedKeyUsage=serverAuth\n{LOOPBACK}",
        "another host": f"{BOTH_ROLES}\nsubjectAltName=IP:127.0.0.9",
    }
    issuers = {"another authority": "other", "incomplete chain": "issuing", "damaged chain": "issuing"}
    days = (-2, -1) if how == "expired" else (-1, 100)
    key = "rsa:1024" if how == "short key" else "ed25519"
    pki.issue("bad", issuers.get(how, "root"), extensions.get(how, SERVER), days=days, key=key)
    lines = pki.text("issuing.pem").splitlines(keepends=True)
    pki.put("damaged.pem", "".join(lines[:3] + lines[5:]))
    if how == "damaged authority":
        pki.put("ca.pem", pki.text("root.pem", "damaged.pem"))
    else:
        install(pki, "bad", *(["damaged.pem"] if how == "damaged chain" else []))


@pytest.mark.parametrize(
    ("how", "why"),
    [
        ("only for servers", r"tls\.cert: .*node-1\.pem can't be used to connect to other servers: .* clientAuth"),
        ("another host", r"tls\.cert: .*node-1\.pem isn't valid for this server's host, 127\.0\.0\.1"),
        ("incomplete chain", r"tls\.ca: .* has no authority that has signed .* intermediate"),
        ("damaged chain", r"tls\.cert: .*node-1\.pem is damaged: certificate 2 of 2 "),
        ("damaged authority", r"tls\.ca: .*ca\.pem is damaged: certificate 2 of 2 "),
        ("short key", r"tls\.cert: .*node-1\.pem isn't secure: its key is too short"),
    ],
)
async def test_a_server_does_not_start_with_unusable_files(
    make_cluster: MakeCluster, pki: Pki, how: str, why: str
) -> None:
    spoil(pki, how)
    cluster = cluster_with(make_cluster, pki, 2)
    cluster.launch(1)
    assert await cluster.exit_status(1) == 2
    assert re.search(why, (cluster.place(1) / "output").read_text())


@pytest.mark.parametrize(
    ("how", "why", "settings"),
    [
        ("only for servers", "clientAuth", {}),
        ("expired", "certificate has expired", {}),
        ("another authority", "has no authority that has signed", {"peer": False}),
    ],
)
async def test_a_bad_renewal_is_not_used_on_any_port(
    make_cluster: MakeCluster, pki: Pki, how: str, why: str, settings: dict[str, Any]
) -> None:
    cluster = cluster_with(make_cluster, pki, **settings)
    offsets = [offset for offset in OFFSETS if offset != PEER or "peer" not in settings]
    await cluster.start()
    get(cluster, "/health")  # This starts the gateway.
    spoil(pki, how)
    await until("the files are rejected", lambda: "keeping the old ones" in cluster.log(1))
    assert why in cluster.log(1)
    assert all(shows(cluster, offset, pki, "good") for offset in offsets)
    assert "using changed" not in cluster.log(1)


@pytest.mark.slow
async def test_a_watch_outlasts_an_expired_certificate(make_cluster: MakeCluster, pki: Pki) -> None:
    cluster = cluster_with(make_cluster, pki)
    await cluster.start()
    tls = TlsFiles(ca=pki.directory / "ca.pem")
    with Client(f"127.0.0.1:{cluster.port(1)}", tls=tls) as client, client.watch("file") as changes:
        await cluster.stop(1)
        spoil(pki, "expired")
        await cluster.start(1)
        assert changes.wait(3) is None

        install(pki, "good")
        await until("it is renewed", lambda: shows(cluster, CLIENT, pki, "good"))
        client.write("file", "content")
        change = changes.wait(30)
    assert change is not None
    assert change.what == "write"


@pytest.mark.slow
async def test_a_watch_warns_until_it_gets_the_new_ca(
    make_cluster: MakeCluster, pki: Pki, certificates: Path, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    cluster = cluster_with(make_cluster, pki)
    await cluster.start()
    ca = tmp_path / "client-ca.pem"
    ca.write_text(pki.text("ca.pem"))
    with Client(f"127.0.0.1:{cluster.port(1)}", tls=TlsFiles(ca=ca)) as client, client.watch("file") as changes:
        await cluster.stop(1)
        ca.write_text((certificates / "other/ca.pem").read_text())
        await cluster.start(1)
        for _ in range(30):
            assert changes.wait(1) is None
            if caplog.messages:
                break
        assert "no server is trusted" in caplog.text

        ca.write_text(pki.text("ca.pem"))
        client.write("file", "content")
        change = changes.wait(30)
    assert change is not None
    assert change.what == "write"


async def test_a_new_gateway_ignores_bad_files_and_follows_good_ones(make_cluster: MakeCluster, pki: Pki) -> None:
    cluster = cluster_with(make_cluster, pki)
    await cluster.start()
    get(cluster, "/health")
    spoil(pki, "damaged chain")
    (pid,) = re.findall(r"started the web process.* pid=(\d+)", cluster.log(1))
    os.kill(int(pid), signal.SIGKILL)
    await until("it starts again", lambda: cluster.log(1).count("started the web process") == 2)
    get(cluster, "/files")
    assert shows(cluster, HTTP, pki, "good")

    pki.issue("next", "issuing")
    install(pki, "next", "issuing.pem")
    await until("all ports have it", lambda: all(shows(cluster, offset, pki, "next") for offset in OFFSETS))


async def test_the_expiry_is_the_earliest_in_the_chain(make_cluster: MakeCluster, pki: Pki) -> None:
    """The successor of the intermediate authority has its name, and ``clients`` matters only where it is asked for."""
    pki.issue("short", "root", AUTHORITY, days=(-1, 20))
    pki.issue("successor", "root", AUTHORITY, common_name="short")
    pki.issue("clients", None, AUTHORITY, days=(-1, 10))
    pki.issue("node", "short")
    install(pki, "node", "short.pem")
    pki.put("ca.pem", pki.text("root.pem", "clients.pem"))
    pki.put("both.pem", pki.text("successor.pem", "short.pem"))
    ports = {"memcached": {"client_cert": "required"}, "client": {"ca": f"{pki.directory}/both.pem"}}
    cluster = cluster_with(make_cluster, pki, **ports)
    await cluster.start()
    found = re.findall(r'^quintet_certificate_expiry\w+\{port="(\w+)"\} (\S+)$', get(cluster, "/metrics"), re.MULTILINE)
    days = {port: round((float(seconds) - time.time()) / DAY) for port, seconds in found}
    assert days == {"peer": 20, "client": 20, "http": 20, "memcached": 10}
