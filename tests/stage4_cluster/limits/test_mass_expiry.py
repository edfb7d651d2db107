"""Requests wait while due files expire, so a mass expiry has to finish well within the lease of a lock."""

from __future__ import annotations

import math

import pytest
import trio

from fileserver.client import AsyncClient
from tests.support.clusters import RARE_ELECTIONS, Figure, MakeCluster
from tests.support.line_client import LineClient, change, connected, version_in

FILES = 200_000
FILES_AT_ONCE = 1000
LEASE_SECONDS = 3


async def write_files(client: LineClient, expires_at: float) -> None:
    """Write files that all expire in the second after a time. A TTL can't be more precise."""
    for first in range(0, FILES, FILES_AT_ONCE):
        ttl = max(math.ceil(expires_at - trio.current_time()), 1)
        names = [f"cache/{number * 7919 % FILES}" for number in range(first, first + FILES_AT_ONCE)]
        await client.send(b"".join(change("write", name, b"x", ttl) for name in names))
        for reply in await client.replies(FILES_AT_ONCE):
            assert version_in(reply)


@pytest.mark.slow
async def test_a_lock_survives_the_expiry_of_200000_files(make_cluster: MakeCluster, figure: Figure) -> None:
    cluster = make_cluster(3, **RARE_ELECTIONS)
    leader = await cluster.start()
    servers = [f"127.0.0.1:{cluster.port(leader)}"]
    async with connected(cluster.port(leader)) as writer, AsyncClient(servers) as holder:
        # The first round measures how far away the common deadline has to be on this machine.
        began_at = trio.current_time()
        await write_files(writer, began_at + 3600)
        round_seconds = trio.current_time() - began_at
        expires_at = trio.current_time() + 2 * round_seconds + 2
        await write_files(writer, expires_at)
        await trio.sleep_until(expires_at - 1)

        longest_seconds = 0.0
        async with holder.lock("lock", lease_seconds=LEASE_SECONDS):  # Losing it raises LockLostError.
            status = await writer.status()
            assert status["files"] > FILES
            while trio.current_time() < expires_at + 1 + LEASE_SECONDS:
                asked_at = trio.current_time()
                await writer.write("small", b"x")
                longest_seconds = max(longest_seconds, trio.current_time() - asked_at)
                await trio.sleep(0.01)
            assert not await writer.list("cache/")
    figure(f"while {FILES} files expired, the longest write took {longest_seconds * 1000:.0f} ms")
