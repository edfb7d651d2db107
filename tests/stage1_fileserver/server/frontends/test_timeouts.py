"""Timeouts and expiry as clients see them, on a clock that jumps."""

from __future__ import annotations

import socket

import pytest
import trio
import trio.testing

from fileserver.model.access.token_hashes import hash_token
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.server.frontends import client_loop
from fileserver.server.frontends.limits import Limits
from fileserver.server.frontends.memcached.conversation import MemcachedConversation
from tests.stage1_fileserver.server.frontends.loop_server import Server
from tests.support.protocol_client import ProtocolClient, connect

pytestmark = pytest.mark.full

MINUTE = 60.0
BIG_CONTENT = b"x" * (2 * PIECE_BYTES)
"""Large enough to be counted."""
BIG_BYTES = 8 * 2**20
"""More than the system buffers for a client that doesn't read."""


async def start(nursery: trio.Nursery, limits: Limits | None = None, budget_bytes: int | None = None) -> Server:
    server = Server(limits or Limits(max_connections=10), free_bytes=budget_bytes and 8 * budget_bytes)
    server.limit_buffers(65_536, socket.SO_SNDBUF)
    return await server.start(nursery)


@pytest.fixture
async def server(nursery: trio.Nursery) -> Server:
    return await start(nursery)


@pytest.fixture
async def client(server: Server) -> ProtocolClient:
    return await server.connect()


async def test_half_a_request_is_given_up_after_a_minute(
    server: Server, autojump_clock: trio.testing.MockClock
) -> None:
    for data in (b"rea", b"write x 3\r\n", b"write x 3\r\nabc", b"write x 3 never\r\na", b"read y\r\nhelp\r\nrea"):
        client = await server.connect()
        begun_at = trio.current_time()
        await client.send(data)
        if data.startswith(b"read y"):
            assert await client.reply() == b"ERR_FILE_NOT_FOUND\r\n"
            assert (await client.reply()).startswith(b"HELP")
        assert (await client.reply()).startswith(b"ERR_CMD_ERR the request is incomplete, and nothing came for 60 s: ")
        assert await client.ends()
        assert MINUTE <= trio.current_time() - begun_at < MINUTE + 3


async def test_slow_progress_is_progress(client: ProtocolClient, autojump_clock: trio.testing.MockClock) -> None:
    for byte in b"write x 3\r\nabc\r\n":
        await trio.sleep(MINUTE - 2)
        await client.send(bytes([byte]))
    assert await client.reply() == b"OK 1\r\n"


async def trickle(client: ProtocolClient, times: int, pause_seconds: float) -> None:
    """Send a byte now and then."""
    for _ in range(times):
        await trio.sleep(pause_seconds)
        await client.send(b"x")


async def test_a_slow_sender_may_take_any_time_and_holds_up_nobody(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    server = await start(nursery, Limits(staging_memory_bytes=1, max_connections=10))
    slow, quick = await server.connect(), await server.connect()
    await slow.send(b"write x %d\r\n%b" % (len(BIG_CONTENT), BIG_CONTENT[:-30]))
    await trickle(slow, 15, MINUTE / 2)
    assert await quick.ask(b"write x %d\r\n%b\r\n" % (len(BIG_CONTENT), BIG_CONTENT)) == b"OK 1\r\n"
    await trickle(slow, 15, MINUTE / 2)
    assert await slow.ask(b"\r\n") == b"OK 2\r\n"


async def test_a_large_transaction_may_pause_between_its_requests(
    client: ProtocolClient, autojump_clock: trio.testing.MockClock
) -> None:
    await client.send(b"begin\r\nwrite x %d\r\n%b\r\n" % (len(BIG_CONTENT), BIG_CONTENT))
    assert await client.replies(2) == [b"OK\r\n", b"QUEUED\r\n"]
    await trio.sleep(10 * MINUTE)
    assert await client.ask(b"more 1\r\nx\r\n") == b"QUEUED\r\n"
    assert await client.ask(b"commit\r\n") == b"OK 1\r\n"


async def test_the_idle_timeout_ends_a_large_transaction(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    server = await start(nursery, Limits(idle_timeout_seconds=300.0, max_connections=10))
    client = await server.connect()
    await client.send(b"begin\r\nwrite x %d\r\n%b\r\n" % (len(BIG_CONTENT), BIG_CONTENT))
    assert await client.replies(2) == [b"OK\r\n", b"QUEUED\r\n"]
    begun_at = trio.current_time()
    assert await client.ends()
    assert 300 <= trio.current_time() - begun_at < 303


async def test_an_idle_connection_is_kept(client: ProtocolClient, autojump_clock: trio.testing.MockClock) -> None:
    for _ in range(3):
        assert await client.ask(b"read x\r\n") == b"ERR_FILE_NOT_FOUND\r\n"
        await trio.sleep(1000)


async def test_an_idle_connection_is_closed_after_the_idle_timeout(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    server = await start(nursery, Limits(idle_timeout_seconds=300.0, max_connections=10))
    client = await server.connect()
    await trio.sleep(290)
    assert await client.ask(b"read x\r\n") == b"ERR_FILE_NOT_FOUND\r\n"
    begun_at = trio.current_time()
    assert await client.ends()
    assert 300 <= trio.current_time() - begun_at < 303


async def test_a_client_that_does_not_read_is_closed_after_a_minute(
    server: Server, autojump_clock: trio.testing.MockClock
) -> None:
    client = await server.connect(receive_buffer_bytes=4096)
    await client.send(b"write x 100000\r\n" + b"y" * 100_000 + b"\r\n" + b"read x\r\n" * 150)
    begun_at = trio.current_time()
    while server.loop.connections:  # noqa: ASYNC110 - the clock jumps
        await trio.sleep(1)
    # The system goes on to fill its buffers in its own time, which is progress, while the clock jumps.
    assert MINUTE <= trio.current_time() - begun_at < 10 * MINUTE


async def test_a_client_that_reads_slowly_gets_everything(
    server: Server, autojump_clock: trio.testing.MockClock
) -> None:
    client = await server.connect(receive_buffer_bytes=4096)
    await client.send(b"write x 100000\r\n" + b"y" * 100_000 + b"\r\n" + b"read x\r\n" * 150)
    assert await client.reply() == b"OK 1\r\n"
    for _ in range(150):
        await trio.sleep(MINUTE / 3)
        assert await client.reply() == b"CONTENTS 1 100000 0\r\n" + b"y" * 100_000 + b"\r\n"


# Expiry


async def test_a_file_expires_on_time(client: ProtocolClient, autojump_clock: trio.testing.MockClock) -> None:
    assert await client.ask(b"write x 1 10\r\n1\r\n") == b"OK 1\r\n"
    await trio.sleep(9.5)
    assert await client.ask(b"read x\r\n") == b"CONTENTS 1 1 1\r\n1\r\n"
    await trio.sleep(0.5)
    assert await client.ask(b"read x\r\n") == b"ERR_FILE_NOT_FOUND\r\n"
    assert await client.ask(b"write y 1\r\n1\r\n") == b"OK 3\r\n"


async def test_remaining_time_counts_down(client: ProtocolClient, autojump_clock: trio.testing.MockClock) -> None:
    await client.ask(b"write x 1 100\r\n1\r\n")
    assert await client.ask(b"stat x\r\n") == b"STAT 1 1 100\r\n"
    await trio.sleep(30)
    assert await client.ask(b"stat x\r\n") == b"STAT 1 1 70\r\n"
    assert await client.ask(b"list\r\n") == b"LIST 9\r\nx 1 1 70\n\r\n"


async def test_an_earlier_deadline_wakes_expiry(
    client: ProtocolClient, server: Server, autojump_clock: trio.testing.MockClock
) -> None:
    await client.ask(b"write x 1 100\r\n1\r\n")
    await client.ask(b"write y 1 5\r\n1\r\n")
    await trio.sleep(5.001)
    assert server.backend.store.files == 1
    await trio.sleep(95)
    assert server.backend.store.files == 0
    assert server.backend.store.version == 4


async def test_a_later_write_replaces_the_expiry(
    client: ProtocolClient, autojump_clock: trio.testing.MockClock
) -> None:
    await client.ask(b"write x 1 5\r\n1\r\n")
    await client.ask(b"write x 1\r\n1\r\n")
    await trio.sleep(100)
    assert await client.ask(b"stat x\r\n") == b"STAT 2 1 0\r\n"


async def test_append_keeps_the_expiry_and_touch_changes_it(
    client: ProtocolClient, autojump_clock: trio.testing.MockClock
) -> None:
    await client.ask(b"write x 1 10\r\n1\r\n")
    await client.ask(b"append x 1\r\n2\r\n")
    assert await client.ask(b"stat x\r\n") == b"STAT 2 2 10\r\n"
    assert await client.ask(b"touch x 50\r\n") == b"OK 2\r\n"
    await trio.sleep(20)
    assert await client.ask(b"stat x\r\n") == b"STAT 2 2 30\r\n"
    assert await client.ask(b"append x 1 0\r\n3\r\n") == b"OK 3\r\n"
    assert await client.ask(b"stat x\r\n") == b"STAT 3 3 0\r\n"


async def test_a_large_file_expires(client: ProtocolClient, autojump_clock: trio.testing.MockClock) -> None:
    content = b"x" * (PIECE_BYTES + 1)
    assert await client.ask(b"write x %d 7\r\n%b\r\n" % (len(content), content)) == b"OK 1\r\n"
    assert await client.ask(b"stat x\r\n") == b"STAT 1 %d 7\r\n" % len(content)
    await trio.sleep(7)
    assert await client.ask(b"stat x\r\n") == b"ERR_FILE_NOT_FOUND\r\n"


async def test_unread_lists_take_a_bounded_amount_of_memory(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    """The slowest readers are disconnected long before they time out."""
    limits = Limits(max_connections=20)
    server = await start(nursery, limits, budget_bytes=15 * 2**20)
    client = await server.connect()
    for first in range(0, 20_000, 500):
        numbers = range(first, first + 500)
        await client.send(b"".join(b"write %d/%b 0\r\n\r\n" % (number, b"n" * 240) for number in numbers))
        await client.replies(len(numbers))
    begun_at = trio.current_time()
    silent = [await server.connect(receive_buffer_bytes=4096) for _ in range(15)]
    for other in silent:
        await other.send(b"list\r\n")
        await trio.sleep(1)
    await trio.sleep(3 * limits.check_seconds + client_loop.LINGER_SECONDS)
    assert trio.current_time() - begun_at < MINUTE
    assert server.loop.connections == 1 + 4, "besides the largest, three lists of 5 MB fit into the budget"
    assert (await client.ask(b"list 1999\r\n")).count(b"\n") == 1 + 11 + 1
    assert (await silent[-1].reply()).count(b"\n") == 1 + 20_000 + 1


async def test_the_keys_of_unread_gets_take_a_bounded_amount_of_memory(
    nursery: trio.Nursery, autojump_clock: trio.testing.MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client_loop, "LineConversation", MemcachedConversation)
    limits = Limits(max_connections=10)
    server = await start(nursery, limits, budget_bytes=2**20)
    client = await server.connect()
    assert await client.ask(b"set key 0 0 1000\r\n%b\r\n" % bytes(1000)) == b"STORED\r\n"
    for _ in range(5):
        silent = await server.connect(receive_buffer_bytes=4096)
        await silent.send(b"get%b\r\n" % (b" key" * 8000))
        await trio.sleep(1)
    await trio.sleep(3 * limits.check_seconds + client_loop.LINGER_SECONDS)
    assert server.loop.connections == 1 + 2, "besides the largest, one get fits into the budget"


async def test_a_single_list_may_have_any_length(nursery: trio.Nursery, autojump_clock: trio.testing.MockClock) -> None:
    server = await start(nursery, budget_bytes=1)
    client = await server.connect(receive_buffer_bytes=4096)
    await client.send(b"".join(b"write %d/%b 0\r\n\r\n" % (number, b"n" * 240) for number in range(500)))
    await client.replies(500)
    await client.send(b"list\r\n")
    await trio.sleep(MINUTE / 2)
    assert (await client.reply()).count(b"\n") == 1 + 500 + 1


async def test_strangers_have_to_sign_in_soon(server: Server, autojump_clock: trio.testing.MockClock) -> None:
    admin, idle, half = await server.connect(), await server.connect(), await server.connect()
    settings = b"admin\ntoken salt " + hash_token(b"salt", b"secret")
    request = b"add-user root %d\r\n%b\r\nauth root secret\r\nremove-user anyone\r\n" % (len(settings), settings)
    await admin.send(request)
    assert await admin.replies(3) == [b"OK\r\n"] * 3
    await half.send(b"auth ro")
    wrong = await server.connect()
    assert (await wrong.ask(b"auth root wrong\r\n")).startswith(b"ERR_DENIED")
    begun_at = trio.current_time()
    assert await wrong.ends()
    assert await idle.ends()
    assert await half.ends()
    assert trio.current_time() - begun_at < MINUTE
    await trio.sleep(MINUTE)
    assert await admin.ask(b"read x\r\n") == b"ERR_FILE_NOT_FOUND\r\n"


@pytest.mark.linux("several loopback addresses")
async def test_connections_from_another_machine_are_limited(nursery: trio.Nursery) -> None:
    server = await start(nursery, Limits(max_connections=10, connections_per_address=2))

    clients = [await connect(server.port, address="127.0.0.2") for _ in range(3)]
    assert await clients[2].reply() == b"ERR_BUSY 5 too many connections from your address\r\n"
    others = [await connect(server.port, address="127.0.0.3"), *[await server.connect() for _ in range(3)]]
    for client in (*clients[:2], *others):
        assert await client.ask(b"read x\r\n") == b"ERR_FILE_NOT_FOUND\r\n"
    await clients[0].ask(b"quit\r\n")
    assert await clients[0].ends()
    await server.until(lambda: server.loop.connections == 5)
    again = await connect(server.port, address="127.0.0.2")
    assert await again.ask(b"read x\r\n") == b"ERR_FILE_NOT_FOUND\r\n"
