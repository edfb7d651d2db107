"""Nodes with only the end of the log in memory. They read older entries from disk for followers that need them."""

from __future__ import annotations

import errno

import pytest
from trio.testing import MockClock

from lab.simulation.cluster.simulated_disk import Call
from raftnode.disk_tasks.snapshot_keeper import MEMORY_FRACTION
from raftnode.storage import log_index
from raftnode.storage.errors import DiskFailed, LogCorrupt
from statemachine.interface.options import Options
from tests.stage3_raftnode.node.clusters import NodeCluster, Server, numbered, open_cluster
from tests.stage3_raftnode.node.harms import HARMS, damage
from tests.stage3_raftnode.storage.storage_tools import log_names, small_segments
from tests.support.effort import first

LOG_BYTES = 200_000
MEMORY_BYTES_MAX = 1.2 * LOG_BYTES / MEMORY_FRACTION
"""Each server's limit is up to a fifth higher or lower."""
PAYLOAD = b"meanwhile" + bytes(90)
COUNT = 1000


async def behind(cluster: NodeCluster) -> tuple[Server, Server]:
    """Return a leader, and a disconnected follower that needs entries which no server has in memory."""
    leader = await cluster.wait_leader()
    follower = cluster.others(leader)[0]
    await follower.append(b"its own")
    cluster.cut_off(follower)
    cluster.break_links(follower)
    leader = await cluster.wait_leader(cluster.others(follower))
    for number in range(1, COUNT, 20):
        await leader.append(*numbered(20, PAYLOAD, number))
    logs = [server.node.raft.log for server in cluster.others(follower)]
    await cluster.until(lambda: all(log.memory_bytes <= MEMORY_BYTES_MAX for log in logs))
    assert {log.first_index for log in logs} == {1}, "no snapshot was made"
    assert leader.node.raft.log.memory_base > follower.node.raft.log.last_index + 1
    return leader, follower


@pytest.fixture(autouse=True)
def many_places(monkeypatch: pytest.MonkeyPatch) -> None:
    """Read small pieces, so that there are as many as in a long log."""
    small_segments(monkeypatch, 10_000)
    monkeypatch.setattr(log_index, "INTERVAL_BYTES", 2000)


@pytest.mark.full
@pytest.mark.parametrize("raft", first(1, [Options(), Options(append_bytes_max=300, inflight_messages_max=3)]))
async def test_a_follower_far_behind_is_served_from_disk(autojump_clock: MockClock, raft: Options) -> None:
    async with open_cluster(snapshot_log_bytes=LOG_BYTES, raft=raft) as cluster:
        _, follower = await behind(cluster)
        cluster.network.heal_all()
        await cluster.settle()
        assert not follower.has_said("snapshot installed")
        assert len(follower.items) == COUNT + 1
        await follower.append(b"after")


@pytest.mark.full
async def test_clients_are_served_meanwhile(autojump_clock: MockClock) -> None:
    async with open_cluster(snapshot_log_bytes=LOG_BYTES) as cluster:
        leader, follower = await behind(cluster)
        cluster.network.heal_all()
        while follower.node.raft.commit_index < leader.node.raft.commit_index:
            await leader.append(b"more")
            await follower.append(b"of its own")
        await cluster.settle()
        assert not follower.has_said("snapshot installed")


async def test_a_server_that_starts_with_a_long_log_serves_from_disk(autojump_clock: MockClock) -> None:
    async with open_cluster(3, snapshot_log_bytes=LOG_BYTES) as cluster:
        _, follower = await behind(cluster)
        rest = cluster.others(follower)
        for server in rest:
            await server.cut_power()
        await cluster.start([server.server_id for server in rest])
        leader = await cluster.wait_leader(rest)
        await leader.append(b"after")
        assert leader.node.raft.log.memory_base > follower.node.raft.log.last_index + 1
        cluster.network.heal_all()
        await cluster.settle()
        assert not follower.has_said("snapshot installed")


@pytest.mark.full
async def test_a_log_that_cannot_be_read_ends_the_server(autojump_clock: MockClock) -> None:
    async with open_cluster(snapshot_log_bytes=LOG_BYTES) as cluster:
        leader, follower = await behind(cluster)
        leader.disk.fail(Call.READ, errno.ENXIO, "log-")
        cluster.network.heal_all()
        await cluster.until(lambda: not leader.running)
        assert isinstance(leader.ended_by, BaseExceptionGroup)
        assert leader.ended_by.split(DiskFailed)[1] is None
        await cluster.until(lambda: len(follower.items) == COUNT + 1)


@pytest.mark.full
@pytest.mark.parametrize("harm", HARMS)
@pytest.mark.parametrize("size", [3, 5])
async def test_a_leader_that_meets_a_damaged_segment_sends_a_snapshot(
    autojump_clock: MockClock, harm: str, size: int
) -> None:
    """Of three servers, only the follower is left, so that nothing can be committed until it has caught up."""
    async with open_cluster(size, snapshot_log_bytes=LOG_BYTES) as cluster:
        leader, follower = await behind(cluster)
        await cluster.others(leader, follower)[0].kill()
        damage(leader, leader.directory / log_names(leader.disk, leader.directory)[1], harm)
        leader.submit(b"last")
        cluster.network.heal_all()
        await cluster.settle(b"last")
        assert leader.running
        assert follower.has_said("snapshot installed")
        await cluster.until(lambda: leader.has_said("file repaired"))


async def test_a_long_log_is_replayed_from_disk(autojump_clock: MockClock) -> None:
    """The new leader also serves a follower from there, before it knows that the entries are committed."""
    async with open_cluster(3, snapshot_log_bytes=LOG_BYTES) as cluster:
        leader, follower = await behind(cluster)
        for server in cluster.others(follower):
            await server.kill()
        await leader.start()
        assert leader.node.raft.log.memory_bytes <= MEMORY_BYTES_MAX
        cluster.network.heal_all()
        await cluster.until(lambda: len(leader.items) == len(follower.items) == COUNT + 1)
        assert leader.items == follower.items


async def test_uncommitted_entries_that_were_not_loaded_are_replaced(autojump_clock: MockClock) -> None:
    async with open_cluster(3, snapshot_log_bytes=LOG_BYTES) as cluster:
        old = await cluster.wait_leader()
        await old.append(b"first")
        cluster.cut_off(old)
        cluster.break_links(old)
        old.submit(b"lost" + bytes(LOG_BYTES // 2))
        await (await cluster.wait_leader(cluster.others(old))).append(b"second")
        await old.kill()
        await old.start()
        assert old.node.raft.log.memory_base == old.node.raft.log.last_index
        cluster.network.heal_all()
        await cluster.settle()
        assert old.items == [b"first", b"second"]


@pytest.mark.full
async def test_a_leader_gives_up_if_its_first_commit_needs_damaged_entries(autojump_clock: MockClock) -> None:
    """After a restart it has applied nothing, so it can send neither the entries nor a snapshot."""
    async with open_cluster(3, snapshot_log_bytes=LOG_BYTES) as cluster:
        leader, follower = await behind(cluster)
        for server in cluster.others(follower):
            await server.kill()
        await leader.start()
        damage(leader, leader.directory / log_names(leader.disk, leader.directory)[1], "flipped")
        cluster.network.heal_all()
        await cluster.until(lambda: not leader.running)
        assert isinstance(leader.ended_by, BaseExceptionGroup)
        assert leader.ended_by.split(LogCorrupt)[1] is None
