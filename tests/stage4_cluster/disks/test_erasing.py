"""Purged bytes leave the directories of all servers."""

from __future__ import annotations

from contextlib import suppress

import pytest

from tests.support.clusters import QUICK_ELECTIONS, MakeCluster, ProcessCluster, eventually, noise, run_program
from tests.support.line_client import connected

SECRETS = {name: noise(number, 32) for number, name in enumerate(("small", "large", "patched", "together"), 1000)}


def traces(cluster: ProcessCluster, *server_ids: int) -> set[str]:
    found = set()
    for path in (path for each in server_ids for path in cluster.place(each).rglob("*") if path.is_file()):
        with suppress(FileNotFoundError):
            content = path.read_bytes()
            found |= {name for name, secret in SECRETS.items() if secret in content}
    return found


@pytest.mark.slow
async def test_all_servers_erase_purged_bytes_even_one_that_was_down(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, snapshot_log_bytes=1 << 20, **QUICK_ELECTIONS)
    leader = await cluster.start()
    absent, rest = await cluster.follower(), noise(1, 1_000_000)
    async with connected(cluster.port(leader)) as client:
        await client.ask(b"keep 1 0 0 s/large\r\n")
        for number in range(40):  # Snapshots and recycled segments get the secret too.
            await client.write("s/small", SECRETS["small"] + noise(number, 100_000))
        await client.write("s/large", SECRETS["large"] + rest)
        await client.write("s/patched", SECRETS["patched"] + rest)
        await client.ask(b"patch s/patched 0 32\r\n%b\r\n" % bytes(32))
        await client.ask(b"begin\r\n")
        for name, content in ((b"s/together", SECRETS["together"] + rest), (b"stays", rest)):
            await client.ask(b"write %b %d\r\n%b\r\n" % (name, len(content), content))
        for request in (b"commit", b"delete s/small", b"delete s/large", b"delete s/together"):
            assert (await client.ask(request + b"\r\n")).startswith(b"OK")
    await cluster.same_everywhere()
    assert traces(cluster, absent) == {*SECRETS}
    cluster.kill(absent)
    assert run_program("fs", "--servers", f"127.0.0.1:{cluster.port(leader)}", "purge", "-r", "s/").returncode == 0

    async def are_erased() -> bool:
        return not traces(cluster, *running)

    running = {1, 2, 3} - {absent}
    await eventually("the running servers have erased the secrets", are_erased)
    await cluster.mend()
    running = {absent}
    await eventually("the returning server has erased the secrets", are_erased)

    await cluster.stop(1, 2, 3)
    await cluster.start()
    async with connected(cluster.port(absent)) as client:
        assert (await client.read("s/patched")).content == bytes(32) + rest
        assert (await client.read("stays")).content == rest
