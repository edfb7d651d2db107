"""``bin/fs top`` finds the client that causes trouble, from any machine of a cluster with a past."""

from __future__ import annotations

import json
import signal
import urllib.request
from pathlib import Path
from typing import Any

import pytest

from fileserver.client import Client
from tests.support.aged_cluster import REFILLED, SERVERS, UPGRADED, AgedCluster
from tests.support.clusters import ROOT, MakeCluster, eventually, noise, run_program
from tests.support.incidents import flood_over_s3, mount_with_lock

pytestmark = pytest.mark.timeout(280)


def lines_of(output: str) -> list[dict[str, Any]]:
    return [*map(json.loads, output.splitlines())]


@pytest.mark.slow
async def test_one_client_floods_a_follower_over_s3(aged: AgedCluster) -> None:
    follower = await aged.follower()
    elsewhere = next(each for each in SERVERS.values() if each != follower)

    async def is_first() -> dict[str, Any] | None:
        clients = lines_of(aged.fs(elsewhere, "top --once --json"))
        return clients[0] if clients and clients[0]["user"] == "crawler" else None

    with flood_over_s3(aged, follower):
        first = await eventually("the flood comes first", is_first)
        assert "  shop/\n" in aged.fs(elsewhere, "--user root top")
    assert (first["address"], first["protocol"], first["servers"]) == ("127.0.0.1", "s3", [follower])


@pytest.mark.slow
async def test_a_hung_mount_holds_a_lock(aged: AgedCluster, tmp_path: Path) -> None:
    async def names_it() -> dict[str, Any] | None:
        mount.process.send_signal(signal.SIGSTOP)
        clients = lines_of(aged.fs(UPGRADED, "--user root top --once --json"))
        mount.process.send_signal(signal.SIGCONT)  # If the command was slower than the lease, the mount resumes that.
        return next((each for each in clients if each["locked"]), None)

    with mount_with_lock(aged, REFILLED, tmp_path / "mount") as mount:
        holder = await eventually("top names the holder", names_it)
    shown = [holder[key] for key in ("user", "address", "protocol", "mounts", "locks", "locked")]
    assert shown == ["till", "127.0.0.1", "mount", 1, 1, ["shop/orders.db"]]


@pytest.mark.slow
async def test_only_a_stopped_server_is_left_out(make_cluster: MakeCluster, previous_release: Path) -> None:
    cluster = make_cluster(3)
    cluster.checkout = previous_release
    cluster.launch(1)
    cluster.checkout = ROOT
    cluster.launch(2, 3)
    await cluster.leader()
    await cluster.stop(3)

    async def names_one() -> bool:
        done = run_program("fs", "--servers", f"127.0.0.1:{cluster.port(1)}", "top", "--once", "--json")
        assert done.returncode == 0, done.stderr
        assert "server 3 is left out" in done.stderr
        return done.stderr.count("is left out") == 1

    await eventually("top names only that server", names_one)


async def test_a_download_that_the_gateway_reads_by_itself_counts(make_cluster: MakeCluster) -> None:
    cluster, size_bytes = make_cluster(1), 12 << 20
    await cluster.start()
    address = f"127.0.0.1:{cluster.port(1)}"
    with Client(address, timeout_seconds=60) as client:
        client.write("video", noise(0, size_bytes))

    async def appears() -> bool:
        with urllib.request.urlopen(f"http://127.0.0.1:{cluster.port(1) + 100}/files/video") as response:  # noqa: ASYNC210
            assert len(response.read()) == size_bytes
        clients = lines_of(run_program("fs", "--servers", address, "top", "--once", "--json").stdout)
        sizes = [
            it["bytes_per_second"] / (it["requests_per_second"] or 1) for it in clients if it["protocol"] == "http"
        ]
        return sizes == [pytest.approx(size_bytes, rel=0.1)]

    await eventually("the download appears", appears)
