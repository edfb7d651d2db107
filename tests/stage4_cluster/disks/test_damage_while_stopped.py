"""A stopped server's log, snapshots or record of the log's end are damaged. It never serves older data."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
import trio

from raftnode.storage.filesystem import OsFileSystem
from raftnode.storage.log_end import LOG_END_NAME
from raftnode.storage.log_recovery import find_owner
from raftnode.storage.storage import Storage
from tests.support.clusters import QUICK_ELECTIONS, MakeCluster, ProcessCluster, eventually, noise, run_program
from tests.support.disks.checks import check, expect_balance, expect_no_leader
from tests.support.line_client import connected

SNAPSHOT_LOG_BYTES = 256 << 10
LAST_WRITES = 5


def flip(path: Path) -> None:
    content = bytearray(path.read_bytes())
    content[len(content) // 2] ^= 1
    path.write_bytes(content)


def shorten(path: Path) -> None:
    os.truncate(path, path.stat().st_size // 2)


FILES: dict[str, Callable[[Path], Path]] = {
    "oldest segment": lambda directory: min(directory.glob("*.seg")),
    "newest segment": lambda directory: max(directory.glob("*.seg")),
    "older snapshot": lambda directory: min(directory.glob("*.snap")),
    "newest snapshot": lambda directory: max(directory.glob("*.snap")),
    "record": lambda directory: directory / LOG_END_NAME,
}
UNNEEDED = ("older snapshot", "record")
WAYS: dict[str, Callable[[Path], None]] = {"flip": flip, "shorten": shorten, "delete": Path.unlink}
IN_EVERY_RUN = (("newest segment", "shorten"), ("older snapshot", "flip"))
CASES = [
    pytest.param(file, way, marks=() if (file, way) in IN_EVERY_RUN else pytest.mark.slow)
    for file in FILES
    for way in WAYS
]


async def fill(cluster: ProcessCluster, server_id: int) -> int:
    """Write until a server has two snapshots, several segments and later entries. Return the balance's version."""
    directory = cluster.place(server_id)
    async with connected(cluster.port(server_id)) as client:
        number = 0
        while len([*directory.glob("*.snap")]) < 2 or len(cluster.segments(server_id)) < 2:
            number += 1
            await client.write("filler", noise(number, 20_000))
        for _ in range(LAST_WRITES):
            version = await client.write("balance", b"latest")
    return version


@pytest.mark.parametrize(("file", "way"), CASES)
async def test_a_single_server_loses_nothing_or_needs_recover(make_cluster: MakeCluster, file: str, way: str) -> None:
    cluster = make_cluster(1, snapshot_log_bytes=SNAPSHOT_LOG_BYTES)
    await cluster.start()
    version = await fill(cluster, 1)
    await cluster.stop(1)
    directory = cluster.place(1)
    WAYS[way](FILES[file](directory))
    is_lost, said = check(directory)
    assert not (is_lost and file in UNNEEDED)
    if not is_lost:
        await cluster.start()
        await expect_balance(cluster, 1, version)
        return
    refusal = run_program("fileserver", "--config", cluster.config_file, "--id", 1)
    assert refusal.returncode == 1
    for text in (said, refusal.stderr):
        assert "has lost log entr" in text
        assert f"fileserver recover {directory}" in text
    assert run_program("fileserver", "recover", "--yes", directory).returncode == 0
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        assert await client.write("balance", b"new") > version
    await cluster.stop(1)
    assert "intact" in check(directory)[1]


@pytest.mark.parametrize(("file", "way"), CASES)
async def test_a_damaged_server_does_not_outvote_the_intact_one(make_cluster: MakeCluster, file: str, way: str) -> None:
    """Server 3 has missed the writes, and server 2, which has them, is down when server 1 starts."""
    cluster = make_cluster(3, snapshot_log_bytes=SNAPSHOT_LOG_BYTES, **QUICK_ELECTIONS)
    await cluster.start()
    await cluster.stop(3)
    await cluster.leader()
    version = await fill(cluster, 1)
    await cluster.same_everywhere()
    await cluster.stop(1, 2)
    directory = cluster.place(1)
    WAYS[way](FILES[file](directory))
    is_lost, _ = check(directory)
    assert not (is_lost and file in UNNEEDED)
    if is_lost:
        cluster.launch(1, 3)
        await expect_no_leader(cluster)
        cluster.kill(1)
        cluster.launch(1)
        await expect_no_leader(cluster)
        await cluster.start(2)
    else:
        await cluster.start(1, 3)
    await expect_balance(cluster, 1, version)
    await cluster.same_everywhere()
    if is_lost:
        cluster.kill(2)
        await cluster.leader()
        await cluster.stop(1)
        assert not check(directory)[0]
        assert not [*directory.glob("*.damaged")]


@pytest.mark.slow
async def test_two_damaged_servers_wait_for_the_third_and_heal(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    leader = await cluster.start()
    async with connected(cluster.port(leader)) as client:
        version = await client.write("balance", b"latest")
    await cluster.same_everywhere()
    followers = sorted({*cluster.ids} - {leader})
    await cluster.stop(*followers)
    await cluster.stop(leader)
    for server_id in followers:
        shorten(cluster.segments(server_id)[-1])
    cluster.launch(*followers)
    await expect_no_leader(cluster)
    await cluster.start(leader)
    for server_id in cluster.ids:
        await expect_balance(cluster, server_id, version)


async def test_the_end_is_recorded_without_a_clean_stop(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = make_cluster(1)
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        await client.write("balance", b"the last write")
    copy = tmp_path / "after-a-crash"
    copy.mkdir()

    async def is_loss_noticed() -> bool:
        for path in (cluster.place(1) / LOG_END_NAME, *cluster.segments(1)):
            shutil.copy(path, copy)
        segment = max(copy.glob("*.seg"))
        os.truncate(segment, segment.read_bytes().index(b"the last write"))
        return check(copy)[0]

    await eventually("the record covers the write", is_loss_noticed)


@pytest.mark.slow
async def test_an_empty_server_does_not_help_to_overwrite_a_damaged_one(make_cluster: MakeCluster) -> None:
    """Server 3 has missed the writes, server 2 has lost its disk, and server 1 has lost only the last write."""
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    await cluster.start()
    await cluster.same_everywhere()
    await cluster.stop(3)
    await cluster.leader()
    async with connected(cluster.port(1)) as client:
        await client.write("balance", b"latest")
        await client.write("other", b"the last write")
    await cluster.same_everywhere()
    await cluster.stop(1, 2)
    segment = cluster.segments(1)[-1]
    os.truncate(segment, segment.read_bytes().index(b"the last write"))
    shutil.rmtree(cluster.place(2))
    cluster.launch(1, 2, 3)
    await expect_no_leader(cluster)
    await cluster.stop(1, 2, 3)
    assert "What is left: files: 1," in check(cluster.place(1))[1]


@pytest.mark.slow
async def test_a_single_server_still_refuses_after_an_interrupted_recover(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1)
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        version = await client.write("balance", b"latest")
    await cluster.stop(1)
    directory = cluster.place(1)
    shorten(cluster.segments(1)[-1])
    owner = find_owner(OsFileSystem(), directory, os.listdir(directory))
    assert owner is not None
    storage, _ = Storage.open(directory, owner, OsFileSystem(), accepts_loss=lambda _repair: True)
    storage.close()  # Opening the storage is the first step of recover.
    assert "refuses to start" in check(directory)[1]
    refusal = run_program("fileserver", "--config", cluster.config_file, "--id", 1)
    assert refusal.returncode == 1
    assert f"fileserver recover {directory}" in refusal.stderr
    assert "from the others" not in refusal.stderr
    assert run_program("fileserver", "recover", "--yes", directory).stdout.endswith("start it as before\n")
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        assert await client.write("balance", b"new") > version


def delete_logs(directory: Path) -> None:
    """Do what ``rm *log*`` does, which takes the record of the log's end too."""
    for path in directory.glob("*log*"):
        path.unlink()


@pytest.mark.slow
async def test_a_single_server_recovers_from_its_snapshot_alone(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1, snapshot_log_bytes=SNAPSHOT_LOG_BYTES)
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        await client.write("early", b"in the snapshot")
    version = await fill(cluster, 1)
    await cluster.stop(1)
    directory = cluster.place(1)
    delete_logs(directory)
    refusal = run_program("fileserver", "--config", cluster.config_file, "--id", 1)
    for text in (check(directory)[1], refusal.stderr):
        assert f"fileserver recover {directory}" in text
        assert "last second" not in text
    assert run_program("fileserver", "recover", "--yes", directory).returncode == 0
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        assert (await client.read("early")).content == b"in the snapshot"
        assert await client.write("balance", b"new") > version


@pytest.mark.slow
@pytest.mark.parametrize("also_missing", ["clock", "last-state"])
async def test_a_single_server_does_not_start_empty_after_losing_its_whole_log(
    make_cluster: MakeCluster, also_missing: str
) -> None:
    """A run of less than a second leaves no clock file, and a crash leaves no last state."""
    cluster = make_cluster(1)
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        await client.write("balance", b"latest")
    directory = cluster.place(1)
    await eventually("the clock is saved", trio.Path(directory / "clock").exists)
    await cluster.stop(1)
    (directory / also_missing).unlink()
    assert not [*directory.glob("*.snap")]
    delete_logs(directory)
    assert check(directory)[0]
    for _ in range(2):
        refusal = run_program("fileserver", "--config", cluster.config_file, "--id", 1)
        assert refusal.returncode == 1
        assert "the whole log is missing" in refusal.stderr
