"""The transport, on a network in memory with a simulated clock."""

from __future__ import annotations

from itertools import pairwise
from random import Random

import attrs
import pytest
import trio
from trio.testing import MockClock

from raftnode.network.frames import FRAME_BYTES_MAX, HEAD_BYTES, FrameDecoder, frame
from raftnode.network.handshake import HIGHEST_VERSION, Hello, decode_hello, encode_hello
from raftnode.network.links import Address, Link
from raftnode.network.peer import TransportLimits
from raftnode.network.transport import Transport
from tests.stage3_raftnode.network.memory_network import PIPE_BYTES_MAX
from tests.stage3_raftnode.network.transports import Member, memory_members, receive, start
from tests.support.frames import feed

pytestmark = [pytest.mark.full, pytest.mark.covered]


def warnings(log: pytest.LogCaptureFixture) -> list[str]:
    return [f"{line.getMessage()}: {line.why}" for line in log.records]


async def test_a_message_arrives_with_its_sender(autojump_clock: MockClock) -> None:
    async with trio.open_nursery() as nursery:
        _, members = memory_members(3)
        await start(nursery, members.values())
        assert members[1].transport.send(2, b"hello")
        assert await members[2].wait_received(1) == [(1, b"hello")]
        members[2].broadcast(b"to all")
        assert await members[1].wait_received(1) == [(2, b"to all")]
        assert await members[3].wait_received(1) == [(2, b"to all")]
        assert members[1].transport.connected == {2, 3}
        nursery.cancel_scope.cancel()


async def test_messages_of_any_size_keep_their_order(autojump_clock: MockClock) -> None:
    sizes = [0, 1, 262_144, 262_145, 1_000_000, 3, 5_000_000, 16_385, 2]
    messages = [bytes([number]) * size for number, size in enumerate(sizes)]
    async with trio.open_nursery() as nursery:
        _, members = memory_members(2)
        await start(nursery, members.values())
        for message in messages:
            assert members[1].transport.send(2, message)
        assert await members[2].wait_received(len(messages)) == [(1, message) for message in messages]
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("room_bytes", [0, 1, HEAD_BYTES - 1, HEAD_BYTES, HEAD_BYTES + 1, 50_000])
async def test_a_partly_sent_message_is_completed(room_bytes: int, autojump_clock: MockClock) -> None:
    """Wherever the network's buffer ends: within the header, after it, or within the message."""
    filling = PIPE_BYTES_MAX - room_bytes
    sizes = [FRAME_BYTES_MAX] * (filling // (FRAME_BYTES_MAX + HEAD_BYTES))
    sizes.append(filling - sum(sizes) - (len(sizes) + 1) * HEAD_BYTES)
    messages = [b"f" * size for size in sizes] + [bytes(range(250)) * 400, b"behind it"]
    async with trio.open_nursery() as nursery:
        _, members = memory_members(2)
        await start(nursery, members.values())
        for message in messages[:-2]:
            assert members[1].transport.send(2, message)
        assert members[1].transport.queued_bytes(2) == 0
        for message in messages[-2:]:
            assert members[1].transport.send(2, message)
        assert members[1].transport.queued_bytes(2) > 0
        assert await members[2].wait_received(len(messages)) == [(1, message) for message in messages]
        nursery.cancel_scope.cancel()


async def test_an_urgent_message_overtakes_a_large_one(autojump_clock: MockClock) -> None:
    async with trio.open_nursery() as nursery:
        _, members = memory_members(2)
        await start(nursery, members.values())
        members[1].transport.send(2, b"x" * 64 * 1024 * 1024)
        members[1].transport.send(2, b"heartbeat", urgent=True)
        assert await members[2].wait_received(1) == [(1, b"heartbeat")]
        await members[2].wait_received(2)
        nursery.cancel_scope.cancel()


async def test_a_large_urgent_message_does_not_overtake(autojump_clock: MockClock) -> None:
    async with trio.open_nursery() as nursery:
        _, members = memory_members(2)
        await start(nursery, members.values())
        members[1].transport.send(2, b"x" * 20_000_000)
        members[1].transport.send(2, b"y" * 20_000, urgent=True)
        received = await members[2].wait_received(2)
        assert [message[:1] for _, message in received] == [b"x", b"y"]
        nursery.cancel_scope.cancel()


async def test_too_large_messages_are_an_error_and_those_to_nobody_are_dropped(autojump_clock: MockClock) -> None:
    async with trio.open_nursery() as nursery:
        _, members = memory_members(2, limits=TransportLimits(message_bytes_max=1000))
        await start(nursery, members.values())
        with pytest.raises(ValueError, match="1001 bytes, the limit is 1000"):
            members[1].transport.send(2, b"x" * 1001)
        assert not members[1].transport.send(7, b"nobody")
        nursery.cancel_scope.cancel()


def test_a_server_can_not_be_its_own_peer() -> None:
    address = Address("1", 9000)
    with pytest.raises(ValueError, match="peer of itself"):
        Transport(
            identity=Hello(cluster="demo", server_id=1), listen=address, peers={1: address}, deliver=lambda *_: None
        )


async def test_without_a_connection_messages_are_dropped(autojump_clock: MockClock) -> None:
    async with trio.open_nursery() as nursery:
        _, members = memory_members(2)
        await nursery.start(members[1].run)
        transport = members[1].transport
        assert not transport.send(2, b"to nobody")
        await nursery.start(members[2].run)
        await members[1].wait_connected(2)
        assert transport.send(2, b"here now")
        assert await members[2].wait_received(1) == [(1, b"here now")]
        nursery.cancel_scope.cancel()


async def test_messages_can_be_queued_for_a_peer_that_starts_late(autojump_clock: MockClock) -> None:
    async with trio.open_nursery() as nursery:
        _, members = memory_members(2, keep_for_absent=True, limits=TransportLimits(outbox_bytes_max=400_000))
        await nursery.start(members[1].run)
        transport = members[1].transport
        assert transport.send(2, b"first")
        assert transport.send(2, b"x" * 300_000)
        assert not transport.send(2, b"y" * 300_000)
        assert transport.queued_bytes(2) == 300_005
        await trio.sleep(100)
        await nursery.start(members[2].run)
        assert await members[2].wait_received(2) == [(1, b"first"), (1, b"x" * 300_000)]
        nursery.cancel_scope.cancel()


async def test_servers_reconnect_soon_after_a_restart(autojump_clock: MockClock) -> None:
    async with trio.open_nursery() as nursery:
        _, members = memory_members(3)
        await start(nursery, members.values())
        await members[3].stop()
        for other in (1, 2):
            await members[other].wait_news("-3")
        await trio.sleep(60)
        for other in (1, 2):
            assert members[other].transport.connected == {3 - other}
        before = trio.current_time()
        await start(nursery, [members[3]])
        await members[3].wait_connected(1, 2)
        await members[1].wait_connected(3)
        # It dials immediately, which ends the pauses of the others.
        assert trio.current_time() - before < 0.2
        assert members[1].news == ["+2", "+3", "-3", "-3", "+3"]
        members[1].transport.send(3, b"welcome back")
        assert await members[3].wait_received(1) == [(1, b"welcome back")]
        nursery.cancel_scope.cancel()


async def test_pauses_between_attempts_double_up_to_a_second(autojump_clock: MockClock) -> None:
    attempts: list[float] = []

    class Nobody:
        async def dial(self, address: Address) -> Link:
            attempts.append(trio.current_time())
            raise ConnectionRefusedError("nobody there")

    _, members = memory_members(2, random=Random(1))
    host = members[1].network

    class Network(Nobody):
        listen = host.listen
        open_poller = host.open_poller

    members[1].network = Network()
    with trio.move_on_after(20):
        await members[1].run()
    pauses = [after - before for before, after in pairwise(attempts)]
    for number, pause in enumerate(pauses):
        longest = min(0.05 * 2**number, 1.0)
        assert longest / 2 <= pause <= longest
    assert len({round(pause, 6) for pause in pauses[6:]}) > 5  # jitter


async def test_after_a_reset_servers_reconnect_and_drop_the_queue(autojump_clock: MockClock) -> None:
    async with trio.open_nursery() as nursery:
        network, members = memory_members(2)
        await start(nursery, members.values())
        network.cut("1", "2")
        members[1].transport.send(2, b"x" * 20_000_000)
        assert members[1].transport.queued_bytes(2) > 10_000_000
        network.reset("1", "2")
        await members[1].wait_news("-2")
        assert not members[1].transport.send(2, b"nobody there")
        assert members[1].transport.connected == set()
        network.heal("1", "2")
        await members[1].wait_connected(2)
        assert members[1].transport.queued_bytes(2) == 0
        members[1].transport.send(2, b"new")
        assert await members[2].wait_received(1) == [(1, b"new")]
        nursery.cancel_scope.cancel()


async def test_sending_notices_that_a_connection_is_broken(autojump_clock: MockClock) -> None:
    async with trio.open_nursery() as nursery:
        network, members = memory_members(2)
        await start(nursery, members.values())
        network.reset("1", "2")
        assert members[1].transport.connected == {2}  # Not noticed yet.
        members[1].transport.send(2, b"into the void")
        assert members[1].transport.connected == set()
        network.reset("1", "2")
        members[2].transport.send(1, b"x" * 1_000_000)
        assert members[2].transport.connected == set()
        await members[1].wait_connected(2)
        await members[2].wait_connected(1)
        nursery.cancel_scope.cancel()


async def test_waiting_for_room_ends_when_the_connection_breaks(autojump_clock: MockClock) -> None:
    async with trio.open_nursery() as nursery:
        network, members = memory_members(2, limits=TransportLimits(outbox_bytes_max=1_000_000))
        await start(nursery, members.values())
        transport = members[1].transport
        network.cut("1", "2")
        transport.send(2, b"x" * 5_500_000)
        assert not transport.send(2, b"y")
        with trio.move_on_after(100) as patience:
            await transport.wait_for_room(2, 1)
        assert patience.cancelled_caught
        network.heal("1", "2")
        await transport.wait_for_room(2, 1)
        assert transport.send(2, b"y")
        await members[2].wait_received(2)
        network.cut("1", "2")
        transport.send(2, b"x" * 5_500_000)
        nursery.start_soon(transport.wait_for_room, 2, 1)
        await trio.testing.wait_all_tasks_blocked()
        network.reset("1", "2")
        await members[1].wait_news("-2")
        await transport.wait_for_room(2, 1)
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("identity", "why"),
    [
        (Hello(cluster="other", server_id=2), "belongs to cluster"),
        (Hello(cluster="demo", server_id=2, lowest_version=101, highest_version=102), "upgrade server 1"),
        (Hello(cluster="demo", server_id=2, lowest_version=1, highest_version=2), "upgrade server 2"),
        (Hello(cluster="demo", server_id=3), "server 1 expected server 2, not 3"),
    ],
)
async def test_both_servers_say_why_a_connection_is_refused(
    identity: Hello, why: str, caplog: pytest.LogCaptureFixture, autojump_clock: MockClock
) -> None:
    async with trio.open_nursery() as nursery:
        _, members = memory_members(2)
        members[2].options["identity"] = identity
        await nursery.start(members[1].run)
        await nursery.start(members[2].run)
        await trio.sleep(60)
        for server_id, other in ((1, 2), (2, 1)):
            transport = members[server_id].transport
            assert transport.connected == set()
            assert why in transport.refusals[other]
            said = warnings(caplog)
            assert said.count(f"no connection to server {other}: {transport.refusals[other]}") == 1
        assert any(line.startswith("refused a connection from ") for line in said)
        assert len(said) <= 5, "warnings aren't repeated"
        nursery.cancel_scope.cancel()


async def test_servers_of_two_releases_use_the_highest_common_version(
    autojump_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    """As during a rolling upgrade."""
    caplog.set_level("INFO", "raftnode.network.transport")
    async with trio.open_nursery() as nursery:
        _, members = memory_members(3)
        for server_id in (2, 3):
            members[server_id].options["identity"] = Hello(
                cluster="demo", server_id=server_id, highest_version=HIGHEST_VERSION + 1
            )
        await start(nursery, members.values())
        agreed = [(each.peer, each.protocol_version) for each in caplog.records if each.msg == "peer connected"]
        old, new = HIGHEST_VERSION, HIGHEST_VERSION + 1
        assert sorted(agreed) == [(1, old), (1, old), (2, old), (2, new), (3, old), (3, new)]
        nursery.cancel_scope.cancel()


async def test_servers_of_another_cluster_are_disconnected(
    autojump_clock: MockClock,
) -> None:
    """Servers 1 and 3 are new, and 2 has data of an earlier cluster. That shows when their cluster id is known."""
    async with trio.open_nursery() as nursery:
        _, members = memory_members(3)
        members[2].options["identity"] = Hello(cluster="demo", server_id=2, cluster_id=77)
        await start(nursery, members.values())
        members[1].transport.set_cluster_id(78)
        await trio.sleep(60)
        assert members[1].transport.connected == {3}
        assert members[2].transport.connected == {3}
        assert set(members[1].transport.refusals) == {2}
        members[3].transport.set_cluster_id(78)
        await trio.sleep(60)
        assert [member.transport.connected for member in members.values()] == [{3}, set(), {1}]
        await members[2].stop()
        await trio.sleep(60)
        assert members[1].transport.refusals == {}, "a stopped server refuses nothing"
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("comes_to_be_known", ["during the handshake", "when only one can reach the other"])
async def test_a_cluster_id_may_become_known_late(comes_to_be_known: str, autojump_clock: MockClock) -> None:
    async with trio.open_nursery() as nursery:
        network, members = memory_members(2)
        members[2].options["identity"] = Hello(cluster="demo", server_id=2, cluster_id=77)
        if comes_to_be_known == "during the handshake":
            network.set_delay(500_000, 500_000)
        else:
            members[2].peers = {1: Address("1", 9999)}
        for member in members.values():
            await nursery.start(member.run)
        await trio.sleep(1.2)
        members[1].transport.set_cluster_id(78)
        await trio.sleep(60)
        assert members[1].transport.connected == members[2].transport.connected == set()
        nursery.cancel_scope.cancel()


async def hello_on(link: Link, hello: Hello) -> str:
    """Complete the handshake by hand, and return the refusal."""
    link.send(frame(encode_hello(hello)))
    await link.wait_readable()
    data = receive(link)
    assert data is not None
    return decode_hello(feed(FrameDecoder(), data)[0]).refusal


async def test_messages_before_the_handshake_are_not_delivered(autojump_clock: MockClock) -> None:
    async with trio.open_nursery() as nursery:
        network, members = memory_members(2)
        await nursery.start(members[1].run)
        link = await network.host("2").dial(Address("1", 9000))
        link.send(frame(encode_hello(Hello(cluster="demo", server_id=2))) + frame(b"too early"))
        await link.wait_readable()
        assert receive(link) == b""
        assert members[1].received == []
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("garbage", [b"GET / HTTP/1.1\r\n\r\n", frame(b"hello"), frame(b"x" * 2000), b"\0"])
async def test_a_connection_without_a_hello_is_closed(
    garbage: bytes, caplog: pytest.LogCaptureFixture, autojump_clock: MockClock
) -> None:
    async with trio.open_nursery() as nursery:
        network, members = memory_members(2)
        members[1].peers.clear()
        await nursery.start(members[1].run)
        for _ in range(3):
            link = await network.host("stranger").dial(Address("1", 9000))
            link.send(garbage)
            await link.wait_readable()
            assert receive(link) == b""
            link.close()
        assert len(warnings(caplog)) == 1
        assert warnings(caplog)[0].startswith("refused a connection from stranger: ")
        nursery.cancel_scope.cancel()


async def test_a_port_scan_is_not_reported(caplog: pytest.LogCaptureFixture, autojump_clock: MockClock) -> None:
    async with trio.open_nursery() as nursery:
        network, members = memory_members(2)
        members[1].peers.clear()
        await nursery.start(members[1].run)
        (await network.host("stranger").dial(Address("1", 9000))).close()
        await trio.sleep(10)
        assert warnings(caplog) == []
        nursery.cancel_scope.cancel()


async def test_connections_without_a_handshake_are_limited_in_number_and_time(
    caplog: pytest.LogCaptureFixture, autojump_clock: MockClock
) -> None:
    async with trio.open_nursery() as nursery:
        network, members = memory_members(2, limits=TransportLimits(strangers_count_max=3))
        members[1].peers.clear()
        await nursery.start(members[1].run)
        links = [await network.host("stranger").dial(Address("1", 9000)) for _ in range(4)]
        before = trio.current_time()
        await links[0].wait_readable()
        assert receive(links[0]) == b""
        assert trio.current_time() == before
        for link in links[1:]:
            await link.wait_readable()
            assert receive(link) == b""
            assert trio.current_time() - before == pytest.approx(5)
        assert warnings(caplog) == [
            "closed the oldest incoming connection: too many without a handshake",
            "refused a connection from stranger: no handshake in time",
        ]
        nursery.cancel_scope.cancel()


async def test_silent_connections_do_not_keep_servers_out(autojump_clock: MockClock) -> None:
    async with trio.open_nursery() as nursery:
        network, members = memory_members(2, limits=TransportLimits(strangers_count_max=3))
        await nursery.start(members[1].run)
        for _ in range(3):
            await network.host("stranger").dial(Address("1", 9000))
        before = trio.current_time()
        link = await network.host("2").dial(Address("1", 9000))
        assert await hello_on(link, Hello(cluster="demo", server_id=2)) == ""
        assert trio.current_time() == before
        nursery.cancel_scope.cancel()


async def test_an_invalid_frame_closes_its_connection_only(
    caplog: pytest.LogCaptureFixture, autojump_clock: MockClock
) -> None:
    async with trio.open_nursery() as nursery:
        network, members = memory_members(3)
        await start(nursery, [members[1], members[2]])
        link = await network.host("3").dial(Address("1", 9000))
        assert await hello_on(link, Hello(cluster="demo", server_id=3)) == ""
        link.send(frame(b"sound") + b"\xff" * 10)
        await link.wait_readable()
        assert receive(link) == b""
        await members[1].wait_news("-3")
        assert "closed the connection from server 3: unknown channel or flag: 255, 255" in warnings(caplog)
        members[2].transport.send(1, b"still here")
        assert (2, b"still here") in await members[1].wait_received(1)
        nursery.cancel_scope.cancel()


async def test_a_new_connection_from_a_peer_replaces_the_old_one(autojump_clock: MockClock) -> None:
    async with trio.open_nursery() as nursery:
        network, members = memory_members(2)
        await nursery.start(members[1].run)
        hello = Hello(cluster="demo", server_id=2)
        old = await network.host("2").dial(Address("1", 9000))
        assert await hello_on(old, hello) == ""
        new = await network.host("2").dial(Address("1", 9000))
        assert await hello_on(new, hello) == ""
        await old.wait_readable()
        assert receive(old) == b""
        new.send(frame(b"from the new one"))
        assert await members[1].wait_received(1) == [(2, b"from the new one")]
        assert "-2" not in members[1].news
        nursery.cancel_scope.cancel()


async def test_dialling_a_silent_peer_times_out(caplog: pytest.LogCaptureFixture, autojump_clock: MockClock) -> None:
    async with trio.open_nursery() as nursery:
        network, members = memory_members(2)
        listener = await network.host("2").listen(Address("2", 9000))
        await nursery.start(members[1].run)
        before = trio.current_time()
        link = await listener.accept()
        await link.wait_readable()
        receive(link)
        await link.wait_readable()
        assert receive(link) == b""
        assert trio.current_time() - before == pytest.approx(5)
        (said,) = warnings(caplog)
        assert said.startswith("no connection to server 2: 2:9000 accepts connections, but doesn't answer: ")
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("said", "protocol"),
    [
        (b"GET /health HTTP/1.1\r\nHost: x\r\n\r\n", "HTTP ('GET /health HTTP/1.1')"),
        (b"HTTP/1.1 400 Bad Request\r\n\r\n", "HTTP ('HTTP/1.1 400 Bad Request')"),
        (b"\x16\x03\x01\x02\0\1\0\1\xfc\3\3", "TLS"),
        (b"read greeting\r\n", "something else ('read greeting')"),
        (b"\x80\xff\0\0\0\0\0\0", r"something else ('\x80\xff\x00\x00\x00\x00\x00\x00')"),
    ],
)
async def test_programs_at_the_wrong_port_are_named(
    said: bytes, protocol: str, caplog: pytest.LogCaptureFixture, autojump_clock: MockClock
) -> None:
    async with trio.open_nursery() as nursery:
        network, members = memory_members(2)
        listener = await network.host("2").listen(Address("2", 9000))
        await nursery.start(members[1].run)
        (await network.host("stranger").dial(Address("1", 9000))).send(said)
        (await listener.accept()).send(said)
        await trio.sleep(1)
        why_not = f"2:9000 isn't the peer port of server 2: it speaks {protocol}"
        assert members[1].transport.refusals == {2: why_not}
        outgoing, incoming = sorted(warnings(caplog))
        assert outgoing == f"no connection to server 2: {why_not}"
        assert incoming.startswith(
            f"refused a connection from stranger: it speaks {protocol}, but this port is only for "
        )
        nursery.cancel_scope.cancel()


async def test_a_failed_accept_is_reported_and_repeated(
    caplog: pytest.LogCaptureFixture, autojump_clock: MockClock
) -> None:
    class Exhausted:
        address = Address("1", 9000)
        failures = 0

        async def accept(self) -> Link:
            self.failures += 1
            if self.failures > 3:
                await trio.sleep_forever()
            raise OSError(24, "Too many open files")

        def close(self) -> None:
            pass

    listener = Exhausted()
    _, members = memory_members(2)
    host = members[1].network

    class Network:
        dial = host.dial
        open_poller = host.open_poller

        async def listen(self, address: Address) -> Exhausted:
            return listener

    members[1].network = Network()
    members[1].peers.clear()
    with trio.move_on_after(1):
        await members[1].run()
    assert listener.failures == 4
    assert warnings(caplog) == ["can't accept connections: [Errno 24] Too many open files"]


async def test_warnings_are_not_repeated_and_memory_for_them_is_limited(
    caplog: pytest.LogCaptureFixture, autojump_clock: MockClock
) -> None:
    async with trio.open_nursery() as nursery:
        network, members = memory_members(2)
        members[1].peers.clear()
        await nursery.start(members[1].run)
        for number in (0, 0, *range(1, 300), 0):
            link = await network.host(f"host-{number}").dial(Address("1", 9000))
            link.send(b"\xff" * 10)
            await link.wait_readable()
        assert len(warnings(caplog)) == 301, "the first host is forgotten by the time that it comes back"
        nursery.cancel_scope.cancel()


async def test_a_server_that_is_refused_for_its_version_is_not_told_that_it_was_removed(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    _, members = memory_members(2)
    removed_by: list[int] = []
    members[1].options |= {"on_refused_as_removed": removed_by.append}
    members[1].options["identity"] = Hello(
        cluster="demo", server_id=1, cluster_id=7, highest_version=99, lowest_version=99
    )
    members[2].options["identity"] = Hello(cluster="demo", server_id=2, cluster_id=7, members_index=9)
    with pytest.MonkeyPatch.context() as patch:  # Answer as earlier releases do.
        patch.setattr("raftnode.network.transport.answer_to", lambda _, ours, why: attrs.evolve(ours, refusal=why))
        for member in members.values():
            await nursery.start(member.run)
        await trio.sleep(5)
    assert "upgrade server 2" in members[1].transport.refusals[2]
    assert (removed_by, members[1].transport.not_member_for) == ([], set())


@pytest.mark.parametrize("has_moved", [False, True], ids=["cloned", "moved"])
async def test_a_server_that_runs_twice_is_reported(has_moved: bool, autojump_clock: MockClock) -> None:
    def at(host: str) -> dict[str, Hello]:
        return {"identity": Hello(cluster="demo", server_id=2, addresses=f'{{"peer": "{host}:9000"}}')}

    async with trio.open_nursery() as nursery:
        network, members = memory_members(2)
        members[2].options |= at("2")
        await start(nursery, members.values())
        if has_moved:  # Nobody has closed the old machine's connections.
            network.cut("1", "2")
        copy = Member(2, members[2].peers, network.host("copy"), Address("copy", 9000), at("copy"))
        await nursery.start(copy.run)
        for seconds in (1, 12):
            await trio.sleep(seconds)
            found = members[1].transport.duplicates()
            assert found == ([] if has_moved else [{"id": 2, "addresses": ["2:9000", "copy:9000"]}])
        await copy.stop()
        await trio.sleep(12)
        assert members[1].transport.duplicates() == []
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("cluster", "cluster_id", "is_rival"), [("demo", 8, True), ("demo", 7, False), ("demo", 0, False), ("b", 8, False)]
)
async def test_a_server_of_the_cluster_before_a_recovery_is_reported_while_it_runs(
    cluster: str, cluster_id: int, is_rival: bool, autojump_clock: MockClock
) -> None:
    async with trio.open_nursery() as nursery:
        _, members = memory_members(2)
        members[1].options |= {"identity": Hello(cluster="demo", server_id=1, cluster_id=7)}
        members[2].options |= {"identity": Hello(cluster=cluster, server_id=2, cluster_id=cluster_id)}
        await nursery.start(members[1].run)
        members[1].transport.set_peers({}, 0)
        await nursery.start(members[2].run)
        for seconds in (1, 12):
            await trio.sleep(seconds)
            assert members[1].transport.rivals() == [{"id": 2, "host": "2"}] * is_rival
        await members[2].stop()
        await trio.sleep(12)
        assert members[1].transport.rivals() == []
        nursery.cancel_scope.cancel()
