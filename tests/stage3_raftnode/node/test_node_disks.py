"""Nodes on disks that are slow, full or broken."""

from __future__ import annotations

import errno
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

import pytest
import trio
from trio.testing import MockClock

from lab.simulation.cluster.simulated_disk import Call, SimulatedDisk
from raftnode.buffers import Chunk
from raftnode.node.trio_runtime import monotonic_us
from raftnode.runtime import Stopwatch
from raftnode.storage.errors import DiskFailed
from tests.stage3_raftnode.node.clusters import NodeCluster, Server, T, numbered, open_cluster
from tests.stage3_raftnode.storage.storage_tools import small_segments
from tests.support.effort import first


class SlowDisk(SimulatedDisk):
    """A disk with slow flushes. They stop the whole server unless they are made in a worker thread."""

    def __init__(self, clock: MockClock, seed: int) -> None:
        super().__init__(seed)
        self.clock = clock
        self.flush_seconds = 0.0
        self.way_to_a_thread_seconds = 0.0
        self.in_thread = False
        self.in_place_count = 0
        self.thread_is_ahead_us = 0

    def write(self, handle: int, buffers: Sequence[Chunk], offset: int, *, flush: bool) -> int:
        if flush and self.in_thread:
            self.thread_is_ahead_us += round(self.flush_seconds * 1e6)
        elif flush:
            self.in_place_count += 1
            self.clock.jump(self.flush_seconds)
        return super().write(handle, buffers, offset, flush=flush)

    def now_us(self) -> int:
        """Return the time, including what the current call has taken."""
        return monotonic_us() + self.thread_is_ahead_us

    async def run_blocking(self, function: Callable[..., T], *arguments: object) -> T:
        await trio.sleep(self.way_to_a_thread_seconds + self.flush_seconds)
        with self._thread():
            return function(*arguments)

    async def run_timed(self, stopwatch: Stopwatch, function: Callable[[], T]) -> T:
        await trio.sleep(self.way_to_a_thread_seconds)
        stopwatch.start()
        try:
            await trio.sleep(self.flush_seconds)
            with self._thread():
                return function()
        finally:
            stopwatch.stop()

    @contextmanager
    def _thread(self) -> Iterator[None]:
        self.in_thread = True
        yield
        self.in_thread = False
        self.thread_is_ahead_us = 0


async def at_rest_on_slow_disks(cluster: NodeCluster, clock: MockClock) -> tuple[dict[int, SlowDisk], Server]:
    """Start the servers with fast disks that can be made slow later, and return the disks."""
    disks = await start_on_slow_disks(cluster, clock)
    leader = await cluster.wait_leader()
    await leader.append(b"sessions are open")
    await cluster.settle()
    return disks, leader


async def start_on_slow_disks(cluster: NodeCluster, clock: MockClock) -> dict[int, SlowDisk]:
    disks = {server_id: SlowDisk(clock, server_id) for server_id in cluster.servers}
    for server_id, server in cluster.servers.items():
        server.disk = server.filesystem = disks[server_id]
        server.run_blocking = disks[server_id].run_blocking
        server.now_us = disks[server_id].now_us
    await cluster.start()
    for server_id, server in cluster.servers.items():
        server.runtime.run_timed = disks[server_id].run_timed
    await cluster.wait_leader()
    return disks


@pytest.mark.full
@pytest.mark.parametrize("at_leader", [True, False])
async def test_a_hanging_disk_delays_neither_heartbeats_nor_other_servers(
    autojump_clock: MockClock, *, at_leader: bool
) -> None:
    """Slow saves are made in a thread, and a majority of other servers is enough to commit (thesis 10.2.1)."""
    async with open_cluster(start=False) as cluster:
        disks = await start_on_slow_disks(cluster, autojump_clock)
        leader = await cluster.wait_leader()
        slow = leader if at_leader else cluster.others(leader)[0]
        disk = disks[slow.server_id]
        disk.flush_seconds = 0.1
        in_place_before = disk.in_place_count
        await leader.append(b"the first is slow")
        await trio.sleep(1)
        disk.flush_seconds = 3.0
        in_place = disk.in_place_count
        assert in_place <= in_place_before + 2
        for server in cluster.running:
            begun = trio.current_time()
            await server.append(*numbered(10, b"at-%d" % server.server_id))
            if not at_leader or server is not slow:
                assert trio.current_time() - begun < 0.2
        await trio.sleep(10)
        assert disk.in_place_count == in_place
        assert leader.is_leader is not at_leader, "a leader hands over if its disk hangs"
        await cluster.settle()
        disk.flush_seconds = 0.0
        for number in range(100):
            await slow.append(b"quick-%d" % number)
        assert slow.node.disk_speed.average_us < 500
        await cluster.settle()


async def test_a_read_does_not_wait_for_a_batch_that_the_disks_of_others_delay(autojump_clock: MockClock) -> None:
    async with open_cluster(3, start=False) as cluster:
        disks, leader = await at_rest_on_slow_disks(cluster, autojump_clock)
        followers = [disks[server.server_id] for server in cluster.others(leader)]
        for disk in followers:
            disk.flush_seconds = 0.1
        await leader.append(b"from now on they save in threads")
        await cluster.settle()
        for disk in followers:
            disk.flush_seconds = 1.0
        pending = leader.submit(b"slow", when_asked=True)
        assert b"slow" not in await leader.read()
        assert pending.ended is None
        await cluster.settle(b"slow")


async def test_slow_threads_are_not_mistaken_for_a_slow_disk(autojump_clock: MockClock) -> None:
    """Otherwise a disk that was slow once would be considered slow for as long as the server is busy."""
    async with open_cluster(3, start=False) as cluster:
        disks = await start_on_slow_disks(cluster, autojump_clock)
        leader = await cluster.wait_leader()
        disk = disks[leader.server_id]
        disk.flush_seconds = 0.1
        await leader.append(*numbered(3, b"slow"))
        assert leader.node.disk_speed.average_us > 10_000
        disk.flush_seconds, disk.way_to_a_thread_seconds = 0.0, 0.02
        in_place = disk.in_place_count
        for number in range(50):
            await leader.append(b"quick-%d" % number)
            await trio.sleep(2 * disk.way_to_a_thread_seconds)
        assert leader.node.disk_speed.average_us < 500
        assert disk.in_place_count > in_place, "the disk is fast again, so saves need no thread"
        await cluster.settle()


async def test_all_disks_are_slow(autojump_clock: MockClock) -> None:
    """Batches that arrive during a flush share the next one, and there is no election."""
    async with open_cluster(3, start=False) as cluster:
        disks = await start_on_slow_disks(cluster, autojump_clock)
        leader = await cluster.wait_leader()
        for disk in disks.values():
            disk.flush_seconds = 0.05
        for number in range(20):
            await leader.append(b"one-%d" % number)
        term = leader.node.raft.current_term
        begun = trio.current_time()
        writes = leader.disk.counts[Call.WRITE]
        pending = []
        for number in range(500):
            pending.append(leader.submit(b"many-%d" % number))
            await trio.sleep(0.001)
        await cluster.all_answered()
        assert trio.current_time() - begun < 1
        assert leader.disk.counts[Call.WRITE] - writes < 30
        assert leader.node.raft.current_term == term
        await cluster.settle()


async def test_a_leader_is_elected_when_votes_take_longer_than_the_election_timeout(autojump_clock: MockClock) -> None:
    """Each vote waits for two flushes, one after the other."""
    async with open_cluster(3, start=False) as cluster:
        disks = await start_on_slow_disks(cluster, autojump_clock)
        leader = await cluster.wait_leader()
        for disk in disks.values():
            disk.flush_seconds = cluster.raft.election_timeout_us_max / 1e6
        await leader.kill()
        assert await cluster.wait_leader() is not leader
        await cluster.settle()


def segments_only(disk: SimulatedDisk) -> int:
    """Leave only the space that the files have now, so that the current segment can be filled, but no new one."""
    disk.space_bytes = disk.used_bytes()
    return disk.space_bytes


async def fill_up(cluster: NodeCluster, servers: Sequence[Server]) -> None:
    """Remove the free space of these disks, and append until their servers notice."""
    for server in servers:
        segments_only(server.disk)
    number = 0
    while not all(
        server.has_said("the disk is full: no new changes are taken until there is room") for server in servers
    ):
        await cluster.others(*servers)[0].append(b"filling-%d" % number + bytes(100))
        number += 1
        assert number < 1000


@pytest.fixture
def tiny_segments(monkeypatch: pytest.MonkeyPatch) -> None:
    small_segments(monkeypatch, 8192)


@pytest.mark.usefixtures("tiny_segments")
async def test_a_follower_with_a_full_disk_does_not_stop_the_cluster(autojump_clock: MockClock) -> None:
    async with open_cluster() as cluster:
        leader = await cluster.wait_leader()
        full = cluster.others(leader)[0]
        await fill_up(cluster, [full])
        await leader.append(*(b"%d " % number + bytes(500) for number in range(40)))
        assert leader.is_leader
        assert not any(server.node.refuses_changes for server in cluster.running)
        assert await full.read()
        full.disk.space_bytes = None
        await cluster.until(lambda: full.has_said("the disk has room again"))
        await cluster.settle()
        await full.append(b"after")


@pytest.mark.usefixtures("tiny_segments")
async def test_a_leader_with_a_full_disk_hands_over(autojump_clock: MockClock) -> None:
    async with open_cluster() as cluster:
        full = await cluster.wait_leader()
        await fill_up(cluster, [full])
        await cluster.until(lambda: not full.is_leader)
        leader = await cluster.wait_leader()
        await leader.append(*(b"%d " % number + bytes(500) for number in range(40)))
        assert not any(server.node.refuses_changes for server in cluster.running)
        full.disk.space_bytes = None
        await cluster.settle()


@pytest.mark.usefixtures("tiny_segments")
async def test_a_full_leader_refuses_nothing_and_hands_over_to_no_dead_server(autojump_clock: MockClock) -> None:
    async with open_cluster() as cluster:
        full = await cluster.wait_leader()
        await cluster.settle()
        await cluster.others(full)[-1].cut_power()  # Its log is as long as any, and the highest id wins a tie.
        await trio.sleep(2)
        full.node.disk_space.set_attachments_lack_room(True)
        began = trio.current_time()
        while full.is_leader:
            assert not any(server.node.refuses_changes for server in cluster.running)
            assert trio.current_time() < began + 1
            await trio.sleep(0.001)
        await full.append(b"after")


@pytest.mark.usefixtures("tiny_segments")
async def test_a_dead_server_does_not_count_as_one_with_room(autojump_clock: MockClock) -> None:
    """Changes would use up the reserve of the full server, without which the others can't even commit deletes."""
    async with open_cluster() as cluster:
        full, *dead, _ = cluster.others(await cluster.wait_leader())
        await fill_up(cluster, [full])
        for server in dead:
            await server.cut_power()
        await cluster.until(lambda: all(server.node.refuses_changes for server in cluster.running))
        assert not any(server.node.disk_space.refuses_deletes for server in cluster.running)
        await dead[0].start()
        await cluster.until(lambda: not any(server.node.refuses_changes for server in cluster.running))


@pytest.mark.full
@pytest.mark.usefixtures("tiny_segments")
async def test_changes_are_refused_while_the_disks_of_a_majority_are_full(autojump_clock: MockClock) -> None:
    """Every server refuses them at once, answers reads, and accepts changes again when there is space."""
    async with open_cluster() as cluster:
        full = cluster.others(await cluster.wait_leader())[:3]
        await fill_up(cluster, full)
        await cluster.until(lambda: all(server.node.refuses_changes for server in cluster.running))
        items = [await server.read() for server in cluster.running]
        assert len(set(items)) == 1
        late = [server.submit(b"at-%d " % server.server_id + bytes(5000)) for server in cluster.running]
        await trio.sleep(5)
        for server in cluster.running:
            assert await server.read()
        for server in full:
            server.disk.space_bytes = None
        await cluster.until(lambda: not any(server.node.refuses_changes for server in cluster.running))
        await cluster.until(lambda: all(pending.ended is not None for pending in late))
        await cluster.settle()


@pytest.mark.full
@pytest.mark.usefixtures("tiny_segments")
async def test_the_refusal_outlasts_an_election(autojump_clock: MockClock) -> None:
    """Changes that waited for the new leader would use up the room that is left for deletes."""
    async with open_cluster() as cluster:
        old = await cluster.wait_leader()
        full = cluster.others(old)[:3]
        await fill_up(cluster, full)
        await cluster.until(lambda: all(server.node.refuses_changes for server in cluster.running))
        await old.cut_power()
        for _ in range(3000):
            await trio.sleep(0.001)
            for disk_space in (server.node.disk_space for server in cluster.running):
                assert disk_space.refuses_changes
                assert not disk_space.refuses_deletes
                assert not disk_space.pauses_changes
        assert any(server.is_leader for server in cluster.running)
        for server in full:
            server.disk.space_bytes = None
        await cluster.until(lambda: not any(server.node.refuses_changes for server in cluster.running))


@pytest.mark.usefixtures("tiny_segments")
async def test_all_servers_are_killed_while_their_disks_are_full(autojump_clock: MockClock) -> None:
    async with open_cluster() as cluster:
        for server in cluster.running:
            segments_only(server.disk)
        number = 0
        while not all(server.node.refuses_changes for server in cluster.running):
            await cluster.running[0].append(b"filling-%d" % number + bytes(100))
            number += 1
        for server in cluster.running:
            server.submit(b"too much" + bytes(20_000))
        await trio.sleep(1)
        for server in cluster.running:
            await server.cut_power()
            server.disk.space_bytes = None
        await cluster.start()
        await cluster.running[0].append(b"after")
        await cluster.settle()


@pytest.mark.full
@pytest.mark.parametrize("call", [Call.FLUSH, Call.WRITE])
@pytest.mark.parametrize("at_leader", [True, False])
async def test_a_disk_that_fails_ends_the_server(autojump_clock: MockClock, call: Call, *, at_leader: bool) -> None:
    """After a failed flush, the content of the disk is unknown. The other servers continue."""
    async with open_cluster() as cluster:
        leader = await cluster.wait_leader()
        victim = leader if at_leader else cluster.others(leader)[0]
        victim.disk.fail(call, errno.EIO, "log-")
        pending = victim.submit(b"last")
        await cluster.until(lambda: not victim.running)
        assert isinstance(victim.ended_by, BaseExceptionGroup)
        assert victim.ended_by.split(DiskFailed)[1] is None, "there is no other error"
        assert pending.ended is None
        await cluster.wait_leader()
        await cluster.running[0].append(b"after")
        await cluster.settle()
        victim.disk.process_killed()
        await victim.start(after_failure=True)
        await cluster.settle()
        await victim.append(b"and again")


@pytest.mark.full
@pytest.mark.parametrize("call", first(1, [Call.FLUSH, Call.WRITE, Call.RENAME, Call.FLUSH_DIRECTORY]))
async def test_a_disk_that_fails_under_a_snapshot_ends_the_server(autojump_clock: MockClock, call: Call) -> None:
    async with open_cluster(snapshot_log_bytes=4000) as cluster:
        victim = cluster.running[0]
        victim.disk.fail(call, errno.EIO, "" if call is Call.FLUSH_DIRECTORY else "snapshot-")
        number = 0
        while victim.running:
            await cluster.running[-1].append(b"item-%d" % number)
            number += 1
            assert number < 1000
        assert isinstance(victim.ended_by, BaseExceptionGroup)
        assert victim.ended_by.split(DiskFailed)[1] is None
        await cluster.settle()
        victim.disk.process_killed()
        await victim.start(after_failure=True)
        await cluster.settle()


async def test_a_disk_that_fails_to_prepare_room_ends_the_server(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    small_segments(monkeypatch)
    async with open_cluster(3) as cluster:
        victim = cluster.running[0]
        victim.disk.fail(Call.OPEN, errno.EIO, "log-")
        number = 0
        while victim.running:
            await cluster.running[-1].append(b"item-%d" % number)
            number += 1
        assert isinstance(victim.ended_by, BaseExceptionGroup)
        assert victim.ended_by.split(DiskFailed)[1] is None


async def test_a_server_ends_if_it_cannot_save_the_clock(autojump_clock: MockClock) -> None:
    async with open_cluster(3) as cluster:
        victim = cluster.running[0]
        victim.disk.fail(Call.WRITE, errno.EIO, "clock")
        await cluster.until(lambda: not victim.running)
        assert isinstance(victim.ended_by, BaseExceptionGroup)


async def test_large_batches_are_saved_in_a_thread(autojump_clock: MockClock) -> None:
    """Flushing them would delay heartbeats."""
    async with open_cluster(3, start=False) as cluster:
        disks, leader = await at_rest_on_slow_disks(cluster, autojump_clock)
        for disk in disks.values():
            disk.flush_seconds = 0.01
            disk.in_place_count = 0
        await leader.append(b"big" + bytes(1 << 20))
        assert not any(disk.in_place_count for disk in disks.values())
        await cluster.settle()
