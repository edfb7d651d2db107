"""Servers that start from a snapshot, either their own or one that the leader sends."""

from __future__ import annotations

from tests.support.clusters import QUICK_ELECTIONS, MakeCluster, ProcessCluster, eventually, noise
from tests.support.line_client import change, connected, version_in

SMALL_LOG_BYTES = 128 * 1024


async def write_many(cluster: ProcessCluster, server_id: int, prefix: str, count: int, size_bytes: int = 2000) -> None:
    async with connected(cluster.port(server_id)) as client:
        for first in range(0, count, 50):
            numbers = range(first, min(first + 50, count))
            await client.send(
                b"".join(change("write", f"{prefix}/{number}", noise(number, size_bytes)) for number in numbers)
            )
            for reply in await client.replies(len(numbers)):
                version_in(reply)


async def wait_for_compaction(cluster: ProcessCluster, index: int) -> None:
    """Wait until all running servers have removed the log entry at an index."""

    async def look() -> bool:
        statuses = await cluster.statuses()
        return statuses is not None and all(status["first_index"] > index for status in statuses.values())

    await eventually(f"all logs start after index {index}", look)


async def test_a_follower_needs_entries_that_were_compacted(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(5, snapshot_log_bytes=SMALL_LOG_BYTES, **QUICK_ELECTIONS)
    await cluster.start()
    follower = await cluster.follower()
    await write_many(cluster, follower, "before", 100)
    async with connected(cluster.port(follower)) as client:
        await client.write("to-expire", b"x", 2)
        await client.write("to-be-kept", b"x", 1000)
        last_index = (await client.status())["last_index"]
    cluster.kill(follower)
    other = await cluster.leader()
    # Enough for several snapshots. Each takes several frames to send.
    for turn in range(5):
        await write_many(cluster, other, f"without-{turn}", 100)
    await wait_for_compaction(cluster, last_index)
    cluster.launch(follower)
    await write_many(cluster, other, "while-catching-up", 100)
    await cluster.leader()
    status = await cluster.same_everywhere()
    assert status["files"] in (702, 701)
    async with connected(cluster.port(follower)) as client:
        assert len(await client.list("without-")) == 500
        kept = await client.stat("to-be-kept")
        assert kept is not None
        assert 900 < kept.seconds_left <= 1000

        async def has_gone() -> bool:
            return await client.stat("to-expire") is None

        await eventually("the file from the snapshot expires, if it hasn't already", has_gone)
    # The server can also start from the snapshot that it received.
    cluster.kill(follower)
    await cluster.start(follower)
    await cluster.same_everywhere()


async def test_all_servers_start_from_snapshots_and_later_log_entries(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, snapshot_log_bytes=SMALL_LOG_BYTES, **QUICK_ELECTIONS)
    leader = await cluster.start()
    for _ in range(5):  # Each server makes several snapshots, even if it gets many entries at a time.
        await write_many(cluster, leader, "a", 300)
    await wait_for_compaction(cluster, 1)
    before = await cluster.same_everywhere()
    async with connected(cluster.port(1)) as client:
        version = (await client.write("last", b"x")) + 1
    cluster.kill(*cluster.ids)
    await cluster.start()
    after = await cluster.same_everywhere()
    assert (after["files"], after["bytes"]) == (before["files"] + 1, before["bytes"] + 1)
    async with connected(cluster.port(2)) as client:
        assert await client.write("last", b"y") == version
        assert len(await client.list("a/")) == 300
