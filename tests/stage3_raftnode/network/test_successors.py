"""Which meetings of servers end a cluster, and how the news spreads."""

import pytest
import trio

from raftnode.network.handshake import Hello
from tests.stage3_raftnode.network.transports import memory_members, start

pytestmark = pytest.mark.covered

OLD, NEW = 6, 9
SUCCESSOR = {"cluster_id": NEW, "members_index": 20, "ended_clusters": f"{OLD}"}


def give_identity(member, cluster="demo", cluster_id=OLD, **fields):
    member.options["identity"] = Hello(
        cluster=cluster, cluster_id=cluster_id, **{"server_id": member.server_id} | fields
    )


def ended(members):
    return [server_id for server_id, member in members.items() if member.transport.ended.is_set()]


@pytest.mark.parametrize("dialler", [1, 2], ids=["reaches", "is reached"])
@pytest.mark.parametrize(
    ("other", "has_ended"),
    [
        pytest.param(SUCCESSOR, True, id="successor"),
        pytest.param(SUCCESSOR | {"server_id": 7}, True, id="server that has joined the successor"),
        pytest.param(SUCCESSOR | {"ended_clusters": f"11 {OLD}"}, True, id="two recovers"),
        pytest.param(SUCCESSOR | {"ended_clusters": ""}, False, id="restored, or recovered by 0.5.0"),
        pytest.param(SUCCESSOR | {"ended_clusters": f"{OLD}{OLD}"}, False, id="successor of another cluster"),
        pytest.param(SUCCESSOR | {"cluster": "other"}, False, id="another name"),
        pytest.param({"cluster_id": 0}, False, id="erased disk"),
    ],
)
async def test_only_a_successor_ends_a_cluster(other, has_ended, dialler, autojump_clock):
    async with trio.open_nursery() as nursery:
        _, members = memory_members(2)
        give_identity(members[1])
        give_identity(members[2], **other)
        await nursery.start(members[3 - dialler].run)
        members[3 - dialler].transport.set_peers({}, 0)
        await nursery.start(members[dialler].run)
        await trio.sleep(3)
        assert ended(members) == [1] * has_ended
        assert not (has_ended and members[1].transport.superseded.is_set())
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("ours", "theirs"),
    [
        pytest.param(SUCCESSOR | {"cluster_id": 11}, SUCCESSOR, id="rival recovers"),
        pytest.param({"cluster_id": 0}, SUCCESSOR | {"ended_clusters": "0"}, id="empty server"),
        pytest.param({}, SUCCESSOR | {"server_id": 7, "members_index": 0}, id="stranger"),
    ],
)
async def test_some_who_name_a_predecessor_end_nobody(ours, theirs, autojump_clock):
    async with trio.open_nursery() as nursery:
        _, members = memory_members(2)
        give_identity(members[1], **ours)
        give_identity(members[2], **theirs)
        await nursery.start(members[1].run)
        members[1].transport.set_peers({}, 0)
        await nursery.start(members[2].run)
        await trio.sleep(3)
        assert ended(members) == []
        nursery.cancel_scope.cancel()


async def test_one_server_that_meets_the_successor_ends_all_before_it_stops(autojump_clock):
    async with trio.open_nursery() as nursery:
        network, members = memory_members(5)
        successor = members.pop(5)
        give_identity(successor, **SUCCESSOR)
        for member in members.values():
            give_identity(member)
        await start(nursery, members.values())
        for host in "234":
            network.cut(host, "5")
        await nursery.start(successor.run)
        first = members[1].transport
        await first.ended.wait()
        assert not first.connected
        await first.announce_end()
        await members[1].stop()
        await trio.sleep(3)
        assert ended(members) == [1, 2, 3, 4]
        assert not any(member.transport.connected for member in members.values())
        assert not successor.transport.ended.is_set()
        nursery.cancel_scope.cancel()


async def test_an_ended_server_stays_apart_when_it_has_read_its_log(autojump_clock):
    async with trio.open_nursery() as nursery:
        _, members = memory_members(3)
        give_identity(members[1])
        give_identity(members[2], cluster_id=0)
        give_identity(members[3], **SUCCESSOR)
        await nursery.start(members[3].run)
        await nursery.start(members[1].run)
        await members[1].transport.ended.wait()
        await members[3].stop()
        members[1].transport.set_cluster_id(OLD)
        await nursery.start(members[2].run)
        await trio.sleep(3)
        assert not members[1].transport.connected
        nursery.cancel_scope.cancel()
