"""Large content and small content have separate places in the history."""

from __future__ import annotations

from tests.support.clusters import QUICK_ELECTIONS, MakeCluster, ProcessCluster, eventually, noise
from tests.support.line_client import LineClient, change, connected, version_in
from tests.support.net import turn_off_net

MIB = 1 << 20
HISTORY_BYTES = 2 * MIB


async def started(make_cluster: MakeCluster) -> ProcessCluster:
    cluster = make_cluster(1, history_bytes=HISTORY_BYTES, snapshot_log_bytes=MIB, **QUICK_ELECTIONS)
    await cluster.start()
    turn_off_net(f"127.0.0.1:{cluster.port(1)}")
    return cluster


async def earlier(client: LineClient, name: str, version: int) -> bytes:
    """Return the content of a version, or the error."""
    reply = await client.ask(f"read {name} {version}\r\n".encode())
    return reply.partition(b"\r\n")[2][:-2] if reply.startswith(b"CONTENTS") else reply.strip()


async def test_large_content_displaces_only_large_content(make_cluster: MakeCluster) -> None:
    cluster = await started(make_cluster)
    async with connected(cluster.port(1)) as client:
        good = await client.write("state", b"good")
        await client.write("state", b"bad")
        large = [await client.write("large", noise(number, 900_000)) for number in range(5)]
        huge = await client.write("huge", bytes(HISTORY_BYTES + 1))
        await client.append("huge", bytes(HISTORY_BYTES + 1))
        await client.delete("huge")
        for number in range(5):  # New files displace nothing at all.
            await client.write(f"photo/{number}", noise(number, MIB))
    for _ in range(2):
        async with connected(cluster.port(1)) as client:
            assert await earlier(client, "state", good) == b"good"
            assert await earlier(client, "huge", huge) == b"ERR_GONE %d" % (huge + 1)
            assert await earlier(client, "large", large[1]) == b"ERR_GONE %d" % (large[1] + 1)
            assert await earlier(client, "large", large[2]) == noise(2, 900_000)
            assert (await client.ask(b"log 1 1\r\n")).partition(b"\r\n")[2].startswith(b"1 write state 4 ")
        cluster.kill(1)
        await cluster.start()


async def test_renames_copies_and_new_attributes_cost_next_to_nothing(make_cluster: MakeCluster) -> None:
    cluster = await started(make_cluster)
    async with connected(cluster.port(1)) as client:
        firsts = {size: await client.write(f"{size}/old", noise(1, size)) for size in (100_000, MIB)}
        for size in firsts:
            await client.delete(f"{size}/old")
            await client.write(f"{size}/a", noise(2, size))
            for number in range(30):
                version_in(await client.ask(f"rename {size}/a {size}/b\r\n".encode()))
                version_in(await client.ask(f"rename-all {size}/b {size}/a\r\n".encode()))
                version_in(await client.ask(f"copy {size}/a {size}/copy-{number}\r\n".encode()))
                last = version_in(await client.ask(b'attributes 9\r\n{"a":"b"}\r\ncopy %d/a %d/a\r\n' % (size, size)))
            await client.append(f"{size}/a", b"more")
            assert await earlier(client, f"{size}/a", last) == noise(2, size)
        for size, version in firsts.items():
            assert await earlier(client, f"{size}/old", version) == noise(1, size)


async def test_only_watches_of_a_file_that_is_too_large_lose_their_place(make_cluster: MakeCluster) -> None:
    cluster = await started(make_cluster)
    port = cluster.port(1)
    async with connected(port) as client, connected(port) as others, connected(port) as own:
        await client.write("a", b"")
        assert await others.ask(b"watch 1 small/\r\n") == await own.ask(b"watch 1 large/\r\n") == b"WATCH 1\r\n"
        await client.write("b", b"")
        await client.write("large/a", bytes(HISTORY_BYTES))
        await client.write("small/a", b"x")
        assert (await others.reply()).startswith(b"EVENT 4 write 1 ")
        assert await own.reply() == b"ERR_BUSY 1 1\r\n"
        assert await client.ask(b"watch 1 large/\r\n") == b"ERR_GONE 4\r\n"
        assert await client.ask(b"watch 1 small/\r\n") == b"WATCH 1\r\n"
        assert (await client.reply()).startswith(b"EVENT 4 write 1 ")


async def test_what_the_history_drops_leaves_the_disk(make_cluster: MakeCluster) -> None:
    cluster = await started(make_cluster)
    async with connected(cluster.port(1)) as client:
        for number in range(6):
            await client.write("a", noise(number, MIB))
            await client.ask(b"rename a b\r\n")
            await client.ask(change("append", "b", noise(number, 300_000 * number)))
            await client.delete("b")

        async def is_small() -> bool:
            return (await client.status())["content"]["disk_bytes"] <= HISTORY_BYTES

        await eventually("the blobs are removed", is_small)
