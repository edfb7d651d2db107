"""Bulk data that is stuck in the network delays nothing else."""

import attrs
import pytest
import trio

from raftnode.network.handshake import Lane, receive_hello, send_hello
from tests.stage3_raftnode.network.transports import memory_members, start

pytestmark = pytest.mark.covered

LARGE = bytes(100_000)
STUCK_US = 5_000_000


class Firewall:
    """Records a host's connections, and can refuse new ones."""

    def __init__(self, host):
        self.host = host
        self.listen = host.listen
        self.open_poller = host.open_poller
        self.links = []
        self.links_max = 100

    async def dial(self, address):
        if len(self.links) >= self.links_max:
            raise ConnectionRefusedError
        self.links.append(await self.host.dial(address))
        return self.links[-1]


@pytest.fixture
def pair():
    network, members = memory_members(2, opens_lanes=True)
    members[1].network = Firewall(members[1].network)
    return network, members[1], members[2]


async def connect(nursery, *members):
    await start(nursery, members)
    await trio.sleep(1)


async def received_by(member, seconds=1):
    await trio.sleep(seconds)
    return [message for _, message in member.received]


async def test_other_messages_overtake_background_data_in_the_network(nursery, autojump_clock, pair):
    network, sender, receiver = pair
    await connect(nursery, sender, receiver)
    network.set_delay(STUCK_US, STUCK_US)
    sender.transport.send_in_background(2, LARGE)
    network.set_delay(0, 0)
    sender.transport.send_in_background(2, b"behind")
    sender.transport.send(2, b"entry")
    sender.transport.send(2, b"heartbeat", urgent=True)
    assert await received_by(receiver, 6) == [b"entry", b"heartbeat", LARGE, b"behind"]
    assert receiver.transport.inflows[1].received_bytes > len(LARGE)


@pytest.mark.parametrize("entries", [[LARGE], [bytes(1000)] * 10], ids=["large", "many"])
async def test_urgent_messages_overtake_entries_in_the_network(nursery, autojump_clock, pair, entries):
    network, sender, receiver = pair
    await connect(nursery, sender, receiver)
    network.set_delay(STUCK_US, STUCK_US)
    for entry in entries:
        sender.transport.send(2, entry)
    network.set_delay(0, 0)
    sender.transport.send(2, b"heartbeat", urgent=True)
    assert await received_by(receiver, 6) == [b"heartbeat", *entries]


async def test_the_last_urgent_message_of_a_stopping_server_arrives(nursery, autojump_clock, pair):
    _, sender, receiver = pair
    await connect(nursery, sender, receiver)
    sender.transport.send(2, LARGE)
    await trio.sleep(1)
    sender.transport.send(2, b"take over", urgent=True)
    await sender.stop()
    assert await received_by(receiver) == [LARGE, b"take over"]
    assert receiver.news == ["+1", "-1", "-1"]


async def test_broken_lanes_are_reported_and_reopened_without_a_disconnection(nursery, autojump_clock, pair):
    _, sender, receiver = pair
    await connect(nursery, sender, receiver)
    for lane in sender.network.links[1:]:
        lane.incoming.reset()
    await trio.sleep(1)
    assert sender.news == ["+2"] * 3
    assert receiver.news == ["+1"]
    assert receiver.transport.inflows[1].interruptions == 2, "when the lane broke, and when it reopened"
    assert len(sender.network.links) == 5
    sender.transport.send_in_background(2, LARGE)
    assert await received_by(receiver) == [LARGE]


async def test_without_lanes_all_messages_take_the_main_connection(nursery, autojump_clock, pair):
    _, sender, receiver = pair
    sender.network.links_max = 1
    await connect(nursery, sender, receiver)
    sender.transport.send_in_background(2, LARGE)
    sender.transport.send(2, b"heartbeat", urgent=True)
    assert await received_by(receiver) == [LARGE, b"heartbeat"]
    assert len(sender.network.links) == 1
    assert sender.news == ["+2"]


@pytest.mark.parametrize(
    "change", [{"nonce": 7}, {"server_id": 3}, {"cluster": "other"}, {"lane": 9}, {"recipient": 3}]
)
async def test_only_a_connected_process_can_open_a_lane(nursery, autojump_clock, pair, change):
    network, sender, receiver = pair
    await connect(nursery, sender, receiver)
    valid = attrs.evolve(sender.transport.identity, recipient=2, lane=int(Lane.BACKGROUND))
    link = await network.host("clone").dial(receiver.address)
    send_hello(link, attrs.evolve(valid, **change))
    answer = await receive_hello(link)
    assert answer.refusal
    await trio.sleep(1)
    assert sender.news == ["+2"]


async def test_the_receiver_learns_of_messages_that_were_lost_while_a_lane_was_down(nursery, autojump_clock, pair):
    _, sender, receiver = pair
    await connect(nursery, sender, receiver)
    for lane in sender.network.links[1:]:
        lane.incoming.reset()
    await trio.sleep(0.02)
    inflow = receiver.transport.inflows[1]
    interruptions = inflow.interruptions
    sender.transport.send_in_background(2, b"answer")
    assert await received_by(receiver) == []
    assert inflow.interruptions > interruptions
