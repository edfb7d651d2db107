"""Servers that are stopped cleanly."""

from __future__ import annotations

import trio

from tests.support.clusters import RARE_ELECTIONS, MakeCluster, ProcessCluster
from tests.support.line_client import LineClient, connected


async def test_a_leader_hands_over_before_it_stops(make_cluster: MakeCluster) -> None:
    """So clients of other servers don't wait for an election timeout, and get no errors."""
    cluster = make_cluster(3, **RARE_ELECTIONS)
    await cluster.start()

    async def keep_writing(client: LineClient, is_over: trio.Event) -> None:
        while not is_over.is_set():
            await client.write("steady", b"x")

    for _ in range(3):
        leader = await cluster.leader()
        term = (await cluster.same_everywhere())["term"]
        is_over = trio.Event()
        async with connected(cluster.port(await cluster.follower())) as client, trio.open_nursery() as nursery:
            nursery.start_soon(keep_writing, client, is_over)
            await cluster.stop(leader)
            assert not (cluster.place(leader) / "pid").exists()
            assert await cluster.leader() != leader
            is_over.set()
        assert f" term={term + 1} role=follower" in cluster.log(leader), "it has seen its successor's election"
        await cluster.start(leader)


async def test_a_server_that_stops_answers_the_requests_in_progress(five: ProcessCluster) -> None:
    """The client gets a reply to each change until the connection ends. Every acknowledged change was made once."""
    for stopping in (await five.leader(), await five.follower()):
        async with connected(five.port(stopping)) as client:
            await client.write("stopping", b"")
            await client.send(b"append stopping 1\r\nx\r\n" * 500)
            assert (await client.reply()).startswith(b"OK ")
            five.ask_to_stop(stopping)
            answered = 1
            while (reply := await client.reply()).startswith(b"OK "):
                answered += 1
            assert reply == b"" or reply.startswith(b"ERR_INTERNAL "), reply
        assert await five.exit_status(stopping) == 0
        async with connected(five.port(five.running[0])) as client:
            file = await client.read("stopping")
            assert file is not None
            assert answered <= file.size_bytes <= 500
        await five.mend()
    await five.same_everywhere()


async def test_all_servers_stop_and_start_again(five: ProcessCluster) -> None:
    async with connected(five.port(3)) as client:
        version = await client.write("kept", b"kept")
    await five.stop(*five.ids)
    await five.start()
    async with connected(five.port(4)) as client:
        file = await client.read("kept")
        assert file is not None
        assert file.version == version


async def test_a_cluster_of_one(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1)
    assert await cluster.start() == 1
    async with connected(cluster.port(1)) as client:
        assert await client.write("a", b"1") == 1
    cluster.kill(1)
    await cluster.start(1)
    async with connected(cluster.port(1)) as client:
        assert await client.write("a", b"2") == 2
    await cluster.stop(1)


async def test_the_operator_can_stop_a_server_that_has_lost_the_others(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, allow_stop=True)
    await cluster.start()
    token = (cluster.place(1) / "operator-token").read_text().strip()
    cluster.kill(2, 3)
    await cluster.without_leader(1)
    cluster.expect_end(1)
    async with connected(cluster.port(1)) as client:
        with trio.fail_after(12):  # It would take 15 s to give up on the others.
            await client.send(f"auth operator {token}\r\nstop\r\n".encode())
            assert await client.reply() == await client.reply() == b"OK\r\n"
    assert await cluster.exit_status(1) == 0
