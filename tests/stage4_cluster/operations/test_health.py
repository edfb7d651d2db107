"""``bin/fs health`` while servers stop and start."""

from __future__ import annotations

import subprocess

import trio

from tests.support.clusters import Cluster, MakeCluster, run_program


async def health(cluster: Cluster, server: int, *options: str | int) -> subprocess.CompletedProcess[str]:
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
