"""``bin/fs health`` while servers stop and start."""

from __future__ import annotations

import subprocess
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import pytest
import trio

from lab.torture.preload import Controls, build_library
from tests.support.clusters import RARE_ELECTIONS, READY_SECONDS, MakeCluster, ProcessCluster, eventually, run_program
from tests.support.line_client import connected

HOUR_US = 3_600_000_000


async def health(cluster: ProcessCluster, server: int, *options: str | int) -> subprocess.CompletedProcess[str]:
    address = f"127.0.0.1:{cluster.port(server)}"
    return await trio.to_thread.run_sync(run_program, "fs", "--servers", address, "health", *options)


async def test_a_rolling_restart(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3)
    cluster.launch(1, 2, 3)
    done = await health(cluster, 1, "--wait", "50s")
    assert (done.returncode, done.stdout.splitlines()[0]) == (0, "the cluster is healthy, with servers 1, 2, 3")
    assert (await health(cluster, 1, "--wait", "50s", "--without", 1)).returncode == 0

    await cluster.stop(1)
    await cluster.leader()
    done = await health(cluster, 2, "--without", 3)
    assert (done.returncode, done.stdout.splitlines()[0]) == (4, "the cluster needs server 3")
    assert f"problem: server 1 at 127.0.0.1:{cluster.port(1)} doesn't answer" in done.stdout

    cluster.launch(1)
    assert (await health(cluster, 1, "--wait", "50s")).returncode == 0
    cluster.kill(3)
    assert run_program("fs", "--servers", f"127.0.0.1:{cluster.port(1)}", "write", "a", "b").returncode == 0


def launch_with_disks(cluster: ProcessCluster, directory: Path) -> dict[int, Controls]:
    library = build_library(directory)
    if library is None:
        pytest.skip("gcc isn't installed")
    disks = {server: Controls(library, directory / f"disk-{server}") for server in cluster.ids}
    for server, disk in disks.items():
        cluster.prefix = "env", *(f"{name}={value}" for name, value in disk.environment().items())
        cluster.launch(server)
    return disks


async def keep_writing(port: int) -> None:
    async with connected(port) as client:
        while True:
            await client.write("file", b"content")
            await trio.sleep(0.01)


def probe(address: str, path: str) -> tuple[int, str]:
    with closing(HTTPConnection(address, timeout=READY_SECONDS)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()


@pytest.mark.slow
@pytest.mark.parametrize("role", ["leader", "follower"])
async def test_a_slow_disk_is_healthy_until_it_hangs(make_cluster: MakeCluster, tmp_path: Path, role: str) -> None:
    cluster = make_cluster(3, request_timeout=READY_SECONDS, **RARE_ELECTIONS)
    disks = launch_with_disks(cluster, tmp_path)
    assert (await health(cluster, 1, "--wait", "50s")).returncode == 0
    sick = await cluster.leader() if role == "leader" else await cluster.follower()
    other = sick % 3 + 1
    http = (await cluster.status(sick))["servers"][sick - 1]["http"]
    message = f"the disk of server {sick} hangs"

    async def is_slow() -> bool:
        status = await cluster.status(sick)
        return status is not None and status["save_us"] > 50_000

    async def is_reported() -> bool:
        return message in probe(http, "/readyz")[1]

    async with trio.open_nursery() as nursery:
        nursery.start_soon(keep_writing, cluster.port(other))
        disks[sick].set_flush_delay(100_000)
        await eventually("the disk is slow", is_slow)
        for _ in range(3):
            assert (await health(cluster, other)).stdout == "the cluster is healthy, with servers 1, 2, 3\n"

        disks[sick].set_flush_delay(HOUR_US)
        await eventually("the probe names the disk", is_reported)
        assert probe(http, "/readyz")[0] == 503
        assert probe(http, "/livez")[0] == 200
        assert 'quintet_problem{kind="disk_hung",severity="critical"} 1' in probe(http, "/metrics")[1]
        for options in ((), ("--without", other)):
            done = await health(cluster, other, *options)
            assert done.returncode == 4
            assert f"problem: {message}" in done.stdout
        assert (await health(cluster, other, "--wait", "50s", "--without", sick)).returncode == 0

        disks[sick].set_flush_delay(0)
        assert (await health(cluster, other, "--wait", "50s")).returncode == 0
        nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_a_sudden_hang_silences_the_server(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = make_cluster(3, request_timeout=READY_SECONDS, **RARE_ELECTIONS)
    disks = launch_with_disks(cluster, tmp_path)
    assert (await health(cluster, 1, "--wait", "50s")).returncode == 0
    leader = await cluster.leader()
    sick = await cluster.follower()
    disks[sick].set_flush_delay(HOUR_US)
    async with connected(cluster.port(leader)) as client:
        await client.write("file", b"content")
    done = await health(cluster, leader, "--without", leader)
    disks[sick].set_flush_delay(0)
    assert done.returncode == 4
    assert any(f"server {sick}" in line and "disk" in line for line in done.stdout.splitlines())
