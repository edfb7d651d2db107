"""The members change while the cluster runs: connections, snapshots and sessions follow."""

from __future__ import annotations

import pytest
import trio
from trio.testing import MockClock

from tests.stage3_raftnode.node.clusters import NodeCluster, numbered, open_cluster


async def stop_removed(cluster: NodeCluster, *servers: int) -> None:
    """Stop servers as soon as they know that they aren't members any more."""
    for server_id in servers:
        await cluster.servers[server_id].node.removed.wait()
        await cluster.servers[server_id].cancel()


async def test_a_cluster_moves_to_other_servers(autojump_clock: MockClock) -> None:
    async with open_cluster(5, founders=(1, 2, 3)) as cluster:
        items = numbered(20)
        await cluster.servers[1].append(*items)
        await cluster.change_members(1, 2, 3, 4, 5)
        await cluster.change_members(3, 4, 5)
        await stop_removed(cluster, 1, 2)
        items += numbered(20, b"later")
        await cluster.servers[4].append(*items[20:])
        await cluster.settle(*items)
        assert cluster.servers[5].items == items
        assert {session.server_id for session in cluster.servers[3].node.replica.sessions.values()} <= {1, 2, 3, 4, 5}
        await cluster.change_members(3, 4)
        await stop_removed(cluster, 5)
        sessions = cluster.servers[3].node.replica.sessions.values()
        assert {session.server_id for session in sessions} == {3, 4, 5}, "those removed earlier are forgotten"


@pytest.mark.full
async def test_new_members_get_a_snapshot_that_names_the_members(autojump_clock: MockClock) -> None:
    async with open_cluster(5, founders=(1, 2, 3), snapshot_log_bytes=2000) as cluster:
        await cluster.change_members(1, 2, 3, 4)
        for item in numbered(100):
            await cluster.servers[1].append(item)
        await cluster.change_members(1, 2, 3, 4, 5)
        joined = cluster.servers[5]
        await cluster.until(lambda: joined.has_said("snapshot installed"))
        await cluster.settle(*numbered(100))
        await joined.stop()
        await joined.start()
        assert joined.node.raft.configuration.voters == {1, 2, 3, 4, 5}


async def test_a_server_that_was_down_finds_the_members_that_replaced_the_others(autojump_clock: MockClock) -> None:
    async with open_cluster(5, founders=(1, 2, 3)) as cluster:
        await cluster.servers[1].append(b"first")
        cluster.cluster_id = cluster.servers[1].node.replica.cluster_id
        for server in cluster.running:
            server.transport.set_cluster_id(cluster.cluster_id)
        absent = cluster.servers[3]
        await absent.stop()
        await cluster.change_members(1, 2, 3, 4, 5)
        await cluster.change_members(3, 4, 5)
        await stop_removed(cluster, 1, 2)
        await absent.start()
        await cluster.servers[4].append(b"second")
        await cluster.settle(b"first", b"second")


async def test_a_removed_server_that_returns_is_told_by_the_others(autojump_clock: MockClock) -> None:
    async with open_cluster(4) as cluster:
        await cluster.servers[1].append(b"first")
        cluster.cluster_id = cluster.servers[1].node.replica.cluster_id
        for server in cluster.running:
            server.transport.set_cluster_id(cluster.cluster_id)
        absent = cluster.servers[4]
        await absent.stop()
        await cluster.change_members(1, 2, 3)
        await absent.start()
        await stop_removed(cluster, 4)
        await cluster.settle(b"first")


async def test_servers_are_found_at_the_addresses_that_they_say_they_have(autojump_clock: MockClock) -> None:
    """The members have an address for server 4 that is out of date."""
    async with open_cluster(4, founders=(1, 2, 3)) as cluster:
        true_address, cluster.addresses[4] = cluster.addresses[4], cluster.addresses[3]
        leader = await cluster.wait_leader([cluster.servers[server] for server in (1, 2, 3)])
        await cluster.until(lambda: leader.node.change_members(cluster.configuration_of((1, 2, 3, 4))) is None)
        await cluster.servers[4].kill()
        cluster.addresses[4] = true_address
        await cluster.servers[4].start()
        await cluster.until(lambda: leader.node.raft.configuration.voters == {1, 2, 3, 4})
        assert leader.transport.announced()[4] == cluster.configuration_of([4]).addresses[4]


async def test_a_refusal_counts_only_once_the_transport_knows_the_log(autojump_clock: MockClock) -> None:
    """A server that stopped right after it had joined begins with an older list of members than its log has."""
    async with open_cluster(4, founders=(1, 2, 3)) as cluster:
        await cluster.change_members(1, 2, 3, 4)
        await cluster.servers[1].append(b"first")
        await cluster.settle(b"first")
        server = cluster.servers[4]
        await server.stop()
        await server.start()
        for is_believed in (False, True):
            for peer in (1, 2):  # All peers are dialled at once, so their refusals can arrive in the same turn.
                server.node.inbox.refused_as_removed(peer)
            await trio.sleep(0.001)
            assert server.node.removed.is_set() == is_believed
