"""``bin/fs verify`` compares the servers while clients use them."""

from __future__ import annotations

import shutil
from pathlib import Path
from unittest.mock import patch

from fileserver.server.directory.replay import replay
from raftnode.storage.filesystem import OsFileSystem
from raftnode.storage.log_format import StorageIdentity
from raftnode.storage.storage import Storage
from tests.support.checkpoints import make_checkpoint
from tests.support.clusters import MakeCluster, ProcessCluster
from tests.support.dates import date_of_upgrade
from tests.support.disks.checks import verify
from tests.support.line_client import connected
from tests.support.programs import invoke
from tests.support.steady_work import steady_work


def alter_file(directory: Path, server: int, name: bytes, **fields) -> None:
    """Change a file in the snapshot of a stopped server, with correct checksums, as a bug or bad memory would."""
    storage, recovered = Storage.open(directory, StorageIdentity("under-test", server), OsFileSystem())
    store, replica = replay(storage.snapshots, recovered.snapshot, recovered.stretches)
    store.table.put(name, store.lookup(name)._replace(**fields))
    term = recovered.stretches[-1].term
    writer = storage.snapshots.create(replica.applied_index, term)
    for chunk in replica.snapshot():
        writer.append(chunk)
    writer.commit()
    storage.reset_to(replica.applied_index, term)
    storage.close()


async def test_a_server_with_another_content_is_found_and_stops(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3)
    await cluster.start()
    other = await cluster.follower()
    async with connected(cluster.port(other)) as client:
        await client.write("file", b"right")
        await client.write("large", bytes(300_000))
    with steady_work(cluster, servers=3):
        status, said = verify(cluster, other)
    assert (status, said) == (0, "servers 1, 2, 3 hold the same files (5)\n")

    await cluster.same_everywhere()
    await cluster.stop(other)
    alter_file(cluster.place(other), other, b"file", content=b"wrong")
    await cluster.start(other)
    async with connected(cluster.port(other)) as client:
        file = await client.read("file")
        assert file is not None
        assert file.content == b"wrong"
    await cluster.same_everywhere()  # The hash in the status doesn't cover contents.
    cluster.expect_end(other)
    status, said = verify(cluster, other)
    assert status == 1
    assert f"server {other} differs and has stopped: move its folder {cluster.place(other).name} away" in said
    assert await cluster.exit_status(other) == 1
    cluster.launch(other)
    assert await cluster.exit_status(other) == 1
    assert "the files of this server differ from those of most others: move" in cluster.log(other)

    status, said = verify(cluster, next(iter(cluster.running)))
    assert status == 4
    assert f"not compared, because of no answer in time: server {other}" in said
    shutil.rmtree(cluster.place(other))
    await cluster.start(other)
    await cluster.same_everywhere()
    assert verify(cluster, other)[0] == 0


async def test_a_server_with_another_date_is_found(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3)
    await cluster.start()
    other = await cluster.follower()
    async with connected(cluster.port(other)) as client:
        await client.write("file", b"right")
    await date_of_upgrade(cluster, ["file"])
    await cluster.stop(other)
    alter_file(cluster.place(other), other, b"file", modified_us=1)
    await cluster.start(other)
    await cluster.same_everywhere()
    cluster.expect_end(other)
    assert f"server {other} differs and has stopped" in verify(cluster, other)[1]


async def test_no_server_believes_a_digest_that_the_others_have_not_reported(five: ProcessCluster) -> None:
    async with connected(five.port(1)) as client:
        await make_checkpoint(client, "forged")
        assert (await client.ask(b"compare forged 0\r\n")).startswith(b"ERR_CMD_ERR no majority")
        assert await client.write("still", b"serving")


async def test_verify_says_so_if_no_server_has_finished(five: ProcessCluster) -> None:
    with patch("fileserver.cli.fs_commands.admin.verify._checkpoints", return_value={}):
        done = invoke("fs", "--servers", f"127.0.0.1:{five.port(1)}", "verify")
    assert (done.returncode, done.stderr.partition(b";")[0]) == (4, b"no server could be compared")
