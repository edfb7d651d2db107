"""Threads move the large messages of background lanes, over real sockets with and without TLS."""

import threading
from contextlib import asynccontextmanager, closing
from random import Random
from types import SimpleNamespace

import pytest
import trio

from raftnode.eventloop.loop import EventLoop
from raftnode.network import bulk_sending
from raftnode.network.bulk_receiving import SMALL_BATCHES_MAX
from raftnode.network.frames import BULK, FRAME_BYTES_MAX, HEAD_BYTES, frame_head
from raftnode.network.links import BULK_BYTES_MIN
from raftnode.network.peer import TransportLimits
from raftnode.network.sockets.os_network import OsNetwork, TcpLink
from raftnode.node.trio_runtime import monotonic_us
from tests.stage3_raftnode.network.transports import start_on_ports
from tests.support.raft.tls_network import PATIENCE_SECONDS, network

pytestmark = pytest.mark.full

LARGE = Random(0).randbytes(BULK_BYTES_MIN)
MEDIUM = LARGE[: 200 * 1024]
OUTBOX_BYTES_MAX = 32 << 20


@pytest.fixture
def traffic(monkeypatch):
    """Record which threads use links, and the last link that has sent a large message."""
    seen = SimpleNamespace(senders=set(), receivers=set(), lane=None)
    send_parts, receive_into = TcpLink.send_parts, TcpLink.receive_into

    def send(link, parts):
        seen.senders.add(threading.current_thread())
        seen.lane = link
        return send_parts(link, parts)

    def receive(link, room):
        size_bytes = receive_into(link, room)
        if size_bytes and size_bytes > 10_000:  # Other lanes may still be in their handshakes.
            seen.receivers.add(threading.current_thread())
        return size_bytes

    monkeypatch.setattr(TcpLink, "send_parts", send)
    monkeypatch.setattr(TcpLink, "receive_into", receive)
    return seen


@pytest.fixture(params=["plain", "tls"])
def connected(request, certificates, traffic):
    def make_network(number):
        return OsNetwork() if request.param == "plain" else network(certificates, f"server-{number}")

    @asynccontextmanager
    async def connect():
        limits = TransportLimits(retry_max_us=50_000, outbox_bytes_max=OUTBOX_BYTES_MAX, hello_timeout_us=60_000_000)
        with trio.fail_after(PATIENCE_SECONDS), closing(EventLoop(monotonic_us)) as loop:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(loop.run)
                options = {"opens_lanes": True, "workers": loop.workers, "limits": limits}
                members = await start_on_ports(nursery, 2, make_network, **options)
                await transfer(members[1], members[2], b"the lane is open")
                yield members[1], members[2]
                nursery.cancel_scope.cancel()

    yield connect
    for thread in (traffic.senders | traffic.receivers) - {threading.current_thread()}:
        thread.join(PATIENCE_SECONDS)
        assert not thread.is_alive()


async def transfer(sender, receiver, *messages):
    for message in messages:
        assert sender.transport.send_in_background(2, message[:3], b"", message[3:])
    await expect(receiver, messages)


async def expect(receiver, messages):
    is_intact = await receiver.wait_received(len(messages)) == [(1, message) for message in messages]
    assert is_intact
    receiver.received.clear()


async def until(condition):
    while not condition():
        await trio.lowlevel.checkpoint()


async def test_messages_stay_in_order_while_threads_take_over_and_hand_back(connected):
    random = Random(1)
    sizes = [0, 1, 100, 20_000, len(MEDIUM), len(LARGE), FRAME_BYTES_MAX + 1]
    async with connected() as pair:
        for _ in range(60):
            burst = random.choices(sizes, k=random.choice([1, 1, 1, 8]))
            await transfer(*pair, *map(random.randbytes, burst))


async def test_only_large_messages_cause_thread_switches(connected, traffic):
    loop = {threading.current_thread()}
    async with connected() as pair:
        await transfer(*pair, MEDIUM)
        assert traffic.senders == traffic.receivers == loop
        await transfer(*pair, *[MEDIUM] * 30)
        assert traffic.receivers == loop
        await transfer(*pair, LARGE)
        traffic.senders.clear()
        traffic.receivers.clear()
        await transfer(*pair, LARGE)
        assert len(traffic.senders | traffic.receivers) == 2
        assert loop.isdisjoint(traffic.senders | traffic.receivers)
        for _ in range(SMALL_BATCHES_MAX):
            await transfer(*pair, MEDIUM)
        traffic.receivers.clear()
        await transfer(*pair, MEDIUM)
        assert traffic.receivers == loop


def fill(sender):
    """Send until a message is refused, and return the others. The receiver's loop can't run meanwhile."""
    accepted = []
    while sender.transport.send_in_background(2, message := LARGE + b"%d" % len(accepted)):
        accepted.append(message)
        assert len(accepted) * len(LARGE) < 2 * OUTBOX_BYTES_MAX
    return accepted


async def test_a_stalled_receiver_takes_bounded_memory_and_loses_nothing(connected, monkeypatch):
    monkeypatch.setattr(bulk_sending, "QUEUED_BYTES_MAX", 2 << 20)
    async with connected() as (sender, receiver):
        await expect(receiver, fill(sender))


async def test_messages_that_wait_for_a_thread_count_as_queued(connected, monkeypatch):
    async with connected() as (sender, receiver):
        with monkeypatch.context() as patch:
            patch.setattr(TcpLink, "send_parts", lambda *_: 0)
            for _ in range(3):
                sender.transport.send_in_background(2, LARGE)
            assert sender.transport.queued_bytes(2) == 3 * (HEAD_BYTES + len(LARGE))
        await expect(receiver, [LARGE] * 3)
        await until(lambda: sender.transport.queued_bytes(2) == 0)


@pytest.mark.parametrize("stopped", [0, 1], ids=["sender", "receiver"])
async def test_a_server_can_stop_in_the_middle_of_a_transfer(connected, monkeypatch, stopped):
    monkeypatch.setattr(bulk_sending, "QUEUED_BYTES_MAX", 2 << 20)
    async with connected() as pair:
        await transfer(*pair, LARGE)
        accepted = fill(pair[0])
        await pair[stopped].stop()
        await pair[1 - stopped].wait_news(f"-{stopped + 1}")
        await expect(pair[1], accepted[: len(pair[1].received)])


async def lane_read_by_thread(sender, receiver, traffic):
    """Return the sending end of the lane, once the sender's thread has left it."""
    await transfer(sender, receiver, LARGE)
    traffic.senders.clear()
    while threading.current_thread() not in traffic.senders:
        await transfer(sender, receiver, LARGE)
        await transfer(sender, receiver, b"small")
    return traffic.lane


async def test_a_thread_reports_progress_within_a_message(connected, traffic):
    async with connected() as (sender, receiver):
        lane = await lane_read_by_thread(sender, receiver, traffic)
        inflow = receiver.transport.inflows[1]
        for data in frame_head(3, BULK, more=False), b"a", b"b":
            expected_bytes = inflow.received_bytes + lane.send(data)
            await until(lambda total_bytes=expected_bytes: inflow.received_bytes == total_bytes)
            assert inflow.is_halfway
        lane.send(b"c")
        await expect(receiver, [b"abc"])
        assert not inflow.is_halfway


async def test_a_lane_is_reopened_after_a_thread_has_found_a_bad_frame(connected, traffic, caplog):
    async with connected() as (sender, receiver):
        lane = await lane_read_by_thread(sender, receiver, traffic)
        lane.send(frame_head(FRAME_BYTES_MAX + 1, BULK, more=False))
        await until(lambda: sender.news == ["+2", "+2"])
        assert "closed the connection from server 1" in caplog.messages
        assert receiver.transport.inflows[1].interruptions
        await transfer(sender, receiver, LARGE, LARGE)


async def test_nothing_follows_a_message_that_a_thread_failed_to_send(connected, monkeypatch):
    send_parts = TcpLink.send_parts

    def fail_once(*_):
        monkeypatch.setattr(TcpLink, "send_parts", send_parts)
        raise OSError("no buffer space")

    async with connected() as (sender, receiver):
        monkeypatch.setattr(TcpLink, "send_parts", fail_once)
        sender.transport.send_in_background(2, LARGE)
        sender.transport.send_in_background(2, b"after the gap")
        await until(lambda: sender.news == ["+2", "+2"])
        await transfer(sender, receiver, LARGE)


async def test_the_loop_does_the_work_if_the_system_refuses_threads(connected, monkeypatch):
    def refuse(_thread):
        raise RuntimeError("can't start new thread")

    async with connected() as pair:
        with monkeypatch.context() as patch:
            patch.setattr(threading.Thread, "start", refuse)
            await transfer(*pair, *[LARGE] * 20)
