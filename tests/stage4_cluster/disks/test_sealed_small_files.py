"""Files of 1 to 4 KiB leave the memory when any server needs that and most disks allow it, and behave as before."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from fileserver.client import Client
from tests.support.clusters import MakeCluster, Mount, ProcessCluster, eventually, noise
from tests.support.disks.blobs import MIB, ON_DISK, blobs_of, check_files, fs
from tests.support.disks.filling import on_small_disks

DOCUMENTS = {f"docs/{size}": b"x" + noise(size, size - 1) for size in (1024, 2000, 4096)}


def client_of(cluster: ProcessCluster) -> Client:
    return Client(f"127.0.0.1:{cluster.port(1)}")


async def until_blobs(cluster: ProcessCluster, client: Client, count: int) -> None:
    async def has_them() -> bool:
        client.append("growing", b"x")  # Otherwise a sweep waits for ten seconds.
        return all(len(blobs_of(cluster, server_id)) == count for server_id in cluster.ids)

    await eventually(f"all servers have {count} blobs", has_them, poll=0.2)


async def test_cold_files_and_versions_are_sealed_and_still_work(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = make_cluster(1, **ON_DISK)
    await cluster.start()
    with client_of(cluster) as client:
        client.keep("docs/")
        client.write("session", DOCUMENTS["docs/2000"] + b"!", expires_in_seconds=600)
        client.write("counter", b"1".center(4096))
        client.write("tiny", b"x" * 1023)
        client.write("note", b" 41 " + b"x" * 2000)
        first = client.write("docs/2000", b"earlier" * 200)
        for name, content in DOCUMENTS.items():
            last = client.write(name, content)
        await until_blobs(cluster, client, len(DOCUMENTS) + 2)

        cluster.kill(1)
        await cluster.start()
        assert {file.name.decode(): file.content for file in client.read_all("docs/")} == DOCUMENTS
        assert client.read("docs/2000", version=first).content == b"earlier" * 200
        assert client.increment("counter") == 2
        client.truncate("note", 3)
        assert client.increment("note") == 42
        client.delete_all("docs/")
        assert client.undo("docs/", last + 1) == len(DOCUMENTS)
        await check_files(cluster, 1, DOCUMENTS)
        assert fs(cluster, "get", "docs/", f"{tmp_path}/got")[0] == 0
        assert {f"docs/{path.name}": path.read_bytes() for path in (tmp_path / "got").iterdir()} == DOCUMENTS
        assert fs(cluster, "verify")[0] == 0

        client.delete_all("docs/")
        client.purge_all("docs/")
        for name in "counter", "note":  # The safety net has their sealed versions.
            client.purge(name)
        await until_blobs(cluster, client, 0)


@pytest.mark.slow
@pytest.mark.linux("tmpfs")
async def test_only_a_majority_with_few_inodes_stops_the_sealing(mount: Mount, make_cluster: MakeCluster) -> None:
    cluster = on_small_disks(mount, make_cluster(3, **ON_DISK), 200 * MIB)
    await cluster.start()

    async def set_inodes(server_id: int, count: int) -> None:
        async def has_looked() -> bool:
            return (await cluster.status(server_id))["disk"]["inodes"] == count

        await trio.run_process(["mount", "-o", f"remount,nr_inodes={count}", cluster.place(server_id)])
        await eventually("the server knows its disk", has_looked)

    await set_inodes(2, 400)
    await set_inodes(3, 400)
    with client_of(cluster) as client:
        for number in range(600):
            client.write(f"docs/{number}", b"x" + noise(number, 1500))

        async def has_said_so() -> bool:
            client.append("growing", b"x")
            return (await cluster.status(3))["no_room_for_small_files"] and len(blobs_of(cluster, 3)) > 100

        await eventually("the server warns", has_said_so, poll=0.2)
        status, text = fs(cluster, "health")
        assert status == 0
        assert "small files have to leave memory, but the disk of server 3 " in text
        assert len(blobs_of(cluster, 1)) <= 300
        client.write("large", noise(1, 200_000))

        async def has_sealed_all() -> bool:
            client.append("growing", b"x")
            return len(blobs_of(cluster, 1)) == len(blobs_of(cluster, 2)) == 601

        await set_inodes(2, 4000)
        await eventually("two servers have all blobs", has_sealed_all, poll=0.2)
        await set_inodes(3, 4000)
        await until_blobs(cluster, client, 601)
