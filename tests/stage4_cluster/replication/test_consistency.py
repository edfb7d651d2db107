"""Clients of different servers see the same files, and each change is made exactly once."""

from __future__ import annotations

from collections import Counter
from contextlib import AsyncExitStack
from itertools import product

import pytest
import trio

from tests.support.clusters import Figure, ProcessCluster, eventually
from tests.support.effort import effort
from tests.support.line_client import LineClient, cas, connected


async def clients_of_all(stack: AsyncExitStack, cluster: ProcessCluster, each: int = 1) -> list[LineClient]:
    """Connect ``each`` clients to every server. Consecutive clients have different servers."""
    return [
        await stack.enter_async_context(connected(cluster.port(server_id)))
        for _ in range(each)
        for server_id in cluster.ids
    ]


async def test_reads_see_every_acknowledged_write(five: ProcessCluster) -> None:
    async with AsyncExitStack() as stack:
        clients = await clients_of_all(stack, five)
        for turn in range(effort(1, thorough=3)):
            for number, (writer, reader) in enumerate(product(clients, clients)):
                content = f"{turn} {number}".encode()
                version = await writer.write("seen-by-all", content)
                file = await reader.read("seen-by-all")
                assert file is not None
                assert (file.version, file.content) == (version, content)
                assert (await reader.stat("seen-by-all")) is not None
        await clients[0].delete("seen-by-all")
        for client in clients:
            assert await client.read("seen-by-all") is None
            assert "seen-by-all" not in await client.list("seen")


async def test_reads_never_return_an_older_version_than_before(five: ProcessCluster) -> None:
    """Clients of all servers take turns reading a file while it is written."""
    async with AsyncExitStack() as stack:
        clients = await clients_of_all(stack, five)
        (writer,) = (await clients_of_all(stack, five))[:1]
        await writer.write("rising", b"0")
        is_over = trio.Event()

        async def keep_writing() -> None:
            for number in range(1, effort(100, thorough=300)):
                await writer.write("rising", b"%d" % number)
            is_over.set()

        seen = 0
        async with trio.open_nursery() as nursery:
            nursery.start_soon(keep_writing)
            while not is_over.is_set():
                for client in clients:
                    file = await client.read("rising")
                    assert file is not None
                    assert file.version >= seen
                    seen = file.version


async def test_concurrent_changes_get_consecutive_versions(five: ProcessCluster) -> None:
    async with AsyncExitStack() as stack:
        clients = await clients_of_all(stack, five, each=4)
        first = await clients[0].write("row", b"")
        versions: list[int] = []

        async def change_things(number: int, client: LineClient) -> None:
            for turn in range(10):
                versions.append(await client.write(f"row-{number}", b"%d" % turn))
                versions.append(await client.append("row", b"x"))
                await client.delete(f"row-{number}")
                versions.append(0)  # A delete uses a version, but doesn't return it.

        async with trio.open_nursery() as nursery:
            for number, client in enumerate(clients):
                nursery.start_soon(change_things, number, client)
        given = [version for version in versions if version]
        assert len(set(given)) == len(given), "no version is given twice"
        assert await clients[0].write("row", b"") == first + len(versions) + 1
        assert min(given) > first
        assert max(given) <= first + len(versions)


async def test_every_change_is_made_once_while_leaders_are_killed(five: ProcessCluster, figure: Figure) -> None:
    """Clients count with append and with cas. Each OK must be one step, and there must be no errors."""
    appended: Counter[int] = Counter()
    swapped: Counter[str] = Counter()
    parked: dict[int, trio.Event] = {}
    busy: Counter[int] = Counter()
    is_over = trio.Event()
    names = {server_id: bytes([64 + server_id]) for server_id in five.ids}

    async def take_turns(server_id: int, act: str) -> None:
        """Send changes to a server. Disconnect before the test kills it, and connect again afterwards."""
        while not is_over.is_set():
            if server_id in parked:
                await parked[server_id].wait()
            busy[server_id] += 1
            async with connected(five.port(server_id)) as client:
                while not is_over.is_set() and server_id not in parked:
                    if act == "append":
                        await client.append("once/appended", names[server_id])
                        appended[server_id] += 1
                        continue
                    file = await client.read("once/swapped")
                    assert file is not None
                    reply = await client.ask(cas("once/swapped", file.version, b"%d" % (int(file.content) + 1)))
                    swapped["OK" if reply.startswith(b"OK ") else "ERR_VERSION"] += 1
                    assert reply.startswith((b"OK ", b"ERR_VERSION ")), reply
            busy[server_id] -= 1

    async with connected(five.port(1)) as client:
        await client.write("once/appended", b"")
        await client.write("once/swapped", b"0")
    async with trio.open_nursery() as nursery:
        for server_id in five.ids:
            for act in ("append", "append", "cas"):
                nursery.start_soon(take_turns, server_id, act)
        for _ in range(2):
            leader = await five.leader()
            goal = appended.total() + 100
            parked[leader] = trio.Event()

            async def has_left(leader: int = leader) -> bool:
                return busy[leader] == 0

            async def goes_on(goal: int = goal) -> bool:
                return appended.total() >= goal

            await eventually(f"the clients of server {leader} leave", has_left)
            await eventually("changes are made", goes_on)
            five.kill(leader)
            goal = appended.total() + 100
            await eventually("changes are made under another leader", goes_on)
            await five.start(leader)
            parked.pop(leader).set()
        is_over.set()
    async with connected(five.port(1)) as client:
        file = await client.read("once/appended")
        assert file is not None
        assert Counter(file.content) == {ord(names[server_id]): count for server_id, count in appended.items()}
        file = await client.read("once/swapped")
        assert file is not None
        assert int(file.content) == swapped["OK"]
    await five.same_everywhere()
    figure(f"two leaders killed during {appended.total()} appends and {swapped['OK']} + {swapped['ERR_VERSION']} cas")


@pytest.mark.core
async def test_500_clients_write_one_file_10_times_each(five: ProcessCluster, figure: Figure) -> None:
    async with AsyncExitStack() as stack:
        clients = await clients_of_all(stack, five, each=100)
        first = await clients[0].write("crowd", b"")
        versions: list[int] = []

        async def write_ten(client: LineClient) -> None:
            versions.extend([await client.write("crowd", b"%d" % number) for number in range(10)])

        started_at = trio.current_time()
        async with trio.open_nursery() as nursery:
            for client in clients:
                nursery.start_soon(write_ten, client)
        figure(f"500 clients x 10 writes to one file: {5000 / (trio.current_time() - started_at):.0f} a second")
        assert sorted(versions) == list(range(first + 1, first + 5001))
        for client in clients[:5]:
            file = await client.read("crowd")
            assert file is not None
            assert (file.version, file.content) == (first + 5000, b"9")


@pytest.mark.slow
async def test_25_clients_cas_until_each_has_succeeded_10_times(five: ProcessCluster, figure: Figure) -> None:
    """Each tries again with the version in the error. In every round at least one succeeds."""
    async with AsyncExitStack() as stack:
        clients = await clients_of_all(stack, five, each=5)
        start = await clients[0].write("contended", b"")
        won: list[int] = []
        refused = 0

        async def swap_ten_times(client: LineClient) -> None:
            nonlocal refused
            version = start
            for number in range(10):
                while True:
                    reply = await client.ask(cas("contended", version, b"%d" % number))
                    word, number_given = reply.split()
                    version = int(number_given)
                    if word == b"OK":
                        won.append(version)
                        break
                    assert word == b"ERR_VERSION", reply
                    refused += 1

        started_at = trio.current_time()
        async with trio.open_nursery() as nursery:
            for client in clients:
                nursery.start_soon(swap_ten_times, client)
        assert sorted(won) == list(range(start + 1, start + 251))
        took_seconds = trio.current_time() - started_at
        figure(f"25 clients x 10 cas until success: {250 + refused} requests in {took_seconds:.1f} s")
