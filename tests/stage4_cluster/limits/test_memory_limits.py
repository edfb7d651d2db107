"""Servers whose memory is limited while they run."""

from __future__ import annotations

import resource
import sys
from pathlib import Path

import pytest
import trio

from tests.support.clusters import QUICK_ELECTIONS, MakeCluster, eventually, noise, program_command, program_environment
from tests.support.line_client import change, connected

pytestmark = pytest.mark.linux("prlimit")

MIB = 1 << 20
LITTLE_BYTES = 16 * MIB
"""Less than a server's reserve, but enough for the stack of another thread."""
PRINT_PEAK_KIB = """
import resource, subprocess, sys
subprocess.run(sys.argv[1:], check=True)
print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss)
"""


def mapped_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[0]) * resource.getpagesize()


@pytest.mark.parametrize("limits_leader", [True, False])
async def test_a_server_with_little_memory_is_not_filled_through_others(
    make_cluster: MakeCluster, *, limits_leader: bool
) -> None:
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    leader = await cluster.start()
    limited = leader if limits_leader else await cluster.follower()
    other = next(server_id for server_id in cluster.ids if server_id not in {leader, limited})

    def limit(size_bytes: int) -> None:
        resource.prlimit(cluster.pid(limited), resource.RLIMIT_AS, (size_bytes, resource.RLIM_INFINITY))

    async with connected(cluster.port(other)) as client:
        await client.write("kept", b"x")
        await client.write("deleted", b"x")

        async def is_refused() -> bool:
            return b"memory of another server" in await client.ask(change("write", "kept", b"y"))

        async def is_accepted() -> bool:
            return (await client.ask(change("write", "kept", b"z"))).startswith(b"OK ")

        limit(mapped_bytes(cluster.pid(limited)) + LITTLE_BYTES)
        await eventually("changes are refused", is_refused)
        assert await client.read("kept") is not None
        await client.delete("deleted")
        limit(resource.RLIM_INFINITY)
        await eventually("changes are accepted again", is_accepted)
        await client.write("instead", b"x")
        limit(mapped_bytes(cluster.pid(limited)) + LITTLE_BYTES)
        await eventually("changes are refused again", is_refused)
        cluster.kill(limited)
        await eventually("changes are accepted without the limited server", is_accepted)


async def test_a_lone_server_never_blames_another_for_its_memory(make_cluster: MakeCluster) -> None:
    """The first change after the shortage is the critical one, so nothing may wake the server before it."""
    cluster = make_cluster(1)
    await cluster.start()
    pid = cluster.pid(1)
    async with connected(cluster.port(1)) as client:

        async def is_refused() -> bool:
            return b"memory" in await client.ask(change("write", "kept", b"y"))

        async def has_recovered() -> bool:
            return "there is memory again" in cluster.log(1)

        await client.write("kept", b"x")
        resource.prlimit(pid, resource.RLIMIT_AS, (mapped_bytes(pid) + LITTLE_BYTES, resource.RLIM_INFINITY))
        await eventually("changes are refused", is_refused)
        resource.prlimit(pid, resource.RLIMIT_AS, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))
        await eventually("the server has memory again", has_recovered, poll=0.002)
        assert (await client.ask(change("write", "kept", b"z"))).startswith(b"OK ")


@pytest.mark.slow
async def test_the_cache_shrinks_and_grows_with_the_free_memory(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, snapshot_log_bytes=4 * MIB, **QUICK_ELECTIONS)
    await cluster.start()
    content = noise(1, 64 * MIB)
    async with connected(cluster.port(1)) as client:

        async def has_cached(size_bytes: int) -> bool:
            return (await client.status())["content"]["cached_bytes"] == size_bytes

        await client.write("large", content)
        await eventually("the file is cached", lambda: has_cached(len(content)))
        before_bytes = cluster.memory_bytes(1)
        limit_bytes = mapped_bytes(cluster.pid(1)) + 500 * MIB
        resource.prlimit(cluster.pid(1), resource.RLIMIT_AS, (limit_bytes, resource.RLIM_INFINITY))

        async def used_bytes() -> int | None:
            memory = (await client.status())["memory"]
            return limit_bytes - memory["free_bytes"] if memory["free_bytes"] < limit_bytes else None

        # The reserve is a quarter of such a small limit, and the cache leaves three eighths free.
        limit_bytes = await eventually("the server notices its limit", used_bytes) * 16 // 11
        resource.prlimit(cluster.pid(1), resource.RLIMIT_AS, (limit_bytes, resource.RLIM_INFINITY))
        await eventually("the cache is empty", lambda: has_cached(0))
        assert cluster.memory_bytes(1) < before_bytes - len(content) // 2
        await client.write("accepted", b"x")
        resource.prlimit(cluster.pid(1), resource.RLIMIT_AS, (resource.RLIM_INFINITY,) * 2)

        async def is_cached_again() -> bool:
            assert (await client.read("large")).content == content
            return await has_cached(len(content))

        await eventually("the cache grows again", is_cached_again, poll=0.3)


def peak_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]) * 1024


@pytest.mark.slow
async def test_a_short_log_of_zeros_is_replayed_in_bounded_memory(make_cluster: MakeCluster) -> None:
    """No snapshot is due, as in the data of release 0.3.0."""
    cluster = make_cluster(1, snapshot_log_bytes=1 << 40, content_memory_bytes=MIB, **QUICK_ELECTIONS)
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        for number in range(6):
            await client.write(f"zeros/{number}", bytes(64 * MIB))
    cluster.kill(1)
    command = [sys.executable, "-c", PRINT_PEAK_KIB, *program_command("fileserver", "check", cluster.place(1))]
    done = await trio.run_process(command, capture_stdout=True, env=program_environment())
    assert int(done.stdout.split()[-1]) * 1024 < 150 * MIB
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        assert await client.stat("zeros/5")
    assert peak_bytes(cluster.pid(1)) < 280 * MIB


async def test_content_that_compresses_well_leads_to_snapshots(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, snapshot_log_bytes=4 * MIB, **QUICK_ELECTIONS)
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        await client.write("zeros", bytes(8 * MIB))

    async def has_snapshot() -> bool:
        return "snapshot made" in cluster.log(1)

    await eventually("a snapshot is made", has_snapshot)
