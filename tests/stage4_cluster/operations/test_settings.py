"""Any setting can be changed to any legal value, on one server or all, in a cluster that has data."""

from __future__ import annotations

from tests.support.clusters import MakeCluster, ProcessCluster, noise
from tests.support.line_client import connected
from tests.support.operations.configuration import configure


async def write_until_snapshots(cluster: ProcessCluster) -> None:
    """Change files until every server has made two more snapshots."""
    before = {server: cluster.log(server).count("snapshot made") for server in cluster.running}
    async with connected(cluster.port(cluster.running[0])) as client:
        while any(cluster.log(server).count("snapshot made") < made + 2 for server, made in before.items()):
            await client.write("filler", noise(1, 3000))
            await client.append("log", b"line\n")


async def test_the_history_can_be_switched_off_and_on(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, snapshot_log_bytes=10_000)
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        await client.write("precious", b"data")
    for history_bytes, restarted in ((0, (1,)), (0, (1, 2, 3)), (1, (1, 2, 3)), (1 << 40, (1, 2, 3))):
        await write_until_snapshots(cluster)
        configure(cluster, history_bytes=history_bytes)
        await cluster.stop(*restarted)
        await cluster.start(*restarted)
    await cluster.same_everywhere()
    async with connected(cluster.port(1)) as client:
        assert await client.ask(b"read precious\r\n") == b"CONTENTS 1 4 0\r\ndata\r\n"
        version = await client.write("new", b"1")
        assert (await client.ask(b"entry %d\r\n" % version)).startswith(b"ENTRY")
