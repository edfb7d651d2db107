"""Clients over real connections, served by a real backend or one that the test controls."""

from __future__ import annotations

import errno
import gc
import os
import socket
import struct
import weakref
from contextlib import ExitStack
from random import Random
from typing import Any

import attrs
import pytest
import trio
import trio.testing

from fileserver.host.ports import listeners as listeners_module
from fileserver.host.ports.binding import listen
from fileserver.model.commands import Write
from fileserver.model.content.contents import PIECE_BYTES, bytes_of
from fileserver.model.errors import OutcomeUnknown, Reason, Redirect
from fileserver.server.frontends import client_loop
from fileserver.server.frontends.limits import Limits, raise_open_files_limit
from fileserver.server.frontends.line import LineConversation
from fileserver.server.service import scheduler
from raftnode.eventloop import loop
from raftnode.eventloop.polling import Poller, SelectorPoller
from tests.stage1_fileserver.server.frontends.loop_server import STOPPING, Server
from tests.support.fake_backend import ManualBackend
from tests.support.protocol_client import ProtocolClient, close_clients, connect

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("poller")]

LIMITS = Limits(max_connections=200)
QUICK = Limits(request_progress_timeout_seconds=0.2, max_connections=100)


@pytest.fixture(params=["best poller", "portable poller"])
def poller(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    """With and without what only Linux has."""
    if request.param == "portable poller":
        monkeypatch.setattr(loop, "make_poller", SelectorPoller)
    return str(request.param)


@pytest.fixture
async def manual(nursery: trio.Nursery) -> ManualBackend:
    return ManualBackend()


@pytest.fixture
async def server(nursery: trio.Nursery, manual: ManualBackend) -> Server:
    """A server whose backend the test controls."""
    return await start(nursery, manual)


@pytest.fixture
async def alone(nursery: trio.Nursery) -> Server:
    """A server that answers by itself."""
    return await start_alone(nursery)


@pytest.fixture
def clock() -> trio.testing.MockClock:
    """A clock that runs, and can jump past the usual timeouts. Short ones would also pass on a busy machine."""
    return trio.testing.MockClock(rate=1)


async def let_a_client_stall(server: Server, clock: trio.testing.MockClock) -> None:
    """Let so much time pass that a new client is told that it has stalled. All others have been silent for longer."""
    stalled = await server.connect()
    assert await stalled.ask(b"help\r\nrea")
    await server.receive_all()
    clock.jump(LIMITS.request_progress_timeout_seconds + 1)
    assert (await stalled.reply()).startswith(b"ERR_CMD_ERR the request is incomplete, and nothing came")


async def start(
    nursery: trio.Nursery, manual: ManualBackend | None, limits: Limits = LIMITS, buffer_bytes: int | None = None
) -> Server:
    """Start a server; ``buffer_bytes`` limits what the system keeps for each of its connections."""
    server = Server(limits, manual)
    if buffer_bytes is not None:
        server.limit_buffers(buffer_bytes, socket.SO_SNDBUF, socket.SO_RCVBUF)
    return await server.start(nursery)


async def start_alone(nursery: trio.Nursery, limits: Limits = LIMITS, buffer_bytes: int | None = None) -> Server:
    return await start(nursery, None, limits, buffer_bytes)


@pytest.mark.parametrize(
    "rest",
    [b"", b"read large\r\n" * 9, b"write cut 900000\r\n" + bytes(500_000), b"begin\r\n", b"watch 0 a\r\n"],
    ids=len,
)
async def test_a_closed_connection_is_freed_without_the_garbage_collector(
    nursery: trio.Nursery, rest: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A server with many large files freezes its objects, and a frozen cycle would stay for ever."""
    conversations = weakref.WeakSet()

    def converse(*arguments: Any) -> LineConversation:
        conversations.add(conversation := LineConversation(*arguments))
        return conversation

    monkeypatch.setattr(client_loop, "LineConversation", converse)
    server = await start_alone(nursery)
    client = await server.connect()
    assert await client.ask(b"write large 300000\r\n%b\r\n" % bytes(300_000)) == b"OK 1\r\n"
    assert conversations
    gc.disable()
    try:
        await client.send(rest)
        close_clients()
        await server.until(lambda: not conversations)
    finally:
        gc.enable()


async def test_requests_in_any_pieces(alone: Server) -> None:
    client = await alone.connect()
    assert await client.ask(b"write x 3\r\nabc\r\n") == b"OK 1\r\n"
    for byte in b"write x 3\r\ndef\r\nread x\r\n":
        await client.send(bytes([byte]))
    assert await client.replies(2) == [b"OK 2\r\n", b"CONTENTS 2 3 0\r\ndef\r\n"]


async def test_batches_of_requests(alone: Server) -> None:
    client = await alone.connect()
    requests = b"".join(b"write x 1\r\n%d\r\nread x\r\n" % (number % 10) for number in range(500))
    await client.send(requests)
    for number in range(500):
        assert await client.reply() == b"OK %d\r\n" % (number + 1)
        assert await client.reply() == b"CONTENTS %d 1 0\r\n%d\r\n" % (number + 1, number % 10)


async def test_more_requests_than_fit_into_a_pass(alone: Server, nursery: trio.Nursery) -> None:
    count = 3000

    async def send(client: ProtocolClient) -> None:
        await client.send(b"write x 1\r\n1\r\n" * count)

    clients = [await alone.connect() for _ in range(4)]
    for client in clients:
        nursery.start_soon(send, client)
    versions = [int((await client.reply()).split()[1]) for client in clients for _ in range(count)]
    assert sorted(versions) == list(range(1, 4 * count + 1))


async def test_more_content_than_fits_into_a_pass(
    alone: Server, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scheduler, "PASS_BUDGET", 1)
    request = b"append x 2000\r\n" + b"y" * 2000 + b"\r\n"
    clients = [await alone.connect() for _ in range(8)]
    for client in clients:
        await client.send(request * 2)
    for client in clients:
        assert all(await client.replies(2))
    assert (await clients[0].ask(b"stat x\r\n")).split()[1:3] == [b"16", b"32000"]


async def test_replies_after_a_batch_completed_elsewhere(server: Server, manual: ManualBackend) -> None:
    clients = [await server.connect() for _ in range(3)]
    for client in clients:
        await client.send(b"write x 1\r\n1\r\nread x\r\n")
    await server.until(lambda: manual.changes_waiting == 3)
    manual.complete_changes()
    await server.until(lambda: manual.queries_waiting == 3)
    manual.complete_reads()
    for number, client in enumerate(clients, 1):
        assert await client.replies(2) == [b"OK %d\r\n" % number, b"CONTENTS 3 1 0\r\n1\r\n"]


async def test_many_replies_at_once(server: Server, manual: ManualBackend) -> None:
    """Among them: several to one client, a long one, a last one, and one to a client that has disconnected."""
    content = b"x" * (PIECE_BYTES)
    manual.apply(Write(b"long", content))
    others = 128
    written, last, read = b"write x 1\r\n1\r\n", b"write x 1\r\n1\r\nquit\r\n", b"read long\r\n"
    requests = [written * 5, last, read, written] + [written] * others
    clients = [await server.connect() for _ in requests]
    for client, request in zip(clients, requests, strict=True):
        await client.send(request)
    await server.until(lambda: manual.changes_waiting + manual.queries_waiting == len(clients) + 4)
    vanished = clients.pop(3)
    assert isinstance(vanished.stream, trio.SocketStream)
    vanished.stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    vanished.stream.socket.close()
    manual.complete_changes()
    manual.complete_reads()
    assert [reply[:3] for reply in await clients[0].replies(5)] == [b"OK "] * 5
    assert (await clients[1].reply())[:3] == b"OK "
    assert await clients[1].replies(2) == [b"OK\r\n", b""]
    assert (await clients[2].reply()).split(b"\r\n")[1] == content
    versions = {int((await client.reply()).removeprefix(b"OK ")) for client in clients[3:]}
    assert len(versions) == others
    assert manual.store.version == len(requests) + 4


async def test_a_client_that_reads_slowly_gets_every_reply_in_order(
    nursery: trio.Nursery, manual: ManualBackend
) -> None:
    """Its socket is full while those of the other clients are not."""
    server = await start(nursery, manual, buffer_bytes=16_384)
    others = [await server.connect() for _ in range(16)]
    slow = await connect(server.port, receive_buffer_bytes=4096)
    content = b"x" * 4000
    replies = [b"CONTENTS %d 4000 0\r\n%b\r\n" % (version, content) for version in range(1, 51)]
    for reply in replies:
        manual.apply(Write(b"x", content))
        for client in (*others, slow):
            await client.send(b"read x\r\n")
        await server.until(lambda: manual.queries_waiting == len(others) + 1)
        manual.complete_reads()
        for client in others:
            assert await client.reply() == reply
    assert await slow.replies(len(replies)) == replies


async def test_failures(server: Server, manual: ManualBackend) -> None:
    client = await server.connect()
    await client.send(b"write x 1\r\n1\r\n")
    await server.until(lambda: bool(manual.batches))
    manual.batches.pop().failed(OutcomeUnknown(Reason.OTHER, ("no leader",)))
    manual.wake()
    assert await client.reply() == b"ERR_INTERNAL outcome unknown: no leader\r\n"
    manual.refused = Redirect("localhost:8081")
    assert await client.ask(b"write x 1\r\n1\r\n") == b"ERR_REDIRECT localhost:8081\r\n"


async def test_an_end_of_input_is_answered_before_the_connection_ends(server: Server, manual: ManualBackend) -> None:
    client = await server.connect()
    await client.send(b"write x 1\r\n1\r\nread x\r\nread")
    await client.end()
    await server.until(lambda: bool(manual.batches))
    manual.complete_changes()
    await server.until(lambda: bool(manual.reads))
    manual.complete_reads()
    assert await client.replies(2) == [b"OK 1\r\n", b"CONTENTS 1 1 0\r\n1\r\n"]
    assert (await client.reply()).startswith(b"ERR_CMD_ERR the last request is incomplete")
    assert await client.ends()
    await server.until(lambda: server.loop.connections == 0)


async def test_quit(alone: Server) -> None:
    client = await alone.connect()
    await client.send(b"write x 1\r\n1\r\nquit\r\nwrite x 1\r\n2\r\n")
    assert await client.replies(3) == [b"OK 1\r\n", b"OK\r\n", b""]
    await client.stream.aclose()
    await alone.until(lambda: alone.loop.connections == 0)


async def test_a_refusal_reaches_a_client_that_goes_on_sending(alone: Server) -> None:
    client = await alone.connect()
    await client.send(b"write x 99999999999\r\n" + b"y" * 500_000)
    assert (await client.reply()).startswith(b"ERR_CMD_ERR content is larger")
    assert await client.ends()


async def test_a_lingering_connection_is_closed_in_the_end(alone: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client_loop, "LINGER_SECONDS", 0.0)
    client = await alone.connect()
    await client.send(b"quit\r\n")
    await alone.until(lambda: alone.loop.connections == 0)
    assert await client.reply() == b"OK\r\n"


@pytest.mark.parametrize("data", [b"quit\r\n", b"write x\r\n"])
async def test_a_lingering_connection_does_not_keep_the_loop_busy(
    alone: Server, data: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its socket stays writable, which must not wake the loop."""
    monkeypatch.setattr(client_loop, "LINGER_SECONDS", 600.0)
    client = await alone.connect()
    await client.send(data)
    assert await client.reply()
    assert await client.ends()
    assert alone.loop.connections == 1
    assert alone.event_loop.poller.poll(0, 10) == []


async def test_clients_that_vanish_do_not_harm_others(alone: Server) -> None:
    other = await alone.connect()
    for data in (b"write x 5\r\nab", b"wri", b"list\r\nread x\r\nwrite x 1\r\n1\r\n", b""):
        client = await alone.connect()
        assert isinstance(client.stream, trio.SocketStream)
        await client.send(data)
        # An immediate close with a reset.
        client.stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        client.stream.socket.close()
        assert await other.ask(b"write x 1\r\n1\r\n")
    await alone.until(lambda: alone.loop.connections == 1)


async def test_a_client_that_vanishes_before_its_reply(server: Server, manual: ManualBackend) -> None:
    client = await server.connect()
    await client.send(b"write x 1\r\n1\r\n")
    await server.until(lambda: bool(manual.batches))
    await trio.aclose_forcefully(client.stream)
    manual.complete_changes()
    await server.until(lambda: server.loop.connections == 0)
    assert manual.store.version == 1


@pytest.mark.parametrize("requests", [1, 2])
async def test_a_reset_that_shows_when_the_reply_is_sent(server: Server, manual: ManualBackend, requests: int) -> None:
    client = await server.connect()
    assert isinstance(client.stream, trio.SocketStream)
    await client.send(b"write x 1\r\n1\r\n" * requests)
    await server.until(lambda: manual.changes_waiting == requests)
    manual.complete_changes()
    client.stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    client.stream.socket.close()
    await server.until(lambda: server.loop.connections == 0)


async def test_a_reset_while_its_request_is_under_way(server: Server, manual: ManualBackend) -> None:
    client = await server.connect()
    assert isinstance(client.stream, trio.SocketStream)
    await client.send(b"write x 1\r\n1\r\n")
    await server.until(lambda: bool(manual.batches))
    client.stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    client.stream.socket.close()
    await server.until(lambda: server.loop.connections == 0)
    manual.complete_changes()
    await server.receive_all()
    assert manual.store.version == 1


async def test_a_client_that_does_not_read_gets_all_of_it_later(alone: Server) -> None:
    client = await connect(alone.port, receive_buffer_bytes=4096)
    content = os.urandom(100_000)
    assert await client.ask(b"write x 100000\r\n" + content + b"\r\n") == b"OK 1\r\n"
    await client.send(b"read x\r\n" * 150 + b"quit\r\n")
    await alone.receive_all()
    for _ in range(150):
        assert await client.reply() == b"CONTENTS 1 100000 0\r\n" + content + b"\r\n"
    assert await client.replies(2) == [b"OK\r\n", b""]


async def test_a_client_that_never_reads_is_closed(nursery: trio.Nursery) -> None:
    server = await start_alone(nursery, QUICK)
    client = await connect(server.port, receive_buffer_bytes=4096)
    await client.send(b"write x 100000\r\n" + b"y" * 100_000 + b"\r\n" + b"read x\r\n" * 150)
    await server.until(lambda: server.loop.connections == 0)


async def test_the_gateway_may_read_as_slowly_as_its_clients_do(
    nursery: trio.Nursery, clock: trio.testing.MockClock
) -> None:
    server = await start_alone(nursery)
    ours, theirs = trio.socket.socketpair()
    server.loop.serve(socket.socket(fileno=theirs.detach()), "10.0.0.7", b"")
    async with trio.SocketStream(ours) as stream:
        gateway, content = ProtocolClient(stream), b"y" * 2_000_000
        assert await gateway.ask(b"write x 2000000\r\n" + content + b"\r\n") == b"OK 1\r\n"
        await gateway.send(b"read x\r\n")
        for _ in range(2):  # The first check takes the newly filled buffers for progress.
            await let_a_client_stall(server, clock)
        assert await gateway.reply() == b"CONTENTS 1 2000000 0\r\n" + content + b"\r\n"


async def test_half_a_request_is_given_up_when_it_makes_no_progress(nursery: trio.Nursery) -> None:
    server = await start_alone(nursery, QUICK)
    idle = await server.connect()
    for data in (b"rea", b"write x 3\r\n", b"write x 3\r\nabc"):
        client = await server.connect()
        await client.send(data)
        with trio.fail_after(30):
            assert (await client.reply()).startswith(
                b"ERR_CMD_ERR the request is incomplete, and nothing came for 0.2 s"
            )
        assert await client.ends()
    assert await idle.ask(b"read x\r\n") == b"ERR_FILE_NOT_FOUND\r\n"


async def test_waiting_for_the_backend_counts_as_progress(nursery: trio.Nursery, clock: trio.testing.MockClock) -> None:
    backend = ManualBackend()
    server = await start(nursery, backend)
    client = await server.connect()
    await client.send(b"write x 1\r\n1\r\nread x\r\nwrite y")
    await server.until(lambda: bool(backend.batches))
    await let_a_client_stall(server, clock)
    backend.complete_changes()
    await server.until(lambda: bool(backend.reads))
    backend.complete_reads()
    assert await client.replies(2) == [b"OK 1\r\n", b"CONTENTS 1 1 0\r\n1\r\n"]


async def test_idle_connections_are_closed_after_the_idle_timeout(
    nursery: trio.Nursery, clock: trio.testing.MockClock
) -> None:
    server = await start_alone(nursery, Limits(idle_timeout_seconds=50, max_connections=100))
    client = await server.connect()
    assert await client.ask(b"write x 1\r\n1\r\n") == b"OK 1\r\n"
    clock.jump(51)
    with trio.fail_after(30):
        assert await client.ends()


async def test_input_stops_while_the_backend_is_slow(nursery: trio.Nursery, manual: ManualBackend) -> None:
    server = await start(nursery, manual, buffer_bytes=16_384)
    client = await server.connect()
    client.stream.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 65_536)
    await client.send(b"write x 1\r\n1\r\n")
    await server.until(lambda: bool(manual.batches))
    requests = 4000
    all_sent = trio.Event()

    async def send() -> None:
        """Send more than the system's buffers hold."""
        await client.send((b"read x".ljust(498) + b"\r\n") * requests)
        all_sent.set()

    nursery.start_soon(send)
    await server.receive_all()
    assert not all_sent.is_set()
    manual.complete_changes()
    answered = 0
    assert await client.reply() == b"OK 1\r\n"
    while answered < requests:
        await server.until(lambda: bool(manual.reads))
        wanted = manual.queries_waiting
        manual.complete_reads()
        assert await client.replies(wanted) == [b"CONTENTS 1 1 0\r\n1\r\n"] * wanted
        answered += wanted


async def test_a_client_that_waits_for_the_cluster_is_held_back_but_has_not_stalled(
    nursery: trio.Nursery, manual: ManualBackend, clock: trio.testing.MockClock
) -> None:
    server = Server(attrs.evolve(LIMITS, staging_memory_bytes=2**22), manual)
    server.limit_buffers(65_536, socket.SO_RCVBUF)
    client = await (await server.start(nursery)).connect()
    client.stream.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 65_536)
    content = Random(0).randbytes(2**23)
    nursery.start_soon(client.send, b"write x %d\r\n%b\r\n" % (len(content), content))
    await server.until(lambda: bool(manual.bulk))
    (staging,) = server.loop.service.stagings.unfinished
    await server.until(lambda: staging.is_full)
    await let_a_client_stall(server, clock)
    assert server.loop.service.stagings.memory.used_bytes < len(content) // 2

    def is_written() -> bool:
        manual.complete_changes()
        return manual.store.version == 1

    await server.until(is_written)
    assert await client.reply() == b"OK 1\r\n"
    assert bytes_of(manual.store.lookup(b"x").content) == content


async def test_clients_that_announce_large_contents_and_send_nothing_hold_up_nobody(nursery: trio.Nursery) -> None:
    content = b"x" * 2**20
    server = await start_alone(nursery, Limits(staging_memory_bytes=len(content), max_connections=100))
    *silent, client = [await server.connect() for _ in range(20)]
    for other in silent:
        await other.send(b"write x %d\r\n" % len(content))
    await server.receive_all()
    with trio.fail_after(30):
        for version in (1, 2):
            assert await client.ask(b"write x %d\r\n%b\r\n" % (len(content), content)) == b"OK %d\r\n" % version


@pytest.mark.parametrize("end", ["stall", "close", "reset"])
async def test_an_abandoned_upload_leaves_nothing_behind(nursery: trio.Nursery, end: str) -> None:
    server = await start_alone(nursery, QUICK if end == "stall" else LIMITS)
    client, uploads = await server.connect(), server.backend.store.stagings
    await client.send(b"write x %d\r\n%b" % (2**23, bytes(5 << 20)))
    if end == "stall":
        assert (await client.reply()).startswith(b"ERR_CMD_ERR the request is incomplete")
    else:
        await server.until(lambda: bool(uploads.staged()))
        client.stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", end == "reset", 0))
        await client.stream.aclose()
    await server.until(lambda: not uploads.staged())
    assert server.loop.service.stagings.memory.used_bytes == 0
    assert server.backend.store.version == 0


async def test_too_many_connections(nursery: trio.Nursery) -> None:
    server = await start_alone(nursery, Limits(max_connections=2, reserved_connections=0))
    clients = [await server.connect() for _ in range(2)]
    for client in clients:
        assert await client.ask(b"read x\r\n")
    for _ in range(2):
        refused = await server.connect()
        assert await refused.reply() == b"ERR_BUSY 5 too many connections\r\n"
        assert await refused.ends()
    await clients[0].stream.aclose()
    await server.until(lambda: server.loop.connections == 1)
    assert await (await server.connect()).ask(b"read x\r\n") == b"ERR_FILE_NOT_FOUND\r\n"


@pytest.mark.parametrize(
    "sent",
    [
        pytest.param(b"read x\r\n", id="read"),
        pytest.param(b"write x 1\r\na\r\n", id="write"),
        pytest.param(b"write x 2000000\r\n%b\r\n" % bytes(2_000_000), id="upload"),
        pytest.param(b"", id="nothing", marks=pytest.mark.full),
    ],
)
async def test_reserved_connections_are_useless_to_applications(nursery: trio.Nursery, sent: bytes) -> None:
    server = await start_alone(nursery, Limits(max_connections=0))
    client = await server.connect()
    assert await client.ask(sent) == b"ERR_BUSY 5 too many connections\r\n"
    assert await client.ends()
    assert server.backend.store.version == 0


async def test_a_local_leak_cannot_lock_out_the_operator(nursery: trio.Nursery) -> None:
    server = await start_alone(nursery, Limits(max_connections=1, reserved_connections=2))
    leaked = [await server.connect() for _ in range(5)]
    operator = await server.connect()
    assert (await operator.ask(b"status\r\n")).startswith(b"STATUS")
    leaked += [await server.connect() for _ in range(5)]
    for evicted in leaked[1:-1]:
        assert await evicted.reply() == b"ERR_BUSY 5 too many connections\r\n"
    assert server.loop.connections <= 3
    assert (await operator.ask(b"top\r\n")).startswith(b"STATUS")
    assert await leaked[0].ask(b"read x\r\n") == b"ERR_FILE_NOT_FOUND\r\n"


async def test_clients_of_another_process_count_too(nursery: trio.Nursery) -> None:
    """Otherwise, those of the HTTP port could use up the open files that the server needs for its log."""
    server = await start_alone(nursery, Limits(max_connections=1))

    async def ask_through_another_process() -> bytes:
        ours, theirs = trio.socket.socketpair()
        server.loop.serve(socket.socket(fileno=theirs.detach()), "10.0.0.7", b"")
        async with trio.SocketStream(ours) as stream:
            with trio.fail_after(30):
                return await ProtocolClient(stream).ask(b"read x\r\n")

    first = await server.connect()
    assert await first.ask(b"read x\r\n") == b"ERR_FILE_NOT_FOUND\r\n"
    assert await ask_through_another_process() == b"ERR_BUSY 5 too many connections\r\n"
    await first.stream.aclose()
    await server.until(lambda: server.loop.connections == 0)
    assert await ask_through_another_process() == b"ERR_FILE_NOT_FOUND\r\n"


async def test_refused_clients_can_read_why_although_they_send(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The last few refused connections end without a reset."""
    monkeypatch.setattr(listeners_module, "REFUSED_MAX", 2)
    server = await start_alone(nursery, Limits(max_connections=0, reserved_connections=0))
    with ExitStack() as stack:
        clients = [stack.enter_context(socket.create_connection(("127.0.0.1", server.port))) for _ in range(3)]
        for client in clients:
            client.sendall(b"read x\r\n")
            client.setblocking(False)
        for client in clients:
            await trio.lowlevel.wait_readable(client)
            assert client.recv(100) == b"ERR_BUSY 5 too many connections\r\n"
        for client in clients[1:]:
            client.sendall(b"read y\r\n")
            await trio.lowlevel.wait_readable(client)
            client.sendall(b"read z\r\n")
            assert client.recv(100) == b""


async def test_many_new_clients_do_not_hold_up_others(alone: Server) -> None:
    client = await alone.connect()
    await client.ask(b"read x\r\n")
    waiting = [socket.create_connection(("127.0.0.1", alone.port)) for _ in range(80)]
    await client.ask(b"read x\r\n")
    assert alone.loop.connections < 1 + len(waiting) // 2
    await alone.until(lambda: alone.loop.connections == 1 + len(waiting))
    for each in waiting:
        each.close()


@pytest.mark.parametrize("request_", [b"list", b"log", b"dump", b"read large"])
async def test_a_throttled_client_is_served_while_others_are_busy_and_after_they_stop(
    alone: Server, request_: bytes
) -> None:
    client, *others = [await alone.connect() for _ in range(5)]
    await client.send(b"".join(b"write file-%d 1\r\n1\r\n" % number for number in range(2000)))
    await client.replies(2000)
    assert await client.ask(b"write large 1000000\r\n%b\r\n" % bytes(1_000_000)) == b"OK 2001\r\n"
    await client.send((request_ + b"\r\nread x\r\n") * 6)

    async def read_replies(count: int) -> None:
        for _ in range(count):
            while await client.reply() != b"ERR_FILE_NOT_FOUND\r\n":
                pass

    with trio.fail_after(30):
        async with trio.open_nursery() as busy:
            for other in others:
                busy.start_soon(ask_again_and_again, other)
            await read_replies(2)
            busy.cancel_scope.cancel()
        await read_replies(4)


async def ask_again_and_again(client: ProtocolClient) -> None:
    while True:
        await client.ask(b"read x\r\n")


class ScarceListener(socket.socket):
    """A listener whose next accepts fail."""

    failures: list[int]

    def accept(self) -> tuple[socket.socket, object]:
        if self.failures:
            raise OSError(self.failures.pop(0), "injected")
        return super().accept()


async def test_running_out_of_files_is_a_pause(nursery: trio.Nursery) -> None:
    (listener,) = listen("127.0.0.1", 0)
    scarce = ScarceListener(fileno=listener.detach())
    scarce.setblocking(False)
    scarce.failures = [errno.ECONNABORTED, errno.EMFILE, errno.ENFILE]
    server = await Server(LIMITS, listener=scarce).start(nursery)
    client = await server.connect()
    with trio.fail_after(30):
        assert await client.ask(b"read x\r\n") == b"ERR_FILE_NOT_FOUND\r\n"
    assert scarce.failures == []


class ScarcePoller:
    """A poller that fails to watch another descriptor whenever `refuses_next` is set."""

    def __init__(self, poller: Poller) -> None:
        self._poller = poller
        self.refuses_next = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._poller, name)

    def register(self, fd: int, eventmask: int) -> None:
        if self.refuses_next:
            self.refuses_next = False
            raise OSError(errno.ENOSPC, "injected")
        self._poller.register(fd, eventmask)


async def test_a_client_that_cannot_be_watched_is_disconnected(
    nursery: trio.Nursery, manual: ManualBackend, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The next one is accepted after a pause."""
    poller = ScarcePoller(loop.make_poller())
    monkeypatch.setattr(loop, "make_poller", lambda: poller)
    server = await start(nursery, manual)
    poller.refuses_next = True
    with trio.fail_after(30):
        assert await (await server.connect()).ends()
        client = await server.connect()
        assert (await client.ask(b"help\r\n")).startswith(b"HELP ")
    assert not poller.refuses_next


async def test_clients_that_had_to_wait_go_on_a_few_at_a_time(
    server: Server, manual: ManualBackend, monkeypatch: pytest.MonkeyPatch
) -> None:
    """All are answered at once, and their next requests are too much for one batch."""
    monkeypatch.setattr(scheduler, "PASS_BUDGET", 3000 // scheduler.REPLICATED_BYTES_PER_COST)
    clients = [await server.connect() for _ in range(20)]
    for client in clients:
        await client.send(b"read x\r\nwrite x 2000\r\n" + b"y" * 2000 + b"\r\n")
    await server.until(lambda: manual.queries_waiting == len(clients))
    manual.complete_reads()
    await server.until(lambda: manual.changes_waiting == len(clients))
    assert max(batch.content_bytes for batch in manual.batches) == 4000


async def test_stopping_answers_what_is_under_way(server: Server, manual: ManualBackend, nursery: trio.Nursery) -> None:
    idle, busy = await server.connect(), await server.connect()
    await busy.send(b"write x 1\r\n1\r\nread x\r\n")
    await server.until(lambda: bool(manual.batches) and server.loop.connections == 2)
    stopped = trio.Event()

    async def stop() -> None:
        await server.loop.stop(30)
        stopped.set()

    nursery.start_soon(stop)
    with trio.fail_after(30):
        assert await idle.replies(2) == [STOPPING, b""]
        with pytest.raises(OSError, match="refused"):
            await server.connect()
        assert not stopped.is_set()
        manual.complete_changes()
        assert await busy.replies(3) == [b"OK 1\r\n", STOPPING, b""]
        await idle.stream.aclose()
        await busy.stream.aclose()
        await stopped.wait()
    assert server.loop.connections == 0


async def test_requests_that_come_as_the_server_stops_are_refused(
    server: Server, manual: ManualBackend, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    """None is left without a reply, which would leave its outcome unknown."""
    monkeypatch.setattr(client_loop, "LAST_LINGER_SECONDS", 30)
    late, amid = await server.connect(), await server.connect()
    await amid.send(b"write x 500000\r\n1")
    await server.receive_all()
    unaccepted = socket.create_connection(("127.0.0.1", server.port))
    unaccepted.sendall(b"write x 1\r\n1\r\n")

    async def ask_late() -> None:
        await late.send(b"write x 1\r\n1\r\n")
        await amid.send(b"1" * 499_999 + b"\r\n")
        early = ProtocolClient(trio.SocketStream(trio.socket.from_stdlib_socket(unaccepted)))
        for client in (late, amid, early):
            assert await client.replies(2) == [STOPPING, b""]
            await client.stream.aclose()

    nursery.start_soon(ask_late)
    with trio.fail_after(20):
        await server.loop.stop(30)  # No other task has run since the last one has connected.
    assert server.loop.connections == 0
    assert not manual.batches


async def test_open_connections_do_not_hold_up_a_stop(server: Server) -> None:
    client = await server.connect()
    await server.until(lambda: server.loop.connections == 1)
    with trio.fail_after(10):
        await server.loop.stop(1000)
    assert await client.replies(2) == [STOPPING, b""]


async def test_stopping_ends_when_the_time_is_up(server: Server, manual: ManualBackend) -> None:
    client = await server.connect()
    await client.send(b"write x 1\r\n1\r\n")
    await server.until(lambda: bool(manual.batches))
    await server.loop.stop(0.01)
    assert server.loop.connections == 1


async def test_cancelling_closes_every_socket(manual: ManualBackend) -> None:
    async with trio.open_nursery() as nursery:
        server = await start(nursery, manual)
        client = await server.connect()
        await server.until(lambda: server.loop.connections == 1)
        nursery.cancel_scope.cancel()
    assert server.listener.fileno() == -1
    assert await client.ends()


async def test_a_large_content_and_a_long_list(alone: Server) -> None:
    client, other = await alone.connect(), await alone.connect()
    content = os.urandom(20 * PIECE_BYTES + 123)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(client.send, b"write big %d\r\n" % len(content) + content + b"\r\nread big\r\nlist\r\n")
        for number in range(1200):
            await other.ask(b"write file-%d 1\r\n1\r\n" % number)
    version = int((await client.reply()).split()[1])
    assert await client.reply() == b"CONTENTS %d %d 0\r\n" % (version, len(content)) + content + b"\r\n"
    assert b"\nfile-" in await client.reply()
    listing = await client.ask(b"list\r\n")
    names = [line.split()[0] for line in listing.splitlines()[1:-1]]
    assert names == sorted([b"big", *(b"file-%d" % number for number in range(1200))])


async def test_a_thousand_idle_connections(nursery: trio.Nursery) -> None:
    if raise_open_files_limit(4096) < 2200:
        pytest.skip("this system allows too few open files")
    server = await start_alone(nursery, Limits(max_connections=1100))
    clients = [await server.connect() for _ in range(1000)]
    await server.until(lambda: server.loop.connections == 1000)
    assert await clients[500].ask(b"write x 1\r\n1\r\n") == b"OK 1\r\n"
    for client in clients:
        await client.send(b"read x\r\n")
    for client in clients:
        assert await client.reply() == b"CONTENTS 1 1 0\r\n1\r\n"
    for client in clients:
        await trio.aclose_forcefully(client.stream)
    await server.until(lambda: server.loop.connections == 0)


async def test_500_clients_write_one_file_10_times_each(nursery: trio.Nursery) -> None:
    if raise_open_files_limit(4096) < 1200:
        pytest.skip("this system allows too few open files")
    server = await start_alone(nursery, Limits(max_connections=600))
    versions: list[int] = []

    async def write(number: int) -> None:
        client = await server.connect()
        for turn in range(10):
            content = b"client %d turn %d" % (number, turn)
            reply = await client.ask(b"write x %d\r\n%b\r\n" % (len(content), content))
            versions.append(int(reply.removeprefix(b"OK ")))
        await client.stream.aclose()

    async with trio.open_nursery() as clients:
        for number in range(500):
            clients.start_soon(write, number)
    assert sorted(versions) == list(range(1, 5001))


def swap_until_each_has_succeeded(port: int, clients: int, successes: int) -> int:
    """Let all clients replace one file with cas until each has succeeded that often, and return the number of attempts.

    On plain sockets, in a thread: with so many rivals most attempts fail, a hundred thousand of them.
    """
    with ExitStack() as stack:
        rivals = [stack.enter_context(socket.create_connection(("127.0.0.1", port))) for _ in range(clients)]
        missing = dict.fromkeys(rivals, successes)
        versions = dict.fromkeys(rivals, 1)
        attempts = 0
        while missing:
            for rival in missing:
                rival.sendall(b"cas x %d 3\r\nabc\r\n" % versions[rival])
            for rival in list(missing):
                word, version = rival.recv(1000).split()
                versions[rival] = int(version)
                attempts += 1
                missing[rival] -= word == b"OK"
                if not missing[rival]:
                    del missing[rival]
        return attempts


@pytest.mark.slow
async def test_100_clients_swap_10_times_each(alone: Server) -> None:
    client = await alone.connect()
    assert await client.ask(b"cas x 0 1\r\n0\r\n") == b"OK 1\r\n"
    attempts = await trio.to_thread.run_sync(swap_until_each_has_succeeded, alone.port, 100, 10)
    assert attempts > 1000
    assert await client.ask(b"stat x\r\n") == b"STAT 1001 3 0\r\n"


async def test_a_file_written_past_the_connections_is_seen(server: Server, manual: ManualBackend) -> None:
    manual.apply(Write(b"x", b"abc"))
    client = await server.connect()
    await client.send(b"stat x\r\n")
    await server.until(lambda: bool(manual.reads))
    manual.complete_reads()
    assert await client.reply() == b"STAT 1 3 0\r\n"


@pytest.mark.parametrize(
    ("broken", "request_line"),
    [
        ("fileserver.protocol.parser.RequestParser.next_requests", b"stat x"),
        ("fileserver.server.frontends.line.encode_results", b"delete x"),
        ("fileserver.server.frontends.line.encode_answer", b"stat x"),
        ("fileserver.server.service.queries.streams.FilePage", b"list"),
        ("fileserver.server.service.queries.streams.EventPage", b"log"),
    ],
)
async def test_a_bug_in_handling_a_request_costs_only_its_connection(
    alone: Server, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, broken: str, request_line: bytes
) -> None:
    unlucky, other = await alone.connect(), await alone.connect()
    assert await other.ask(b"write x 0\r\n\r\n") == b"OK 1\r\n"
    with monkeypatch.context() as patch:
        patch.setattr(broken, lambda *_: 1 / 0)
        assert (await unlucky.ask(request_line + b"\r\n")).startswith(b"ERR_INTERNAL outcome unknown: this is a bug")
    assert await unlucky.ends()
    assert "ZeroDivisionError" in caplog.text
    assert (await other.ask(b"write x 0\r\n\r\n")).startswith(b"OK")


async def test_a_long_log_with_few_matches_is_sent(nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch) -> None:
    """More pages in a row are empty than a socket takes at once."""
    monkeypatch.setattr("fileserver.server.service.queries.streams._HALF_PAGE_ITEMS", 1)
    client = await (await start_alone(nursery)).connect()
    await client.send(b"write other 0\r\n\r\n" * 1100 + b"write rare 0\r\n\r\n")
    await client.replies(1101)
    with trio.fail_after(30):
        assert b"\n1101 write rare 0 " in await client.ask(b"log 1 1101 rare\r\n")
