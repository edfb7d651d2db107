"""TCP connections, and the transport using them."""

from __future__ import annotations

import errno
import os
import queue
import socket
import threading
from collections.abc import Awaitable, Callable

import pytest
import trio

from raftnode.eventloop import polling
from raftnode.eventloop.loop import EventLoop
from raftnode.eventloop.polling import SelectorPoller, make_poller
from raftnode.network.frames import MESSAGE_BYTES_MAX, frame
from raftnode.network.handshake import Hello, encode_hello, receive_hello
from raftnode.network.links import Address
from raftnode.network.sockets import listening, os_network
from raftnode.network.sockets.os_network import OsNetwork, TcpPoller
from raftnode.node.trio_runtime import monotonic_us
from tests.stage3_raftnode.network.transports import receive, start_on_ports

LOCAL = Address("127.0.0.1", 0)
PATIENCE_SECONDS = 120


@pytest.mark.parametrize(
    ("text", "address"),
    [("localhost:80", Address("localhost", 80)), ("[::1]:9080", Address("::1", 9080)), ("h:0", Address("h", 0))],
)
def test_addresses_are_parsed_and_formatted(text: str, address: Address) -> None:
    assert Address.parse(text) == address
    assert str(address) == text


@pytest.mark.parametrize(
    "text",
    ["", "host", ":80", "host:", "host:x", "host:-1", "host:65536", "::1:80", "h:²", "h:0000099999", "h:" + "9" * 5000],
)
def test_invalid_addresses_are_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"host:port|brackets"):
        Address.parse(text)


async def test_servers_on_real_ports_exchange_messages_of_any_size() -> None:
    messages = [b"small", b"x" * 1_000_000, b"", b"y" * 60 * 1024 * 1024, b"last"]
    with trio.fail_after(PATIENCE_SECONDS):
        async with trio.open_nursery() as nursery:
            members = await start_on_ports(nursery, 3)
            for message in messages:
                assert members[1].transport.send(2, message)
            members[3].broadcast(b"to all")
            received = await members[2].wait_received(len(messages) + 1)
            assert [message for sender, message in received if sender == 1] == messages
            assert await members[1].wait_received(1) == [(3, b"to all")]
            nursery.cancel_scope.cancel()


@pytest.mark.full
async def test_heartbeats_overtake_a_large_message() -> None:
    with trio.fail_after(PATIENCE_SECONDS):
        async with trio.open_nursery() as nursery:
            members = await start_on_ports(nursery, 2)
            transport = members[1].transport
            transport.send(2, b"x" * MESSAGE_BYTES_MAX)
            for number in range(1, 6):
                transport.send(2, b"heartbeat", urgent=True)
                received = await members[2].wait_received(number)
                assert received[-1] == (1, b"heartbeat")
            assert transport.queued_bytes(2) > 0
            await members[2].wait_received(6)
            nursery.cancel_scope.cancel()


async def test_the_queue_for_a_peer_that_does_not_read_is_limited() -> None:
    with trio.fail_after(PATIENCE_SECONDS):
        async with trio.open_nursery() as nursery:
            members = await start_on_ports(nursery, 2, before_receive=trio.lowlevel.checkpoint)
            members[2].transport.before_receive = trio.sleep_forever
            transport = members[1].transport
            transport.send(2, b"the last one that is read")
            await members[2].wait_received(1)
            sent_count = 0
            while transport.send(2, b"x" * 1_000_000):
                sent_count += 1
                await trio.lowlevel.checkpoint()
            assert 60_000_000 < transport.queued_bytes(2) <= 64 * 1024 * 1024
            nursery.cancel_scope.cancel()


async def test_servers_reconnect_after_a_restart() -> None:
    with trio.fail_after(PATIENCE_SECONDS):
        async with trio.open_nursery() as nursery:
            members = await start_on_ports(nursery, 3)
            await members[2].stop()
            await members[1].wait_news("-2")
            await members[3].wait_news("-2")
            await nursery.start(members[2].run)
            await members[1].wait_connected(2)
            members[1].transport.send(2, b"welcome back")
            await members[2].wait_received(1)
            nursery.cancel_scope.cancel()


async def test_garbage_closes_its_own_connection_only() -> None:
    with trio.fail_after(PATIENCE_SECONDS):
        async with trio.open_nursery() as nursery:
            members = await start_on_ports(nursery, 2)
            for garbage in (b"GET / HTTP/1.1\r\n\r\n", b"\xff" * 1000):
                async with await trio.open_tcp_stream(*members[1].address) as stream:
                    await stream.send_all(garbage)
                    try:
                        assert await stream.receive_some() == b""
                    except trio.BrokenResourceError:
                        pass  # reset: what was sent was not all read
            members[2].transport.send(1, b"still here")
            assert await members[1].wait_received(1) == [(2, b"still here")]
            nursery.cancel_scope.cancel()


async def test_listening_on_a_port_in_use_is_an_error() -> None:
    listener = await OsNetwork().listen(LOCAL)
    with pytest.raises(OSError, match="in use") as caught:
        await OsNetwork().listen(listener.address)
    assert caught.value.errno == errno.EADDRINUSE
    listener.close()
    listener.close()


async def test_dialling_an_unreachable_address_is_an_error() -> None:
    listener = await OsNetwork().listen(LOCAL)
    listener.close()
    with pytest.raises(OSError, match="refused"):
        await OsNetwork().dial(listener.address)
    with pytest.raises(OSError, match="not a valid host name"):
        await OsNetwork().dial(Address("x" * 100 + ".example", 80))


class NameServer:
    """Stand in for the resolver. The lookup of a name waits for the next of the answers."""

    def __init__(self):
        self.answers = queue.Queue()
        self.waiting = 0
        self.was_asked = threading.Event()
        self._look_up = socket.getaddrinfo

    def look_up(self, host, *rest, **options):
        if options.get("flags") == socket.AI_NUMERICHOST or not host.endswith(".test"):
            return self._look_up(host, *rest, **options)
        self.waiting += 1
        self.was_asked.set()
        answer = self.answers.get()
        self.waiting -= 1
        if isinstance(answer, OSError):
            raise answer
        return answer

    def point_to(self, listener):
        self.answers.put(self._look_up(*listener.getsockname(), type=socket.SOCK_STREAM))


@pytest.fixture
def name_server(monkeypatch):
    server = NameServer()
    monkeypatch.setattr(socket, "getaddrinfo", server.look_up)
    monkeypatch.setattr(os_network, "ATTEMPT_SECONDS", 0.1)
    yield server
    for _ in range(server.waiting):
        server.answers.put(OSError("the test has ended"))


async def reached_by(name):
    link = await OsNetwork().dial(Address(name, 80))
    link.close()
    return link.remote


@pytest.mark.linux("several loopback addresses")
async def test_an_answer_that_comes_too_late_serves_the_next_attempt(name_server):
    with socket.create_server(("127.0.0.2", 0)) as server:
        async with trio.open_nursery() as attempt:
            attempt.start_soon(reached_by, "late.test")
            await trio.to_thread.run_sync(name_server.was_asked.wait)
            attempt.cancel_scope.cancel()
        name_server.point_to(server)
        reached = None
        while reached is None:  # As a server does. No later lookup is answered.
            with trio.move_on_after(0.5):
                reached = await reached_by("late.test")
        assert reached == "127.0.0.2"


@pytest.mark.linux("several loopback addresses")
async def test_a_name_server_that_answers_is_believed(name_server, monkeypatch):
    monkeypatch.setattr(os_network, "ATTEMPT_SECONDS", 60)
    for host in ("127.0.0.2", "127.0.0.3"):
        with socket.create_server((host, 0)) as server:
            name_server.point_to(server)
            assert await reached_by("moving.test") == host
    name_server.answers.put(socket.gaierror(socket.EAI_NONAME, "Name or service not known"))
    with pytest.raises(OSError, match="not known"):
        await reached_by("moving.test")


@pytest.mark.parametrize(
    "error",
    [socket.gaierror(socket.EAI_AGAIN, "down"), socket.gaierror(socket.EAI_FAIL, "down"), OSError(errno.EIO, "down")],
)
@pytest.mark.linux("several loopback addresses")
async def test_the_last_address_is_used_while_the_resolver_fails(name_server, monkeypatch, error):
    monkeypatch.setattr(os_network, "ATTEMPT_SECONDS", 60)
    name = f"failing{error.errno}.test"
    name_server.answers.put(error)
    with pytest.raises(OSError, match="down"):
        await reached_by(name)
    with socket.create_server(("127.0.0.2", 0)) as server:
        name_server.point_to(server)
        await reached_by(name)
        name_server.answers.put(error)
        assert await reached_by(name) == "127.0.0.2"


@pytest.mark.linux("several loopback addresses")
async def test_lookups_that_hang_leave_threads_for_the_disk(name_server):
    trio.to_thread.current_default_thread_limiter().total_tokens = 1
    with socket.create_server(("127.0.0.2", 0)) as server:
        name_server.point_to(server)
        assert [await reached_by("silent.test") for _ in range(3)] == ["127.0.0.2"] * 3
    assert await trio.to_thread.run_sync(abs, -1) == 1
    assert name_server.waiting <= 1


@pytest.mark.linux("several loopback addresses")
async def test_an_address_that_does_not_answer_does_not_hide_the_next_one(name_server) -> None:
    kind = (socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    with (
        socket.create_server(("127.0.0.1", 0), backlog=0) as silent,
        socket.create_connection(silent.getsockname()),  # Further clients get no answer.
        socket.create_server(("127.0.0.2", 0)) as server,
    ):
        name_server.answers.put([(*kind, "", each.getsockname()) for each in (silent, server)])
        link = await OsNetwork().dial(Address("two-addresses.test", 80))
        assert isinstance(link, os_network.TcpLink)
        assert link.remote == "127.0.0.2"
        link.close()


async def test_a_socket_connected_to_itself_counts_as_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    """This happens if the system picks the port of a server that is down as the local port."""
    listener = await OsNetwork().listen(LOCAL)
    listener.close()

    def bound_there(*kind: int) -> trio.socket.SocketType:
        sock = socket.socket(*kind)
        sock.bind(listener.address)
        return trio.socket.from_stdlib_socket(sock)

    with monkeypatch.context() as patched:
        patched.setattr(trio.socket, "socket", bound_there)
        with pytest.raises(OSError, match="refused"):
            await OsNetwork().dial(listener.address)
    (await OsNetwork().listen(listener.address)).close()


async def test_a_server_can_listen_on_the_local_port_of_a_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(listening, "RETRY_SECONDS", 0)
    failures = 0
    with socket.create_server(("127.0.0.1", 0)) as elsewhere:
        for _ in range(5):
            link = await OsNetwork().dial(Address(*elsewhere.getsockname()))
            accepted, port = elsewhere.accept()
            try:
                (await OsNetwork().listen(Address(*port))).close()
            except OSError:
                failures += 1
            accepted.close()
            link.close()
    assert failures < 5, "another program may have connected from one of these ports, but not from all"


@pytest.mark.skipif(not hasattr(socket, "TCP_USER_TIMEOUT"), reason="this system has no such timeout")
async def test_an_idle_link_survives_two_lost_packets() -> None:
    """After TCP_USER_TIMEOUT Linux closes the connection even if only one probe is unanswered."""
    listener = await OsNetwork().listen(LOCAL)
    link = await OsNetwork().dial(listener.address)
    with socket.socket(fileno=os.dup(link.fileno())) as same:
        idle, interval, timeout_ms = (
            same.getsockopt(socket.IPPROTO_TCP, option)
            for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_USER_TIMEOUT)
        )
    assert len(range(idle, timeout_ms // 1000, interval)) == 3, "probes"
    link.close()
    listener.close()


@pytest.mark.parametrize("make", [make_poller, SelectorPoller], ids=["best poller", "portable poller"])
async def test_a_poller_reports_readable_links(make: Callable[[], polling.Poller]) -> None:
    network = OsNetwork()
    listener = await network.listen(LOCAL)
    ends = []
    for _ in range(3):
        dialled = await network.dial(listener.address)
        ends.append((dialled, await listener.accept()))
    poller = TcpPoller(make())
    for number, (_, accepted) in enumerate(ends):
        poller.add(accepted, number)
        assert accepted.remote == "127.0.0.1"
        assert receive(accepted) is None
    ends[1][0].send(b"one")
    assert await poller.wait() == [1]
    assert await poller.wait() == [1]  # until it is received
    assert receive(ends[1][1]) == b"one"
    async with trio.open_nursery() as nursery:
        found: list[int] = []

        async def wait() -> None:
            found.extend(await poller.wait())

        nursery.start_soon(wait)
        await trio.testing.wait_all_tasks_blocked()
        ends[2][0].close()
    assert found == [2]
    assert receive(ends[2][1]) == b""
    poller.remove(ends[2][1])
    ends[0][0].send(b"zero")
    assert await poller.wait() == [0]
    poller.remove(ends[0][1])
    poller.close()
    for dialled, accepted in ends:
        dialled.close()
        accepted.close()
    listener.close()


async def test_an_event_loop_can_serve_links() -> None:
    event_loop = EventLoop(monotonic_us)
    network = OsNetwork(event_loop)
    listener = await network.listen(LOCAL)
    ends = []
    for _ in range(3):
        dialled = await network.dial(listener.address)
        ends.append((dialled, await listener.accept()))
    poller = network.open_poller()
    poller.add(ends[0][1], 0)
    poller.add(ends[1][1], 1)
    served: list[int] = []
    news = trio.Event()

    def serve(tokens: list[int]) -> None:
        nonlocal news
        served.extend(tokens)
        for token in tokens:
            assert receive(ends[token][1])
        news.set()

    async def serves(number: int) -> None:
        nonlocal news
        news = trio.Event()
        ends[number][0].send(b"x")
        await news.wait()

    with trio.fail_after(PATIENCE_SECONDS):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(event_loop.run)
            nursery.start_soon(poller.run, serve)
            await trio.testing.wait_all_tasks_blocked()
            await serves(0)
            poller.add(ends[2][1], 2)
            poller.remove(ends[0][1])
            ends[0][0].send(b"to nobody")
            await serves(2)
            await serves(1)
            nursery.cancel_scope.cancel()
        assert served == [0, 2, 1]
        ends[1][0].send(b"one")
        assert await poller.wait() == [1], "the poller works without the loop"
    for number in (1, 2):
        poller.remove(ends[number][1])
    poller.close()
    event_loop.close()
    for dialled, accepted in ends:
        dialled.close()
        accepted.close()
    listener.close()


async def test_a_hello_may_arrive_in_pieces() -> None:
    listener = await OsNetwork().listen(LOCAL)
    link = await OsNetwork().dial(listener.address)
    accepted = await listener.accept()
    hello = Hello(cluster="demo", server_id=1)
    data = frame(encode_hello(hello))
    received = []

    async def receive_all() -> None:
        received.append(await receive_hello(accepted))

    with trio.fail_after(PATIENCE_SECONDS):
        async with trio.open_nursery() as nursery:
            link.send(data[:10])
            await accepted.wait_readable()
            nursery.start_soon(receive_all)
            await trio.testing.wait_all_tasks_blocked()
            link.send(data[10:])
    assert received == [hello]
    for each in (link, accepted, listener):
        each.close()


async def test_closing_a_link_wakes_waiting_tasks() -> None:
    network = OsNetwork()
    listener = await network.listen(LOCAL)
    link = await network.dial(listener.address)
    accepted = await listener.accept()
    while link.send(b"x" * 1_000_000):
        pass
    with trio.fail_after(PATIENCE_SECONDS):
        async with trio.open_nursery() as nursery:
            for wait in (link.wait_readable, link.wait_writable):
                nursery.start_soon(_wait_until_closed, wait)
            await trio.testing.wait_all_tasks_blocked()
            link.close()
    accepted.close()
    listener.close()


async def _wait_until_closed(wait: Callable[[], Awaitable[None]]) -> None:
    with pytest.raises(trio.ClosedResourceError):
        await wait()


async def test_servers_connect_once_the_system_can_watch_their_links(monkeypatch: pytest.MonkeyPatch) -> None:
    refusals, add = [OSError(errno.ENOSPC, "No space left on device") for _ in range(4)], TcpPoller.add

    def refusing(*arguments) -> None:
        if refusals:
            raise refusals.pop()
        add(*arguments)

    monkeypatch.setattr(TcpPoller, "add", refusing)
    with trio.fail_after(PATIENCE_SECONDS):
        async with trio.open_nursery() as nursery:
            members = await start_on_ports(nursery, 2)
            while not members[2].received:
                members[1].broadcast(b"hello")
                await trio.sleep(0.01)
            nursery.cancel_scope.cancel()
