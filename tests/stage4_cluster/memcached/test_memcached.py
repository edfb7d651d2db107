"""Memcached's protocol, through several servers."""

from __future__ import annotations

import trio

from tests.support.clusters import MakeCluster, ProcessCluster, eventually
from tests.support.line_client import connected


async def ask(cluster: ProcessCluster, server_id: int, said: bytes) -> bytes:
    """Return everything that a server replies until it closes the connection."""
    async with await trio.open_tcp_stream("127.0.0.1", cluster.port(server_id) + 200) as stream:
        await stream.send_all(said + b"quit\r\n")
        return b"".join([data async for data in stream])


async def test_all_servers_have_the_same_values_and_flags(five: ProcessCluster) -> None:
    value = bytes(range(256)) * 2000
    said = b"set mc-a 7 0 1\r\n5\r\nset mc-b 4294967295 0 %d\r\n%b\r\n" % (len(value), value)
    assert await ask(five, 1, said) == b"STORED\r\n" * 2
    for server_id in five.ids:
        assert await ask(five, server_id, b"incr mc-a 1\r\n") == b"%d\r\n" % (5 + server_id)
    expected = b"VALUE mc-a 7 2\r\n10\r\nVALUE mc-b 4294967295 %d\r\n%b\r\nEND\r\n" % (len(value), value)
    for server_id in five.ids:
        assert await ask(five, server_id, b"get mc-a mc-b\r\n") == expected


async def test_counters_of_many_clients_count_everything(five: ProcessCluster) -> None:
    await ask(five, 1, b"set mc-n 0 0 1\r\n0\r\n")
    replies: list[bytes] = []

    async def count(server_id: int) -> None:
        replies.extend((await ask(five, server_id, b"incr mc-n 1\r\n" * 50)).split())

    async with trio.open_nursery() as nursery:
        for server_id in five.ids:
            nursery.start_soon(count, server_id)
    assert sorted(map(int, replies)) == [*range(1, 251)]


async def test_other_protocols_see_the_same_files(five: ProcessCluster) -> None:
    async with connected(five.port(1)) as client:
        await ask(five, 2, b"set mc-c 9 0 2\r\nhi\r\n")
        assert (await client.ask(b"read mc-c\r\n")).endswith(b" 2 0\r\nhi\r\n")
        await client.ask(b"write mc-c 3\r\nnew\r\n")
    assert await ask(five, 3, b"get mc-c\r\n") == b"VALUE mc-c 0 3\r\nnew\r\nEND\r\n"


async def test_values_outlive_a_restart_and_flush_all_needs_permission(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, allow_flush=True, snapshot_log_bytes=1)
    await cluster.start()
    assert await ask(cluster, 1, b"set a 3 0 1\r\nx\r\n") == b"STORED\r\n"
    await cluster.stop(1)
    await cluster.start()
    assert await ask(cluster, 1, b"get a\r\nflush_all\r\nget a\r\n") == b"VALUE a 3 1\r\nx\r\nEND\r\nOK\r\nEND\r\n"


async def test_the_log_says_when_a_client_tries_the_binary_protocol(five: ProcessCluster) -> None:
    assert (await ask(five, 1, b"\x80\x0b" + bytes(22))).startswith(b"CLIENT_ERROR")

    async def is_logged() -> bool:
        return "tried the binary protocol" in five.log(1)

    await eventually("the log has the warning", is_logged)
