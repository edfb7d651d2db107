"""Reads are linearizable at every server, despite failures (thesis 6.4)."""

from __future__ import annotations

import pytest
import trio
from trio.testing import MockClock

from tests.stage3_raftnode.node.clusters import NodeCluster, numbered, open_cluster
from tests.support.effort import first


async def work(cluster: NodeCluster, rounds: int, pause_seconds: float) -> None:
    """Send changes and reads to every server without waiting for results. `NodeCluster.check` examines their order."""
    for _ in range(rounds):
        for server in cluster.running:
            server.submit(b"%d-at-%d" % (cluster.next_event(), server.server_id))
            server.begin_read()
        await trio.sleep(pause_seconds)


async def all_answered(cluster: NodeCluster, reads: int) -> None:
    await cluster.all_answered()
    await cluster.until(lambda: len(cluster.reads) == reads)
    await cluster.settle()


async def test_reads_see_changes_acknowledged_by_any_server(autojump_clock: MockClock) -> None:
    async with open_cluster() as cluster:
        for writer in cluster.running:
            payload = b"at-%d" % writer.server_id
            await writer.append(payload)
            for reader in cluster.running:
                assert (await reader.read())[-1] == payload
        await cluster.settle()


async def test_reads_write_nothing(autojump_clock: MockClock) -> None:
    async with open_cluster() as cluster:
        await cluster.servers[1].append(b"last")
        await cluster.settle()
        index = cluster.servers[1].node.raft.log.last_index
        for server in cluster.running:
            assert await server.read() == (b"last",)
        assert cluster.servers[1].node.raft.log.last_index == index


async def test_simultaneous_reads_share_a_barrier(autojump_clock: MockClock) -> None:
    async with open_cluster() as cluster:
        leader = await cluster.wait_leader()
        round_number = leader.node.raft.round_number
        reads = [server.begin_read() for server in cluster.running for _ in range(100)]
        await cluster.until(lambda: all(reads))
        assert leader.node.raft.round_number - round_number <= 4


async def test_under_load_reads_that_come_with_a_batch_need_no_round_of_contact(autojump_clock: MockClock) -> None:
    async with open_cluster() as cluster:
        for server in cluster.running:
            server.load = 1.0
        await cluster.servers[1].append(b"first")
        await cluster.settle()
        leader = await cluster.wait_leader()
        round_number = leader.node.raft.round_number
        for server in cluster.running:
            payload = b"at-%d" % server.server_id
            server.submit(payload, when_asked=True)
            assert (await server.read())[-1] == payload
        assert leader.node.raft.round_number - round_number <= 1, "a heartbeat at most"
        await cluster.settle()


async def test_a_deposed_leader_returns_nothing_outdated_behind_a_batch(autojump_clock: MockClock) -> None:
    async with open_cluster() as cluster:
        leader = await cluster.wait_leader()
        leader.load = 1.0
        await leader.append(b"before")
        cluster.cut_off(leader)
        leader.submit(b"late", when_asked=True)
        stale = leader.begin_read()
        others = cluster.others(leader)
        await cluster.wait_leader(others)
        await others[0].append(b"after")
        assert not stale
        cluster.heal(broken=True)
        await all_answered(cluster, reads=1)
        assert b"after" in stale[0].items


async def test_a_restarted_server_returns_nothing_outdated(autojump_clock: MockClock) -> None:
    """Its disk has an old state. Even if it leads, reads wait for an entry of its own term (etcd#7331)."""
    async with open_cluster(3) as cluster:
        leader = await cluster.wait_leader()
        await leader.append(*numbered(20))
        for server in cluster.running:
            await server.kill()
        await cluster.start()
        reads = [server.begin_read() for server in cluster.running]
        await cluster.until(lambda: all(reads))
        assert all(len(read[0].items) == 20 for read in reads)
        await cluster.settle()


async def test_a_deposed_leader_returns_nothing_outdated(autojump_clock: MockClock) -> None:
    async with open_cluster() as cluster:
        leader = await cluster.wait_leader()
        await leader.append(b"before")
        cluster.cut_off(leader)
        assert leader.is_leader
        stale = leader.begin_read()
        others = cluster.others(leader)
        await cluster.wait_leader(others)
        await others[0].append(b"after")
        assert not stale
        cluster.network.heal_all()
        await cluster.until(lambda: bool(stale))
        assert stale[0].items == (b"before", b"after")
        await cluster.settle()


@pytest.mark.full
async def test_reads_while_leaders_change(autojump_clock: MockClock) -> None:
    async with open_cluster() as cluster:
        for round_number in range(6):
            leader = await cluster.wait_leader()
            await work(cluster, 3, 0.0004)
            if round_number % 2:
                await leader.node.hand_over(1)
            else:
                cluster.cut_off(leader)
                await work(cluster, 3, 0.3)
                cluster.network.heal_all()
        await all_answered(cluster, len(cluster.history))


@pytest.mark.parametrize("seed", first(1, range(3)))
async def test_reads_with_loss_delay_and_breaking_links(autojump_clock: MockClock, seed: int) -> None:
    async with open_cluster(seed=seed) as cluster:
        cluster.network.set_loss(0.05)
        cluster.network.set_delay(0, 30_000)
        for _ in range(10):
            await work(cluster, 1, cluster.dice.uniform(0, 0.2))
            one, other = cluster.dice.sample(sorted(cluster.servers), 2)
            cluster.network.reset(str(one), str(other))
        await all_answered(cluster, 50)


async def test_a_refused_barrier_is_requested_again_after_a_pause(autojump_clock: MockClock) -> None:
    """A follower may not know yet that its leader has stepped down, and must not flood it with requests."""
    async with open_cluster() as cluster:
        leader = await cluster.wait_leader()
        follower, *rest = cluster.others(leader)
        cluster.partition([leader, follower], rest)
        read = follower.begin_read()
        turns = follower.turns
        await trio.sleep(5)
        assert not read
        assert follower.turns < turns + 500
        cluster.network.heal_all()
        await cluster.until(lambda: bool(read))
