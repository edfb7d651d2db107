"""Changes the members of a cluster, and checks who votes."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from tests.support.clusters import ProcessCluster, run_program


def change(cluster: ProcessCluster, servers: tuple[int, ...], *arguments: str) -> str:
    """Run ``bin/fs members`` and return what it says."""
    addresses = ",".join(f"127.0.0.1:{cluster.port(server)}" for server in servers)
    done = run_program("fs", "--servers", addresses, "members", *arguments)
    assert done.returncode == 0, done.stderr
    return done.stdout + done.stderr


def voters_are(cluster: ProcessCluster, server: int, *voters: int) -> Callable[[], Awaitable[bool]]:
    async def look() -> bool:
        cluster.check_alive()
        status = await cluster.status(server)
        if status is None:
            return False
        return [each["id"] for each in status["servers"] if each["voter"] and each["wanted"]] == [*voters]

    return look


def pairs(cluster: ProcessCluster, *servers: int) -> list[str]:
    return [word for server in servers for word in (str(server), f"127.0.0.1:{cluster.port(server)}")]
