"""Clusters that use TLS on all ports."""

from __future__ import annotations

import json
import ssl
import sys
import urllib.error
import urllib.request
from contextlib import closing
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

import pytest
import trio

from fileserver.client import Client, NotAppliedError, TlsFiles
from fileserver.server.monitoring import health_check
from raftnode.network.tls.certificates import client_context
from tests.support.clusters import Figure, MakeCluster, ProcessCluster, eventually
from tests.support.deployment.manifests import instruction
from tests.support.line_client import connected
from tests.support.operations.configuration import settings

CROWD = 500


@pytest.fixture
def trusting(certificates: Path) -> ssl.SSLContext:
    return client_context(TlsFiles(ca=certificates / "ca.pem"))


def addresses(cluster: ProcessCluster) -> list[str]:
    return [f"127.0.0.1:{cluster.port(server_id)}" for server_id in cluster.ids]


async def test_the_health_check_of_the_image_causes_no_errors_to_alert_on(
    make_cluster: MakeCluster, certificates: Path, trusting: ssl.SSLContext
) -> None:
    cluster = make_cluster(1, tls=settings(certificates))
    cluster.tls = trusting
    await cluster.start()

    def get(path: str) -> str:
        with closing(HTTPSConnection("127.0.0.1", cluster.port(1) + 100, context=trusting, timeout=30)) as connection:
            connection.request("GET", path)
            return connection.getresponse().read().decode()

    async def metrics_with_a_request() -> str | None:
        text = await trio.to_thread.run_sync(get, "/metrics")
        return None if 'quintet_client_requests_total{protocol="http"} 0\n' in text else text

    arguments = instruction("HEALTHCHECK")[-1], str(cluster.config_file), str(cluster.directory)
    await trio.to_thread.run_sync(health_check.urlopen, *arguments)
    await trio.to_thread.run_sync(get, "/files/missing")
    metrics = await eventually("the gateway has reported its requests", metrics_with_a_request)
    assert 'quintet_client_errors_total{protocol="http"} 0\n' in metrics


async def test_all_ports_are_encrypted(make_cluster: MakeCluster, certificates: Path) -> None:
    cluster = make_cluster(3, tls=settings(certificates, client_cert="required"))
    anna = TlsFiles(certificates / "anna.pem", certificates / "anna.key", certificates / "ca.pem")
    cluster.tls = client_context(anna)
    await cluster.start()
    first = cluster.port(1)

    with Client(addresses(cluster), tls=anna) as client:
        with client.watch() as watch:
            assert client.write("a", b"x" * 300_000) == 1
            assert next(watch).version == 1
        assert client.read("a").content == b"x" * 300_000
        assert [change.client for change in client.log()] == ["anna"]

    def get(path: str) -> bytes:
        with closing(HTTPSConnection("127.0.0.1", first + 100, context=cluster.tls, timeout=30)) as connection:
            connection.request("GET", path)
            return connection.getresponse().read()

    assert await trio.to_thread.run_sync(get, "/health") == b"ok\n"
    assert await trio.to_thread.run_sync(get, "/files/a") == b"x" * 300_000
    servers = json.loads(await trio.to_thread.run_sync(get, "/cluster"))["servers"]
    assert [server["status"]["id"] for server in servers] == [1, 2, 3], "the web page shows all of them"
    assert b'quintet_certificate_expiry_timestamp_seconds{port="peer"} 1' in await trio.to_thread.run_sync(
        get, "/metrics"
    )
    async with connected(first + 200, tls=cluster.tls) as client:
        assert await client.ask(b"mn\r\n") == b"MN\r\n"

    for port in (first, first + 200):
        async with connected(port) as client:
            assert b"requires TLS" in await client.ask(b"version\r\n")
    with pytest.raises(urllib.error.HTTPError) as caught:
        await trio.to_thread.run_sync(urllib.request.urlopen, f"http://127.0.0.1:{first + 100}/health")
    assert b"https://" in caught.value.read()
    with Client(addresses(cluster), timeout_seconds=1) as client, pytest.raises(NotAppliedError, match="requires TLS"):
        client.read("a")


@pytest.mark.slow
async def test_a_running_cluster_switches_to_tls(
    make_cluster: MakeCluster, certificates: Path, trusting: ssl.SSLContext
) -> None:
    """One server after the other is restarted, twice, and no client notices."""
    cluster = make_cluster(3)
    await cluster.start()
    expected = b""

    async def switch(client: Client, tls: dict[str, Any]) -> None:
        """Restart all servers with another configuration while a client makes changes."""
        nonlocal expected
        is_over = False

        async def work() -> None:
            nonlocal expected
            number = 0
            while not is_over:
                word = b"%d " % number
                await trio.to_thread.run_sync(client.append, "a", word)
                expected += word
                number += 1

        cluster.config_file.write_text(json.dumps({**json.loads(cluster.config_file.read_text()), "tls": tls}))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(work)
            for server_id in cluster.ids:
                await cluster.stop(server_id)
                await cluster.start(server_id)
            is_over = True

    with Client(addresses(cluster)) as client:
        await switch(client, settings(certificates, allow_plain=True))
    cluster.tls = trusting
    with Client(addresses(cluster), tls=trusting) as client:
        await switch(client, settings(certificates))
        assert client.read("a").content == expected
    async with connected(cluster.port(1)) as plain:
        assert b"requires TLS" in await plain.ask(b"read a\r\n")


@pytest.mark.slow
@pytest.mark.linux("/proc")
async def test_clients_of_a_dead_server_do_not_disturb_the_leader(
    make_cluster: MakeCluster, certificates: Path, trusting: ssl.SSLContext, figure: Figure
) -> None:
    """All of them come to it at once. Their handshakes take longer than an election timeout."""
    cluster = make_cluster(3, tls=settings(certificates))
    cluster.tls = trusting
    leader = await cluster.start()
    pid = cluster.pid(leader)
    loop_before, all_before = cpu_ticks(f"/proc/{pid}/task/{pid}"), cpu_ticks(f"/proc/{pid}")
    command = [sys.executable, "-m", "tests.support.crowd", cluster.port(leader), CROWD, certificates / "ca.pem"]
    await trio.run_process([*map(str, command)])
    loop_ticks, all_ticks = cpu_ticks(f"/proc/{pid}/task/{pid}") - loop_before, cpu_ticks(f"/proc/{pid}") - all_before
    figure(f"the leader's event loop did {loop_ticks / all_ticks:.0%} of the work for {CROWD} new clients")
    assert loop_ticks < all_ticks / 2, "the handshakes happen in another thread"


def cpu_ticks(task: str) -> int:
    """Return the CPU time of a process or thread, by its folder in /proc."""
    user, system = Path(task, "stat").read_text().rpartition(")")[2].split()[11:13]
    return int(user) + int(system)
