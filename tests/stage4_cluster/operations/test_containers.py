"""A server with the options, the health check and the host names that services and containers of ``deploy/`` have."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest
import trio

from tests.support.clusters import MakeCluster, eventually, program_command, program_environment
from tests.support.deployment.manifests import instruction, kubernetes, objects
from tests.support.effort import first
from tests.support.operations.configuration import settings


@pytest.mark.parametrize("tls", first(1, [None, {}, {"client_cert": "required"}]))
async def test_the_health_check(make_cluster: MakeCluster, certificates: Path, tls: dict[str, Any] | None) -> None:
    cluster = make_cluster(2, **({} if tls is None else {"tls": settings(certificates, **tls)}))
    _, *options, url = instruction("HEALTHCHECK")
    volume = cluster.directory / "volume"  # It has only server 1, whose port isn't the usual one.
    volume.mkdir()
    (volume / "server-1").symlink_to(cluster.directory / "server-1")
    command = [sys.executable, *options, url, cluster.config_file, volume]
    # The proxy is a port of this cluster that nothing listens on.
    proxy = f"http://127.0.0.1:{cluster.port(9)}"
    environment = {**program_environment(), "http_proxy": proxy, "https_proxy": proxy, "no_proxy": ""}

    async def says(expected: bytes | None) -> bool:
        done = await trio.run_process(command, env=environment, capture_stderr=True, check=False)
        return done.returncode == 0 if expected is None else done.returncode == 1 and expected in done.stderr

    cluster.launch(1)
    await eventually("the server has recorded its ports", trio.Path(volume / "server-1/contact.json").exists)
    await eventually("a server without a majority is unhealthy", lambda: says(b"HTTP Error 503"))
    cluster.launch(2)
    await eventually("it is healthy", lambda: says(None))
    cluster.kill(1)
    await eventually("a dead server is unhealthy", lambda: says(b"Connection refused"))


@pytest.mark.linux("systemd")
async def test_a_service_is_ready_without_a_majority(make_cluster: MakeCluster) -> None:
    """Otherwise no machine could finish booting, or restart its server, while most of the others are down."""
    cluster = make_cluster(3)
    with trio.socket.socket(trio.socket.AF_UNIX, trio.socket.SOCK_DGRAM) as systemd:
        await systemd.bind(f"\0{cluster.directory.name}-{cluster.port(1)}")
        cluster.variables = {"NOTIFY_SOCKET": f"@{systemd.getsockname()[1:].decode()}"}
        cluster.launch(1)
        while await systemd.recv(1000) != b"READY=1":
            pass
    await (await trio.open_tcp_stream("127.0.0.1", cluster.port(1))).aclose()


async def test_the_names_of_kubernetes_services_are_accepted(make_cluster: MakeCluster) -> None:
    deployment = kubernetes()
    cluster = make_cluster(1, http_hosts=json.loads(deployment.config)["http_hosts"])
    await cluster.start()
    services = [each for (kind, _), each in objects().items() if kind == "Service"]
    names = [each["metadata"]["name"] for each in services if {"name": "http", "port": 8180} in each["spec"]["ports"]]
    names += [server.host for server in deployment.servers]
    with closing(HTTPConnection("127.0.0.1", cluster.port(1) + 100, timeout=30)) as connection:
        for name in names:
            for suffix in (".default", ".default.svc", ".default.svc.cluster.local", ".default.svc.cluster.local."):
                connection.request("GET", "/files", headers={"Host": f"{name}{suffix}:8180"})
                response = connection.getresponse()
                assert response.status == 200, response.read()
                response.read()


@pytest.mark.slow
@pytest.mark.parametrize("ipv6", [True, False])
@pytest.mark.linux("namespaces")
def test_a_container_listens_on_ipv4_and_ipv6(make_cluster: MakeCluster, ipv6: bool) -> None:
    """It runs in a network namespace, where all interfaces are only loopback."""
    isolated = ["unshare", "--map-root-user", "--net"]
    if not shutil.which("ip") or subprocess.run([*isolated, "true"], capture_output=True, check=False).returncode:
        pytest.skip("network namespaces aren't available")
    cluster = make_cluster(1)
    entrypoint = instruction("ENTRYPOINT")
    listen = entrypoint[entrypoint.index("--listen") :][:2]
    server = program_command("fileserver", "--config", cluster.config_file, "--id", 1, *listen)
    hosts = ["127.0.0.1", "::1"] if ipv6 else ["127.0.0.1"]
    ports = [cluster.port(1) + offset for offset in (0, 100, 200, 1000)]
    script = f"""
import socket, subprocess
subprocess.run("ip link set lo up" + {"" if ipv6 else " && ip address del ::1/128 dev lo"!r}, shell=True, check=True)
with subprocess.Popen({[*server, "--log-to-stderr"]!r}, stderr=subprocess.PIPE) as server:
    try:
        assert any(b"event=serving " in line for line in server.stderr)
        for host in {hosts!r}:
            for port in {ports!r}:
                socket.create_connection((host, port), 30).close()
        subprocess.run({program_command("fs", "--user", "operator", "write", "a", "b")!r}, check=True)
    finally:
        server.terminate()
        server.communicate()
"""
    environment = {**program_environment(), "QUINTET_DIR": str(cluster.directory)}
    subprocess.run([*isolated, sys.executable, "-c", script], env=environment, check=True)
