"""Drives nodes until they take or need a snapshot."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from tests.stage3_raftnode.node.clusters import NodeCluster, Server, numbered

LOG_BYTES = 2700


def snapshots(server: Server) -> list[str]:
    return sorted(name for name in server.disk.list_directory(server.directory) if name.endswith(".snap"))


async def append_in_tens(server: Server, count: int, name: bytes) -> None:
    """Make as many entries as `append_one_by_one`, in a tenth of the rounds."""
    for start in range(1, count, 10):
        await server.append(*numbered(10, name, start))


async def behind(
    cluster: NodeCluster, append: Callable[[Server, int, bytes], Awaitable[None]] = append_in_tens
) -> Server:
    """Return a disconnected follower that needs a snapshot, because the others have removed the entries."""
    leader = await cluster.wait_leader()
    follower = cluster.others(leader)[0]
    await follower.append(b"its own")
    cluster.cut_off(follower)
    cluster.break_links(follower)
    rest = cluster.others(follower)
    leader = await cluster.wait_leader(rest)
    await cluster.until(lambda: follower.server_id not in leader.node.raft.answering)  # Or its entries may be kept.
    await append(leader, 300, b"meanwhile")
    needed_index = follower.node.raft.log.last_index + 1
    assert all(server.node.raft.log.first_index > needed_index for server in rest)
    return follower
