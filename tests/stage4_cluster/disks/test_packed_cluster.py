"""A cluster with just enough files to pack them."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path

import pytest

from fileserver.store.tables.files.packed.entries import hash_of
from fileserver.store.tables.files.packing_limits import PackingLimits
from tests.support.clusters import MakeCluster, ProcessCluster, eventually, noise
from tests.support.line_client import change, connected, version_in
from tests.support.operations.commands import fs

LOG_BYTES = 64 << 10
WRITTEN_AT_ONCE = 500
SMALL = {f"a/{number:05}": b"%d" % number for number in range(PackingLimits().unpacked_min + WRITTEN_AT_ONCE)}
LARGE = {"large": noise(1, 1 << 20)}
FIRST_HASHES = b"".join(hash_of(name.encode()) for name in [*SMALL][:4])
"""These bytes occur only in the first page."""
WITH_BAD_MEMORY = """
import runpy, sys
from fileserver.store.tables.files.file_map import FileMap

def read_corrupted(files, name, read=FileMap.read_packed):
    if name == b"a/00000":
        page = files.packed.pages[0]
        files.packed.pages[0] = page._replace(data=page.data[:5] + bytes(2) + page.data[7:])
    return read(files, name)

FileMap.read_packed = read_corrupted
del sys.argv[: sys.argv.index("-m") + 1]
runpy.run_module(sys.argv[0], run_name="__main__")
"""


async def fill(cluster: ProcessCluster) -> None:
    """Write the files, and go on writing until all snapshots have pages."""
    requests = [change("write", name, content) for name, content in (LARGE | SMALL).items()]
    async with connected(cluster.port(await cluster.leader())) as client:
        for start in range(0, len(requests), WRITTEN_AT_ONCE):
            some = requests[start : start + WRITTEN_AT_ONCE]
            await client.send(b"".join(some))
            for _ in some:
                version_in(await client.reply())
        earlier = {*cluster.directory.glob("*/*.snap")}
        later = set()

        async def has_replaced_snapshots() -> bool:
            await client.write("filler", noise(2, LOG_BYTES))
            later.update({*cluster.directory.glob("*/*.snap")} - earlier)
            places = [path.parent for path in later]
            return all(places.count(cluster.place(server)) >= 3 for server in cluster.ids)

        await eventually("each server has taken three more snapshots", has_replaced_snapshots, 120)
        await client.delete("filler")


async def check_files(cluster: ProcessCluster, server: int) -> None:
    await cluster.same_everywhere()
    async with connected(cluster.port(server)) as client:
        assert (await client.status())["files"] == len(SMALL) + len(LARGE)
        assert (await client.read("a/00000")).content == b"0"
        for name, content in [*(LARGE | SMALL).items()][::499]:
            assert (await client.read(name)).content == content


@pytest.mark.slow
async def test_packed_files_survive_corruption_a_lost_disk_and_a_lost_cluster(
    make_cluster: MakeCluster, tmp_path: Path
) -> None:
    cluster = make_cluster(3, snapshot_log_bytes=LOG_BYTES)
    await cluster.start()
    await fill(cluster)
    await cluster.same_everywhere()

    victim = await cluster.follower()
    await cluster.stop(victim)
    newest = max(cluster.place(victim).glob("*.snap"))
    intact = newest.read_bytes()
    assert FIRST_HASHES in intact
    newest.write_bytes(intact.replace(FIRST_HASHES, bytes(len(FIRST_HASHES))))
    await cluster.start(victim)
    await check_files(cluster, victim)
    assert newest.name in cluster.log(victim)

    await cluster.stop(victim)
    cluster.prefix = [sys.executable, "-c", WITH_BAD_MEMORY]
    await cluster.start(victim)
    cluster.prefix = []
    cluster.expect_end(victim)
    async with connected(cluster.port(victim)) as client:
        await client.send(b"read a/00000\r\n")
        assert await cluster.exit_status(victim) == 1
    assert "files were corrupted in memory" in cluster.log(victim)
    await cluster.start(victim)
    await check_files(cluster, victim)

    erased = min({*cluster.ids} - {victim, await cluster.leader()})
    await cluster.stop(erased)
    shutil.rmtree(cluster.place(erased))
    await cluster.start(erased)
    await check_files(cluster, erased)
    assert "snapshot installed" in cluster.log(erased)
    assert b"servers 1, 2, 3 hold the same files" in await fs(cluster, "verify")

    await fs(cluster, "backup", tmp_path / "backup")
    restored = make_cluster(1)
    await restored.start()
    await fs(restored, "restore", tmp_path / "backup")
    await check_files(restored, 1)


@pytest.mark.slow
@pytest.mark.timeout(280)
async def test_files_of_earlier_releases_are_packed_too(aged) -> None:
    with aged.client(await aged.leader()) as client:
        before = client.list()
        names = [*SMALL]
        for start in range(0, len(names), WRITTEN_AT_ONCE):
            with client.transaction() as changes:
                for name in names[start : start + WRITTEN_AT_ONCE]:
                    changes.write(name, SMALL[name])
    await aged.shorten_logs()
    follower = await aged.follower()
    await aged.refill(follower)
    assert FIRST_HASHES in max(aged.place(follower).glob("*.snap")).read_bytes()
    assert "hold the same files" in aged.fs(follower, "verify")
    with aged.client(follower) as client:
        for file in before:
            if file.name != b"filler" and not file.expires_in_seconds:
                assert client.read(file.name).version == file.version
