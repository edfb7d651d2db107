"""No series of requests can make a command hold up the servers for long."""

from __future__ import annotations

import json

from fileserver.model.content.contents import PIECE_BYTES
from tests.support.clusters import QUICK_ELECTIONS, MakeCluster, eventually, noise
from tests.support.line_client import LineClient, change, connected


async def join(client: LineClient, source: str, size: int, copies: int) -> bytes:
    """Make the file ``f`` from copies of the beginning of a file. Return the first error, or the last reply."""
    parts = range(1, copies + 1)
    listed = " ".join(map(str, parts))
    requests = ["upload-begin f u", *(f"upload-copy {source} * 0 {size} f u {part}" for part in parts)]
    for request in (*requests, f"upload-complete f u {copies} {len(listed)}\r\n{listed}"):
        if not (reply := await client.ask(f"{request}\r\n".encode())).startswith(b"OK"):
            break
    return reply


async def commit(client: LineClient, requests: list[bytes]) -> bytes:
    await client.send(b"begin\r\n%bcommit\r\n" % b"".join(requests))
    return (await client.replies(len(requests) + 2))[-1]


async def test_the_pieces_of_a_file_are_limited_but_appends_to_it_are_not(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, **QUICK_ELECTIONS)
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        seed = noise(1, PIECE_BYTES + 1)
        await client.write("seed", seed)

        async def is_refused() -> bool:
            """Double a file's pieces ten times. A compaction in between merges them, and then nothing is refused."""
            await join(client, "seed", 1, 1)
            for doublings in range(9):
                assert (await join(client, "f", 1 << doublings, 2)).startswith(b"OK")
            reply = await join(client, "f", 1 << 9, 2)
            assert reply.startswith((b"OK", b"ERR_CMD_ERR the file would consist of more than"))
            return not reply.startswith(b"OK")

        await eventually("the tenth doubling is refused", is_refused)
        assert (await client.read("f")).content == seed[:1] * (1 << 9)
        assert (await commit(client, [change("append", "f", b"x")] * 10)).startswith(b"OK")
        assert (await commit(client, [change("append", "f", b"x")] * 1000)).startswith(b"OK")
        assert (await client.read("f")).content == seed[:1] * (1 << 9) + b"x" * 1010
        assert (await commit(client, [change("append", "seed", b"x")] * 1000)).startswith(b"OK")


async def test_checks_after_a_deletion_by_prefix_are_limited(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, **QUICK_ELECTIONS)
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        await client.send(b"".join(change("write", f"d/{number}", b"") for number in range(2000)))
        await client.replies(2000)
        refusal = await commit(client, [b"delete-all d/\r\n", *[b"check-none d/\r\n"] * 998])
        assert refusal.startswith(b"ERR_CMD_ERR this would hold up the servers")
        pairs = [(b"check-none e/%d/\r\n" % number, change("write", f"e/{number}/a", b"")) for number in range(500)]
        assert (await commit(client, [request for pair in pairs for request in pair])).startswith(b"OK")
        assert (await commit(client, [b"delete-all d/\r\n", b"check-none d/\r\n"])).startswith(b"OK")


async def test_changes_by_prefix_of_several_clients_are_separate_entries(make_cluster: MakeCluster) -> None:
    """A server attends to heartbeats and other clients between entries, but not within one."""
    cluster = make_cluster(1, **QUICK_ELECTIONS)
    await cluster.start()
    port = cluster.port(1)
    async with connected(port) as client, connected(port) as one, connected(port) as two, connected(port) as three:
        await client.write("a/file", b"")
        for each in (one, two, three):
            await each.status()
        before = (await client.status())["last_index"]
        cluster.pause(1)  # All requests arrive in one turn.
        for each in (one, two, three):
            await each.send(b"rename-all a/ a/a/\r\n")
        cluster.resume(1)
        assert [await each.reply() for each in (one, two, three)] == [b"OK 1\r\n"] * 3
        assert (await client.status())["last_index"] >= before + 3


async def test_the_attributes_of_a_transaction_are_limited(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, **QUICK_ELECTIONS)
    await cluster.start()
    attributes = json.dumps({f"{number:04}": "" for number in range(2000)}).encode()
    write = b"attributes %d\r\n%b\r\n" % (len(attributes), attributes) + change("write", "a", b"")
    async with connected(cluster.port(1)) as client:
        assert (await commit(client, [write] * 12)).startswith(b"OK")
        assert b"too many attributes" in await commit(client, [write] * 13)
