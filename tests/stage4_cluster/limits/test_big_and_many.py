"""Large files, many connections and misbehaving clients don't harm other clients."""

from __future__ import annotations

import resource
import struct
from collections.abc import Iterator
from contextlib import AsyncExitStack
from socket import SO_LINGER, SOL_SOCKET

import pytest
import trio

from tests.support.clusters import (
    QUICK_ELECTIONS,
    RARE_ELECTIONS,
    Figure,
    MakeCluster,
    ProcessCluster,
    eventually,
    noise,
)
from tests.support.expiry import LATE_SECONDS_MAX
from tests.support.line_client import NOT_FOUND, LineClient, change, connected, version_in

MIB = 1 << 20


@pytest.mark.slow
async def test_small_writes_continue_while_a_large_file_is_written(make_cluster: MakeCluster, figure: Figure) -> None:
    """Large files are sent in pieces, with heartbeats and small changes in between. So there is no election."""
    cluster = make_cluster(3, max_file_bytes=64 * MIB, **RARE_ELECTIONS)
    leader = await cluster.start()
    before = await cluster.same_everywhere()
    content = noise(1, 64 * MIB)
    took_seconds: list[float] = []
    is_over = trio.Event()
    big_seconds = 0.0

    async def write_small(number: int) -> None:
        async with connected(cluster.port(number % 3 + 1)) as client:
            while not is_over.is_set():
                asked_at = trio.current_time()
                await client.write(f"small-{number}", b"x" * 256)
                took_seconds.append(trio.current_time() - asked_at)

    async with (
        connected(cluster.port(await cluster.follower())) as client,
        connected(cluster.port(leader)) as reader,
        trio.open_nursery() as nursery,
    ):
        for number in range(16):
            nursery.start_soon(write_small, number)

        async def has_begun() -> bool:
            return len(took_seconds) >= 100

        await eventually("100 small writes succeed", has_begun)
        took_seconds.clear()
        started_at = trio.current_time()
        version = await client.write("big", content)
        big_seconds = trio.current_time() - started_at
        is_over.set()
        file = await reader.read("big")
        assert file is not None
        assert file.version == version
        assert file.content == content
    assert len(took_seconds) >= 512, "at least one small write for each of the pieces, on average"
    took_seconds.sort()
    middle, late = (took_seconds[int(len(took_seconds) * part)] * 1000 for part in (0.5, 0.99))
    figure(
        f"64 MiB written in {big_seconds:.1f} s; meanwhile {len(took_seconds)} small writes: "
        f"p50 {middle:.0f}, p99 {late:.0f}, longest {took_seconds[-1] * 1000:.0f} ms"
    )
    after = await cluster.same_everywhere()
    assert after["term"] == before["term"], "no election"
    async with connected(cluster.port(1)) as client:
        reply = await client.ask(b"append big 1\r\nx\r\n")
        assert reply.startswith(b"ERR_CMD_ERR "), reply
        reply = await client.ask(b"write big %d\r\n" % (64 * MIB + 1))
        assert reply.startswith(b"ERR_CMD_ERR "), reply
        assert await client.is_closed()


async def test_the_leader_is_killed_while_a_large_file_is_written(make_cluster: MakeCluster) -> None:
    """A client of another server notices only a pause."""
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    leader = await cluster.start()
    asked = await cluster.follower()
    content = noise(1, 24 * MIB)
    request = change("write", "big", content)
    async with connected(cluster.port(asked)) as client:

        async def blobs_arrive() -> bool:
            status = await cluster.status(asked)
            return status is not None and status["space"]["upload_bytes"] > 0

        await client.send(request[: len(request) // 2])
        await eventually("the first blobs arrive", blobs_arrive, poll=0.002)
        cluster.kill(leader)
        word, number = (await client.ask(request[len(request) // 2 :])).split()
        assert word == b"OK"
        version = int(number)
    await cluster.mend()
    async with connected(cluster.port(leader)) as client:
        file = await client.read("big")
        assert file is not None
        assert (file.version, file.content) == (version, content)
        assert await client.write("big", b"") == version + 1
    await cluster.same_everywhere()


@pytest.fixture
def many_descriptors() -> Iterator[None]:
    """Allow this process to open more than a thousand sockets."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    wanted = 4096 if hard == resource.RLIM_INFINITY else min(4096, hard)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, wanted), hard))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


@pytest.mark.usefixtures("many_descriptors")
async def test_a_thousand_idle_connections(five: ProcessCluster, figure: Figure) -> None:
    memory_bytes = five.memory_bytes(1)
    async with AsyncExitStack() as stack:
        idle = [await stack.enter_async_context(connected(five.port(1))) for _ in range(1000)]
        async with connected(five.port(1)) as client:
            started_at = trio.current_time()
            for number in range(20):
                await client.write("with-idle", b"%d" % number)
            each_ms = (trio.current_time() - started_at) * 1000 / 20
        grown_bytes = five.memory_bytes(1) - memory_bytes
        figure(f"with 1,000 idle connections of {grown_bytes // 1000} bytes each, a write took {each_ms:.1f} ms")
        assert grown_bytes < 40 * MIB
        # The idle connections still work.
        for client in idle[::100]:
            file = await client.read("with-idle")
            assert file is not None
            assert file.content == b"19"


async def test_clients_that_disconnect_in_the_middle_of_a_request(five: ProcessCluster) -> None:
    async with connected(five.port(2)) as witness:
        version = await witness.write("vanishing", b"")
        for part in (b"write vanishing 100\r\nhalf", b"wri", b"write vanishing 5\r\nhello", b"read vanishing"):
            async with connected(five.port(2)) as client:
                await client.send(part)
                # Let the connection end with a reset.
                client.stream.socket.setsockopt(SOL_SOCKET, SO_LINGER, struct.pack("ii", 1, 0))
        for part in (b"write vanishing 100\r\nhalf", b"append vanishing 5\r\nhello"):
            async with connected(five.port(2)) as client:
                await client.send(part)
                await client.stream.send_eof()
                assert (await client.reply()).startswith(b"ERR_CMD_ERR the last request is incomplete")
                assert await client.is_closed()
        assert await witness.write("vanishing", b"") == version + 1, "no incomplete request was carried out"


async def test_a_client_gets_its_replies_after_closing_its_side(five: ProcessCluster) -> None:
    """This is what ``printf ... | nc -N`` does."""
    async with connected(five.port(3)) as client:
        await client.send(b"write half-closed 2\r\nhi\r\nread half-closed\r\n")
        await client.stream.send_eof()
        version = version_in(await client.reply())
        assert await client.reply() == b"CONTENTS %d 2 0\r\nhi\r\n" % version
        assert await client.is_closed()


async def test_a_client_that_never_reads_is_disconnected(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, request_progress_timeout=2)
    asked = await cluster.start()
    async with connected(cluster.port(asked)) as writer:
        await writer.write("megabyte", bytes(MIB))
        await writer.read("megabyte")
        memory_bytes = cluster.memory_bytes(asked)
        async with connected(cluster.port(asked), receive_buffer_bytes=4096) as greedy:
            await greedy.send(b"read megabyte\r\n" * 1000)
            grown_bytes = 0
            for number in range(50):
                await writer.write("others", b"%d" % number)
                grown_bytes = max(grown_bytes, cluster.memory_bytes(asked) - memory_bytes)
            assert grown_bytes < 40 * MIB, "the client has asked for a gigabyte"

            async def is_closed() -> bool:
                """Return whether sending fails. This client can't notice it by reading."""
                try:
                    await greedy.send(b"\r\n")
                except trio.BrokenResourceError:
                    return True
                return False

            await eventually("the connection is closed", is_closed)
        assert await writer.write("others", b"") > 0


async def test_incomplete_uploads_take_little_memory_and_time_out(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, request_progress_timeout=1)
    await cluster.start()
    memory_bytes = cluster.memory_bytes(1)
    async with AsyncExitStack() as stack:
        idle = await stack.enter_async_context(connected(cluster.port(1)))
        clients: list[LineClient] = []
        for _ in range(50):
            clients.append(await stack.enter_async_context(connected(cluster.port(1))))
            await clients[-1].send(b"write declared 67108864\r\nonly this")
        assert await idle.ask(b"read declared\r\n") == NOT_FOUND
        assert cluster.memory_bytes(1) - memory_bytes < 40 * MIB, "the clients have announced 3 GiB"
        for client in clients:
            reply = await client.reply()
            assert reply == b"" or reply.startswith(b"ERR_"), reply
        # A connection that is idle between requests stays open.
        assert await idle.ask(b"read declared\r\n") == NOT_FOUND


async def test_a_server_that_does_not_forward_redirects(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, forward=False, **RARE_ELECTIONS)
    leader = await cluster.start()
    async with connected(cluster.port(await cluster.follower())) as client:
        redirect = b"ERR_REDIRECT 127.0.0.1:%d\r\n" % cluster.port(leader)
        for request in (
            change("write", "a", b"x"),
            change("append", "a", b"x"),
            change("cas", "a 0", b"x"),
            change("write", "a", bytes(300_000)),
            b"delete a\r\n",
            b"touch a 5\r\n",
            b"read a\r\n",
            b"stat a\r\n",
            b"list\r\n",
        ):
            assert await client.ask(request) == redirect, request[:40]
        assert (await client.status())["leader"] == leader
        assert (await client.ask(b"help\r\n")).startswith(b"HELP ")
        assert (await client.ask(b"\r\n")).startswith(b"ERR_CMD_ERR ")
    async with connected(cluster.port(leader)) as client:
        assert await client.write("a", b"x") == 1


async def test_a_server_that_does_not_forward_waits_for_a_leader(make_cluster: MakeCluster) -> None:
    """Until there is one, it can't redirect clients."""
    cluster = make_cluster(3, forward=False, **QUICK_ELECTIONS)
    await cluster.start()
    cluster.kill(1, 3)
    await cluster.without_leader(2)
    async with connected(cluster.port(2)) as client:
        await client.send(change("write", "a", b"x"))
        await client.send(b"read a\r\n")
        cluster.launch(1, 3)
        for reply in await client.replies(2):
            assert reply.startswith((b"OK 1\r\n", b"CONTENTS 1 1 0\r\n", b"ERR_REDIRECT ")), reply


async def fill(cluster: ProcessCluster, server_id: int, prefix: str, count: int, exptime: int = 0) -> int:
    """Write small files, and return the last version."""
    version = 0
    async with connected(cluster.port(server_id)) as client:
        for first in range(0, count, 1000):
            numbers = range(first, min(first + 1000, count))
            await client.send(b"".join(change("write", f"{prefix}/{number}", b"x", exptime) for number in numbers))
            for reply in await client.replies(len(numbers)):
                version = version_in(reply)
    return version


async def test_long_lists_while_files_change(make_cluster: MakeCluster) -> None:
    """Each list shows one moment, so it contains every file exactly once."""
    cluster = make_cluster(1)
    asked = await cluster.start()
    count = 5000
    await fill(cluster, asked, "long", count)
    is_over = trio.Event()
    lists_made = 0

    async def keep_listing(pause_seconds: float) -> None:
        nonlocal lists_made
        async with connected(cluster.port(asked)) as client:
            while lists_made < 20:
                await trio.sleep(pause_seconds)  # Start some lists while others are being made.
                listed = await client.list("long/")
                assert len(listed) == count
                lists_made += 1
        is_over.set()

    async def keep_writing() -> None:
        async with connected(cluster.port(asked)) as client:
            number = 0
            while not is_over.is_set():
                number += 1
                await client.write(f"long/{number % count}", b"%d" % number)

    async with trio.open_nursery() as nursery:
        for number in range(4):
            nursery.start_soon(keep_listing, number * 0.001)
        nursery.start_soon(keep_writing)


@pytest.mark.slow
async def test_many_files_expire_at_the_same_time(make_cluster: MakeCluster, figure: Figure) -> None:
    """Other clients are served in the meantime, and each expiry uses one version."""
    cluster = make_cluster(3, **RARE_ELECTIONS)
    leader = await cluster.start()
    term = (await cluster.same_everywhere())["term"]
    count = 10_000
    started_at = trio.current_time()
    await fill(cluster, leader, "storm", count, 4)
    filled_at = trio.current_time()
    longest = 0.0
    writes = 0
    async with connected(cluster.port(leader)) as writer, connected(cluster.port(leader)) as lister:
        left = count
        while left:
            asked_at = trio.current_time()
            await writer.write("small", b"x")
            writes += 1
            longest = max(longest, trio.current_time() - asked_at)
            listed_at = trio.current_time()
            left = len(await lister.list("storm/"))
            assert left == count or trio.current_time() - started_at >= 4.0, "no file expires early"
            assert not left or listed_at <= filled_at + 4.0 + LATE_SECONDS_MAX, "nor late"
        assert await writer.write("small", b"x") == 2 * count + writes + 1
    status = await cluster.same_everywhere()
    assert status["term"] == term
    figure(f"while {count} files expired, the longest of {writes} writes took {longest * 1000:.0f} ms")


@pytest.mark.slow
@pytest.mark.linux("prlimit")
async def test_too_many_connections_are_refused_and_the_rest_served(make_cluster: MakeCluster) -> None:
    """The server keeps enough of its file descriptors for the log and for other servers, whatever port is flooded."""
    cluster = make_cluster(3, snapshot_log_bytes=100_000, **QUICK_ELECTIONS)
    cluster.prefix = ("prlimit", "--nofile=400:400")
    await cluster.start()
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(connected(cluster.port(1))) for _ in range(350)]
        replies = []
        for client in clients:
            try:
                replies.append(await client.ask(change("write", "crowded", b"x")))
            except trio.BrokenResourceError:
                replies.append(b"")  # Refused, and closed before the request was sent.
        served = [client for client, reply in zip(clients, replies, strict=True) if reply.startswith(b"OK ")]
        assert len(served) >= 60
        assert all(reply.startswith((b"OK ", b"ERR_BUSY ")) or not reply for reply in replies)
        for port in (cluster.port(1) + 100, cluster.port(1) + 1000):
            for _ in range(100):
                await stack.enter_async_context(connected(port))
        # The server can still create segments and snapshots.
        for _ in range(10):
            await served[0].send(change("write", "crowded", bytes(500)) * 100)
            for reply in await served[0].replies(100):
                version_in(reply)
    async with connected(cluster.port(1)) as client:
        await client.write("crowded", b"y")
    await cluster.same_everywhere()
