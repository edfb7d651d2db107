"""Kept versions on real servers: through the loss of the leader and of a disk, and on full disks."""

from __future__ import annotations

import shutil

import pytest

from tests.support.clusters import QUICK_ELECTIONS, MakeCluster, Mount, eventually, noise
from tests.support.disks.checks import verify
from tests.support.disks.filling import MIB, fill, on_small_disks, until_accepted
from tests.support.line_client import connected


async def test_versions_reach_a_new_disk_and_a_new_leader_removes_them_when_due(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, history_bytes=0, snapshot_log_bytes=MIB, **QUICK_ELECTIONS)
    leader = await cluster.start()
    other, large = await cluster.follower(), noise(1, 300_000)
    async with connected(cluster.port(leader)) as client:
        assert await client.ask(b"keep 1 0 0 s/\r\n") == b"OK\r\n"
        first = await client.write("s/a", large)
        for number in range(40):  # The log is shortened meanwhile, so the new disk gets a snapshot.
            await client.write("s/a", noise(number, 100_000))
    await cluster.stop(other)
    shutil.rmtree(cluster.place(other))
    await cluster.start(other)
    assert (await cluster.same_everywhere())["space"]["kept_versions"] == 40
    assert verify(cluster, other)[0] == 0

    cluster.kill(await cluster.leader())
    await cluster.leader()
    await cluster.mend()
    async with connected(cluster.port(other)) as client:
        assert (await client.ask(b"read s/a %d\r\n" % first)).endswith(large + b"\r\n")
        assert await client.ask(b"keep 1 1000 0 s/\r\n") == b"OK\r\n"

        async def is_pruned() -> bool:
            return (await client.status())["space"]["kept_versions"] == 0

        await eventually("the versions are removed", is_pruned)
        assert (await client.read("s/a")).content == noise(39, 100_000)


@pytest.mark.slow
async def test_a_full_disk_removes_no_version_and_a_purge_makes_room(mount: Mount, make_cluster: MakeCluster) -> None:
    cluster = on_small_disks(mount, make_cluster(3, **QUICK_ELECTIONS), 56 * MIB)
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        await client.ask(b"keep 1 0 0 f/\r\n")
        names = await fill(cluster, 4 * MIB)
        assert await client.ask(b"delete-all f/\r\n") == b"OK %d\r\n" % len(names)
        for name in names[1:]:
            assert await client.ask(b"purge * 0 %b\r\n" % name.encode()) == b"OK 2\r\n"
        await until_accepted(cluster, noise(0, 8 * MIB))
        assert (await client.ask(b"read f/0 1\r\n")).endswith(noise(0, 4 * MIB) + b"\r\n")
