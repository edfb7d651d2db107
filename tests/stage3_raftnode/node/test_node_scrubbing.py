"""A running node finds damage in its log and its snapshots, and replaces the files from memory."""

from __future__ import annotations

import errno
import fnmatch
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

import pytest
import trio
from trio.testing import MockClock

from lab.simulation.cluster.simulated_disk import Call
from raftnode.disk_tasks import scrubber
from raftnode.storage import read_back
from raftnode.storage.errors import Corrupt
from tests.stage3_raftnode.node.clusters import NodeCluster, Server, numbered, open_cluster
from tests.stage3_raftnode.node.harms import HARMS, damage
from tests.stage3_raftnode.storage.storage_tools import small_segments

LOG_BYTES = 4000
T = TypeVar("T")


@pytest.fixture(autouse=True)
def small_files(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let frames span pieces, and the log many segments."""
    small_segments(monkeypatch, 2000)
    monkeypatch.setattr(read_back, "PIECE_BYTES", 200)


async def with_two_snapshots(cluster: NodeCluster) -> Server:
    leader = await cluster.wait_leader()
    while len(leader.storage.snapshots.paths()) < 2:
        await leader.append(*numbered(5, first=len(leader.items) + 1))
    await leader.append(b"last")
    await cluster.settle()
    return leader


def file_of(server: Server, kind: str) -> Path:
    age, suffix = kind.split()
    paths = sorted(path for path in server.storage.files() if path.suffix == suffix)
    return paths[0 if age == "oldest" else -1]


async def assert_restarts_with_everything(cluster: NodeCluster, server: Server) -> None:
    """Check that the server's disk alone has its state."""
    assert await server.node.scrubber.scrub() == []
    items = [*server.items]
    await server.cut_power()
    await server.start()
    assert not server.node.raft.may_have_forgotten
    await cluster.settle(*items)


@pytest.mark.parametrize("harm", HARMS)
@pytest.mark.parametrize("kind", ["oldest .seg", "newest .seg", "oldest .snap", "newest .snap"])
async def test_a_single_server_repairs_each_file_by_itself(autojump_clock: MockClock, kind: str, harm: str) -> None:
    async with open_cluster(1, snapshot_log_bytes=LOG_BYTES, scrub_period_us=50_000_000) as cluster:
        server = await with_two_snapshots(cluster)
        await trio.sleep(11)  # The first pass is over.
        damage(server, file_of(server, kind), harm)
        await trio.sleep(15 if harm == "deleted" else 65)
        assert server.has_said("file repaired")
        await server.append(b"after")
        await cluster.until(lambda: len(server.storage.snapshots.paths()) == 2)
        await assert_restarts_with_everything(cluster, server)


@pytest.mark.full
@pytest.mark.parametrize("restarts", [False, True])
async def test_a_server_reads_its_files_once_per_period(autojump_clock: MockClock, restarts: bool) -> None:
    async with open_cluster(1, snapshot_log_bytes=LOG_BYTES, scrub_period_us=600_000_000) as cluster:
        server = await with_two_snapshots(cluster)
        await trio.sleep(11)  # The first pass is over.
        damage(server, file_of(server, "oldest .snap"), "flipped")
        for _ in range(5):
            assert not server.has_said("a file is damaged")
            if restarts:
                await server.kill()
                await server.start()
            await trio.sleep(125)
        assert server.has_said("file repaired")


@pytest.mark.full
async def test_a_pass_continues_after_a_restart(autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch) -> None:
    async with open_cluster(1, snapshot_log_bytes=LOG_BYTES) as cluster:
        server = await with_two_snapshots(cluster)
        sizes = [sum(file.check(server.disk)) for file in server.storage.files().values()]
        # Each run has time for the largest file, but not for all.
        monkeypatch.setattr(scrubber, "BYTES_PER_SECOND", max(sizes) // 10)
        assert sum(sizes) > 1.5 * max(sizes)
        read_bytes = []
        for _ in range(len(sizes) + 2):
            await server.kill()
            await server.start()
            await trio.sleep(10 + 12)
            read_bytes.append(server.node.scrubber.read_bytes)
        assert read_bytes[0] < sum(sizes) <= sum(read_bytes)
        assert read_bytes[-1] == 0


async def test_a_small_file_is_repaired_between_passes(autojump_clock: MockClock) -> None:
    async with open_cluster(1) as cluster:
        server = await cluster.wait_leader()
        await trio.sleep(11)
        damage(server, server.directory / "end-of-log", "flipped", offset=50)
        await trio.sleep(61)
        assert server.has_said("file repaired")


@pytest.mark.parametrize("harm", HARMS)
async def test_an_idle_server_repairs_the_record_of_its_end(autojump_clock: MockClock, harm: str) -> None:
    async with open_cluster(1) as cluster:
        server = await cluster.wait_leader()
        await trio.sleep(2)
        damage(server, server.directory / "end-of-log", harm, offset=50)
        found = await server.node.scrubber.scrub()
        assert [(each.path.name, each.is_repaired) for each in found] == [("end-of-log", True)]
        assert await server.node.scrubber.scrub() == []


async def test_a_server_survives_the_loss_of_all_files_during_writes(autojump_clock: MockClock) -> None:
    async with open_cluster(1, snapshot_log_bytes=LOG_BYTES) as cluster:
        server = await with_two_snapshots(cluster)
        await trio.sleep(2)
        for name in server.disk.names(server.directory):
            server.disk.lose(server.directory / name)
        for item in numbered(40, b"meanwhile"):
            await server.append(item)
        assert {"lock", "clock"} <= {each.path.name for each in await server.node.scrubber.scrub()}
        await cluster.until(lambda: not server.node.scrubber.unrepaired)
        await assert_restarts_with_everything(cluster, server)


async def test_every_byte_of_every_file_is_checked(autojump_clock: MockClock) -> None:
    async with open_cluster(1, snapshot_log_bytes=1000) as cluster:
        server = await with_two_snapshots(cluster)
        await server.cancel()
        for path, file in server.storage.files().items():
            size_bytes = getattr(file, "size_bytes", len(server.disk.content(path)))
            for offset in range(size_bytes):
                server.disk.damage(path, offset, 1 << offset % 8)
                with pytest.raises(Corrupt):
                    list(file.check(server.disk))
                server.disk.damage(path, offset, 1 << offset % 8)
            assert max(file.check(server.disk), default=0) < 1000


@pytest.mark.full
async def test_recycling_files_during_a_scrub_raises_no_alarm(autojump_clock: MockClock) -> None:
    async def slowly(function: Callable[..., T], *arguments: object) -> T:
        await trio.sleep(0.002)
        return function(*arguments)

    async def scrub_forever() -> None:
        while True:
            assert await server.node.scrubber.scrub() == []

    async with open_cluster(1, start=False, snapshot_log_bytes=LOG_BYTES) as cluster:
        server = cluster.servers[1]
        server.run_blocking = slowly
        await server.start()
        cluster.nursery.start_soon(scrub_forever)
        for number in range(1, 1000, 10):
            await server.append(*numbered(10, first=number))
            await trio.sleep(0.01)
        assert file_of(server, "oldest .seg").name > "log-0000000000000010.seg"
        assert not server.has_said("a file is damaged")


@pytest.mark.parametrize(("error", "is_damage"), [(errno.EIO, True), (errno.EMFILE, False)])
async def test_only_errors_of_the_disk_count_as_damage(autojump_clock: MockClock, error: int, is_damage: bool) -> None:
    async with open_cluster(1, snapshot_log_bytes=LOG_BYTES) as cluster:
        server = await with_two_snapshots(cluster)
        server.disk.fail(Call.OPEN, error, file_of(server, "oldest .seg").name, times=2)
        assert bool(await server.node.scrubber.scrub()) == is_damage
        await cluster.until(lambda: not server.node.scrubber.unrepaired)


@pytest.mark.full
async def test_uncommitted_entries_are_repaired_once_there_is_a_majority(autojump_clock: MockClock) -> None:
    async with open_cluster(3, snapshot_log_bytes=LOG_BYTES) as cluster:
        leader = await with_two_snapshots(cluster)
        cluster.cut_off(leader)
        leader.submit(b"uncommitted")
        await cluster.until(lambda: leader.node.raft.persisted_index > leader.node.raft.commit_index)
        damage(leader, file_of(leader, "newest .seg"), "flipped")
        await leader.node.scrubber.scrub()
        await trio.sleep(5)
        assert leader.node.scrubber.unrepaired
        cluster.heal()
        await cluster.until(lambda: not leader.node.scrubber.unrepaired)
        await cluster.settle(b"uncommitted")
        await assert_restarts_with_everything(cluster, leader)


@pytest.mark.full
@pytest.mark.parametrize("harm", HARMS)
async def test_a_leader_replaces_a_snapshot_that_it_cannot_send(autojump_clock: MockClock, harm: str) -> None:
    async with open_cluster(3, snapshot_log_bytes=LOG_BYTES) as cluster:
        follower = cluster.others(await cluster.wait_leader())[0]
        await follower.kill()
        leader = await with_two_snapshots(cluster)
        await trio.sleep(1)
        damage(leader, file_of(leader, "newest .snap"), harm)
        await follower.start()
        with trio.fail_after(5):  # Before the scrubber would notice it.
            await cluster.settle()
        assert leader.has_said("a file is damaged")
        assert not follower.has_said("a file is damaged")


@pytest.mark.parametrize("pattern", ["reserve", "reserve-inode-1", "reserve*"])
async def test_an_idle_server_replaces_a_deleted_reserve(autojump_clock: MockClock, pattern: str) -> None:
    async with open_cluster(1) as cluster:
        server = await cluster.wait_leader()
        await trio.sleep(2)
        server.storage.reserve.inodes.wanted = 2
        server.storage.top_up_reserve()
        deleted = fnmatch.filter(server.disk.names(server.directory), pattern)
        assert deleted
        for name in deleted:
            server.disk.lose(server.directory / name)
        await trio.sleep(11)
        assert {*deleted} <= {*server.disk.names(server.directory)}
        assert server.storage.reserve.is_whole
