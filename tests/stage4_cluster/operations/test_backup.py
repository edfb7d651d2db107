"""Backups of clusters that are in use, restored although servers fail."""

from __future__ import annotations

import shutil
from functools import partial
from pathlib import Path

import pytest
import trio

from fileserver.client import AsyncClient
from tests.support.clusters import (
    QUICK_ELECTIONS,
    MakeCluster,
    ProcessCluster,
    eventually,
    noise,
)
from tests.support.line_client import connected
from tests.support.operations.commands import fs
from tests.support.operations.upgrades import has_risen

MIB = 1 << 20
LARGE_FILES = 16
SMALL_FILES = 500


@pytest.mark.slow
async def test_a_backup_of_a_busy_cluster_is_restored_while_servers_fail(
    make_cluster: MakeCluster, tmp_path: Path
) -> None:
    old = make_cluster(3)
    await old.start()
    async with connected(old.port(1)) as client, trio.open_nursery() as nursery:
        for number in range(LARGE_FILES):
            await client.write(f"large/{number:02}", noise(number, MIB))
        for number in range(SMALL_FILES):
            await client.write(f"small/{number:03}", b"%d" % number)

        async def count() -> None:
            """Change two files in turn: there is always the same number in both, or one more in the first."""
            async with connected(old.port(2)) as writer:
                number = 0
                while True:
                    for name in ("large/counter", "small/counter"):
                        await writer.write(name, b"%d" % number)
                    number += 1

        nursery.start_soon(count)
        await eventually("both files are there", partial(client.stat, "small/counter"))
        await fs(old, "backup", tmp_path / "backup")
        nursery.cancel_scope.cancel()
    last_version = (await old.same_everywhere())["version"]

    new = make_cluster(3, snapshot_log_bytes=4 * MIB, **QUICK_ELECTIONS)
    leader = await new.start()

    async def has_begun() -> bool:
        status = await new.status(leader)
        return status is not None and status["files"] >= 3

    async with trio.open_nursery() as nursery:
        nursery.start_soon(fs, new, "restore", tmp_path / "backup")
        await eventually("some files are restored", has_begun)
        new.kill(leader)
    await new.mend()
    await new.same_everywhere()
    async with connected(new.port(leader)) as client:
        files = await client.list()
        assert len(files) == LARGE_FILES + SMALL_FILES + 2
        for number in range(LARGE_FILES):
            file = await client.read(f"large/{number:02}")
            assert file is not None
            assert (file.version, file.content) == (number + 1, noise(number, MIB))
        counts = [await client.read(name) for name in ("large/counter", "small/counter")]
        first, second = (int(file.content) for file in counts if file is not None)
        assert first in (second, second + 1), "all files are from the same moment"
        assert await client.write("new", b"") > last_version + 10**9


async def test_a_user_without_token_and_permissions_is_restored(make_cluster: MakeCluster, tmp_path: Path) -> None:
    old, new = make_cluster(1), make_cluster(1)
    await old.start()
    token = tmp_path / "token"
    token.write_bytes(await fs(old, "users", "add", "root", "--admin", ""))
    root = ("--user", "root", "--token-file", str(token))
    await fs(old, *root, "users", "add", "anna", "--certificate")
    await fs(old, *root, "backup", tmp_path / "backup")
    await new.start()
    await fs(new, "restore", tmp_path / "backup")
    await fs(new, *root, "users", "remove", "anna")


async def test_a_survivor_of_the_lost_cluster_does_not_stop_the_restored_one(
    make_cluster: MakeCluster, tmp_path: Path
) -> None:
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    await cluster.start()
    await fs(cluster, "write", "file", "saved")
    await fs(cluster, "backup", tmp_path / "backup")
    await cluster.stop(1, 2, 3)
    old_disk = cluster.place(3).rename(cluster.place(3).with_name("old-disk"))
    for server_id in (1, 2):
        shutil.rmtree(cluster.place(server_id))
    await cluster.start()
    await fs(cluster, "restore", tmp_path / "backup")
    await cluster.same_everywhere()
    await cluster.stop(1, 2, 3)
    shutil.rmtree(cluster.place(3))
    old_disk.rename(cluster.place(3))
    cluster.launch(3, 1)  # Without a majority, server 1 can't apply its log.

    async def is_refused() -> bool:
        return "refused a connection from" in cluster.log(1)

    await eventually("server 3 has dialled server 1", is_refused)
    cluster.launch(2)
    assert await fs(cluster, "--servers", f"127.0.0.1:{cluster.port(1)}", "read", "file") == b"saved"
    cluster.check_alive()


def address(cluster: ProcessCluster) -> str:
    return f"127.0.0.1:{cluster.port(1)}"


async def test_dates_and_attributes_are_kept(make_cluster: MakeCluster, tmp_path: Path) -> None:
    source, target = clusters = [make_cluster(1) for _ in range(2)]
    async with trio.open_nursery() as nursery:
        for cluster in clusters:
            nursery.start_soon(cluster.start)
    await eventually("the cluster version rises", partial(has_risen, source))
    attributes = {"content-type": "text/plain", "note": "\u00e9\r\n"}
    async with AsyncClient([address(source)]) as client:
        await client.write("a/large b", noise(1, MIB), attributes=attributes)
        await client.write("a/small", b"x", attributes={"mtime": "5"})
        await client.write(b"%01" * 1024, b"x")
        files = await client.dir(recursive=True)
    await fs(source, "backup", tmp_path / "new")

    await fs(target, "restore", tmp_path / "new")
    async with AsyncClient([address(target)]) as client:
        assert await client.dir(recursive=True) == files
        await fs(source, "copy", "--to", address(target), "a/")
        large, small = await client.dir("a/")
    assert large.attributes == {**attributes, "mtime": f"{files[1].modified.timestamp():.6f}"}
    assert small.attributes == {"mtime": "5"}
