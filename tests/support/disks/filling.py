"""Runs a cluster on small disks, and fills them."""

from __future__ import annotations

from tests.support.clusters import Mount, ProcessCluster, eventually, noise
from tests.support.line_client import change, connected

MIB = 1 << 20
NO_ROOM = b"ERR_INTERNAL not applied: no room on the disk"


def on_small_disks(mount: Mount, cluster: ProcessCluster, size_bytes: int) -> ProcessCluster:
    for server_id in cluster.ids:
        cluster.place(server_id).mkdir()
        mount(cluster.place(server_id), size_bytes)
    return cluster


async def fill(cluster: ProcessCluster, file_bytes: int) -> list[str]:
    """Write files until every server refuses changes, and return their names."""
    names: list[str] = []
    async with connected(cluster.port(1)) as client:
        while True:
            name = f"f/{len(names)}"
            reply = await client.ask(change("write", name, noise(len(names), file_bytes)))
            if reply.startswith(b"OK "):
                names.append(name)
            else:
                assert reply.startswith(NO_ROOM)
                return names


async def until_accepted(cluster: ProcessCluster, content: bytes) -> None:
    async with connected(cluster.port(2)) as client:

        async def is_accepted() -> bool:
            return (await client.ask(change("write", "again", content))).startswith(b"OK ")

        await eventually("changes are accepted again", is_accepted, poll=0.2)
