"""Snapshots keep the log short. Servers start from them, and followers that are far behind receive them."""

from __future__ import annotations

import errno
from collections.abc import Callable, Iterator
from itertools import pairwise

import pytest
import trio
from trio.testing import MockClock

from lab.simulation.cluster.simulated_disk import Call
from raftnode.disk_tasks import snapshot_keeper
from raftnode.disk_tasks.reserve_sizer import StateTotals
from raftnode.disk_tasks.snapshot_keeper import LOG_GROWTH_MAX, NO_ROOM_PAUSE_US
from raftnode.sessions.replica import Replica
from statemachine.interface.options import Options
from tests.stage3_raftnode.node.clusters import NodeCluster, Server, T, numbered, open_cluster
from tests.stage3_raftnode.node.machines import ListMachine
from tests.stage3_raftnode.storage.storage_tools import small_segments
from tests.support.effort import first
from tests.support.raft.snapshots import LOG_BYTES, append_in_tens, behind, snapshots

SMALL_CHUNKS = Options(snapshot_chunk_bytes=500)


def spares(server: Server) -> list[str]:
    """Return the old segments that are kept for reuse."""
    names = server.disk.list_directory(server.directory)
    return [name for name in names if name.startswith("log-0") and name.endswith(".tmp")]


def temporary(server: Server) -> list[str]:
    return [
        name
        for name in server.disk.list_directory(server.directory)
        if name.startswith("snapshot-") and name.endswith(".tmp")
    ]


def snapshot_for(leader: Server, follower: Server) -> object:
    """Return the snapshot that a follower is being sent."""
    return leader.node.raft.progress[follower.server_id].snapshot


async def append_one_by_one(server: Server, count: int, name: bytes) -> None:
    for payload in numbered(count, name):
        await server.append(payload)


async def one_is_missed(cluster: NodeCluster, leader: Server) -> None:
    """Wait until a follower hasn't answered for so long that the leader keeps nothing for it."""
    await cluster.until(lambda: len(leader.node.raft.answering) == cluster.size - 2)


async def transfer_has_begun(cluster: NodeCluster, leader: Server, follower: Server) -> None:
    """Wait until a follower has acknowledged a chunk. Before that, the leader may switch to a newer snapshot."""
    await cluster.until(lambda: leader.node.raft.progress[follower.server_id].snapshot_offset > 0)


@pytest.mark.full
async def test_logs_are_compacted_in_memory_and_on_disk(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    small_segments(monkeypatch)
    async with open_cluster(3, snapshot_log_bytes=LOG_BYTES) as cluster:
        server = cluster.running[0]
        await append_one_by_one(server, 1000, b"item")
        await cluster.settle()
        await cluster.until(lambda: not any(each.machine.snapshots_open for each in cluster.running))
        for each in cluster.running:
            log = each.node.raft.log
            assert log.last_index - log.first_index < 700
            assert each.storage.log_bytes < 8 * LOG_GROWTH_MAX * LOG_BYTES
            assert len(snapshots(each)) == 2
            assert not temporary(each)


async def test_a_server_starts_from_its_snapshot(autojump_clock: MockClock) -> None:
    async with open_cluster(3, snapshot_log_bytes=LOG_BYTES) as cluster:
        await append_in_tens(cluster.running[0], 300, b"item")
        await cluster.settle()
        for server in cluster.running:
            await server.cut_power()
        await cluster.start()
        for server in cluster.running:
            assert server.node.replica.applied_index > 100, "it started from the snapshot"
        await cluster.running[1].append(b"after")
        await cluster.settle()
        assert cluster.running[0].items == [*numbered(300), b"after"]


@pytest.mark.full
async def test_the_snapshot_of_a_long_log_covers_most_of_it(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A server that starts with a long log must apply some of it before it makes a snapshot."""
    monkeypatch.setattr("raftnode.node.node.APPLY_SLICE_US", 0)  # A turn applies only a few entries.
    async with open_cluster(3) as cluster:
        for _ in range(15):
            await cluster.running[0].append(*numbered(100, b"item-%d" % cluster.next_event()))
        await cluster.settle()
        for server in cluster.running:
            await server.kill()
        bytes_of_log = cluster.servers[1].node.raft.log.memory_bytes
        cluster.snapshot_log_bytes = (
            bytes_of_log * 7 // 10
        )  # Each server varies this by up to a fifth, so one snapshot is due.
        await cluster.start()
        await cluster.settle()
        await cluster.until(lambda: all(server.has_said("snapshot made") for server in cluster.running))
        for server in cluster.running:
            snapshot = server.node.raft.snapshot
            assert snapshot is not None
            last_index = server.node.raft.log.last_index
            assert 0.5 * last_index < snapshot.last_included_index < 0.9 * last_index


@pytest.mark.full
async def test_a_cluster_restarts_from_one_snapshot_after_another(autojump_clock: MockClock) -> None:
    async with open_cluster(3, snapshot_log_bytes=LOG_BYTES) as cluster:
        for round_number in range(4):
            await append_in_tens(cluster.running[round_number % 3], 150, b"round-%d" % round_number)
            for server in cluster.running:
                await server.kill()
            await cluster.start()
            await cluster.wait_leader()
        await cluster.settle()
        assert len(cluster.running[0].items) == 600


@pytest.mark.parametrize("raft", first(1, [Options(), SMALL_CHUNKS]))
async def test_a_follower_far_behind_gets_a_snapshot(autojump_clock: MockClock, raft: Options) -> None:
    async with open_cluster(snapshot_log_bytes=LOG_BYTES, raft=raft) as cluster:
        follower = await behind(cluster)
        cluster.network.heal_all()
        await cluster.settle()
        assert follower.has_said("snapshot installed")
        assert len(follower.items) == 301
        await follower.append(b"after")
        await follower.kill()
        await follower.start()
        assert follower.node.replica.applied_index > 200, "the received snapshot is on its disk"
        await cluster.settle(b"after")


async def test_an_empty_server_gets_a_snapshot(autojump_clock: MockClock) -> None:
    async with open_cluster(3, start=False, snapshot_log_bytes=LOG_BYTES, raft=SMALL_CHUNKS) as cluster:
        await cluster.start([1, 2])
        await one_is_missed(cluster, await cluster.wait_leader())
        await append_in_tens(cluster.servers[1], 300, b"item")
        await cluster.start([3])
        await cluster.settle()
        assert cluster.servers[3].has_said("snapshot installed")
        assert cluster.servers[3].items == numbered(300)


async def test_a_snapshot_contains_the_results_of_batches(
    autojump_clock: MockClock,
) -> None:
    """A server submits batches, loses its connection, and receives a snapshot that already includes them."""
    async with open_cluster(snapshot_log_bytes=LOG_BYTES, raft=SMALL_CHUNKS) as cluster:
        leader = await cluster.wait_leader()
        follower = cluster.others(leader)[0]
        await follower.append(b"before")
        for other in cluster.others(follower):
            cluster.network.cut_one_way(other.host, follower.host)
        pending = [follower.submit(payload) for payload in numbered(5, b"unheard")]
        await cluster.until(lambda: leader.items[-1:] == [b"unheard-5"])
        await append_in_tens(leader, 300, b"meanwhile")
        cluster.break_links(follower)
        assert not any(each.ended for each in pending)
        cluster.network.heal_all()
        await cluster.until(lambda: all(each.ended is not None for each in pending))
        assert follower.has_said("snapshot installed")
        assert [each.results for each in pending] == [2, 3, 4, 5, 6]
        await cluster.settle()


@pytest.mark.full
@pytest.mark.parametrize("raft", [SMALL_CHUNKS, Options()], ids=["many chunks", "one chunk"])
async def test_a_leader_whose_snapshot_is_damaged_makes_another(autojump_clock: MockClock, raft: Options) -> None:
    """Otherwise it would send the damaged one again and again."""
    async with open_cluster(3, snapshot_log_bytes=LOG_BYTES, raft=raft) as cluster:
        follower = await behind(cluster)
        leader = await cluster.wait_leader(cluster.others(follower))
        latest = leader.storage.snapshots.latest
        assert latest is not None
        leader.disk.damage(latest.path, latest.size_bytes // 2)
        cluster.network.heal_all()
        await cluster.settle()
        assert follower.has_said("a received snapshot could not be used")
        assert leader.has_said("a file is damaged")
        assert follower.has_said("snapshot installed")


@pytest.mark.full
async def test_changes_are_committed_while_a_snapshot_is_installed(autojump_clock: MockClock) -> None:
    async def slowly(function: Callable[..., T], *arguments: object) -> T:
        await trio.sleep(0.01)
        return function(*arguments)

    async with open_cluster(snapshot_log_bytes=LOG_BYTES, raft=SMALL_CHUNKS) as cluster:
        follower = await behind(cluster)
        await follower.kill()
        follower.run_blocking = slowly
        await follower.start()
        cluster.network.heal_all()
        leader = await cluster.wait_leader(cluster.others(follower))
        rounds = 0
        while not follower.has_said("snapshot installed"):
            await leader.append(b"during-%d" % rounds)
            rounds += 1
            await trio.sleep(0.005)
        assert rounds > 10
        await cluster.settle()
        assert await follower.read() == tuple(leader.items)


@pytest.mark.full
async def test_a_snapshot_is_made_before_the_log_is_reset_to_the_received_one(
    autojump_clock: MockClock,
) -> None:
    """With a slow disk, a server may have applied more entries than it has saved, and make a snapshot of them."""

    async def slow_to_reset(function: Callable[..., T], *arguments: object) -> T:
        if any(getattr(each, "func", None) == follower.storage.reset_to for each in arguments):
            await cluster.until(lambda: follower.has_said("snapshot made"))
        return function(*arguments)

    async with open_cluster(snapshot_log_bytes=LOG_BYTES) as cluster:
        follower = await behind(cluster)
        await follower.kill()
        follower.run_blocking = slow_to_reset
        follower.said.clear()
        await follower.start()
        cluster.network.heal_all()
        leader = await cluster.wait_leader(cluster.others(follower))
        await cluster.until(lambda: follower.has_said("snapshot installed"))
        await leader.append(*numbered(1000, b"after"))
        await cluster.until(lambda: follower.has_said("snapshot made"))
        await cluster.settle()
        await follower.cut_power()
        await follower.start()
        await cluster.settle()


@pytest.mark.full
async def test_a_transfer_survives_loss_and_broken_connections(autojump_clock: MockClock) -> None:
    async with open_cluster(snapshot_log_bytes=LOG_BYTES, raft=Options(snapshot_chunk_bytes=100)) as cluster:
        follower = await behind(cluster)
        cluster.network.heal_all()
        cluster.network.set_loss(0.05)
        for _ in range(10):
            await trio.sleep(0.05)
            other = cluster.dice.choice(cluster.others(follower))
            cluster.network.reset(follower.host, other.host)
        cluster.network.set_loss(0)
        await cluster.settle()


@pytest.mark.full
async def test_the_leader_changes_during_a_transfer(autojump_clock: MockClock) -> None:
    async with open_cluster(snapshot_log_bytes=LOG_BYTES, raft=Options(snapshot_chunk_bytes=50)) as cluster:
        follower = await behind(cluster)
        cluster.network.set_delay(5000, 5000)
        cluster.network.heal_all()
        await cluster.until(lambda: temporary(follower) or None)
        leader = await cluster.wait_leader(cluster.others(follower))
        await leader.kill()
        await cluster.settle()
        assert follower.has_said("snapshot installed")
        await leader.start()
        await cluster.settle()


async def test_an_incomplete_snapshot_is_removed_when_a_new_leader_has_the_entries(autojump_clock: MockClock) -> None:
    """Otherwise it would use disk space until the next snapshot arrives, which may never happen."""
    async with open_cluster(3, snapshot_log_bytes=LOG_BYTES, raft=Options(snapshot_chunk_bytes=50)) as cluster:
        leader = await cluster.wait_leader()
        follower, other = cluster.others(leader)
        await other.kill()
        other.snapshot_log_bytes = 1 << 30
        await other.start()
        cluster.cut_off(follower)
        cluster.break_links(follower)
        await one_is_missed(cluster, leader)
        await append_in_tens(leader, 300, b"meanwhile")
        cluster.network.set_delay(5000, 5000)
        cluster.network.heal_all()
        await cluster.until(lambda: temporary(follower) or None)
        await leader.kill()
        await cluster.until(lambda: len(follower.items) == 300)
        assert not follower.has_said("snapshot installed")
        await cluster.until(lambda: not temporary(follower))
        await leader.start()
        await cluster.settle()


async def test_a_follower_is_killed_during_a_transfer(autojump_clock: MockClock) -> None:
    async with open_cluster(snapshot_log_bytes=LOG_BYTES, raft=SMALL_CHUNKS) as cluster:
        follower = await behind(cluster)
        cluster.network.set_delay(5000, 5000)
        cluster.network.heal_all()
        await cluster.until(lambda: temporary(follower) or None)
        await follower.cut_power()
        await follower.start()
        await cluster.settle()
        assert len(follower.items) == 301
        assert not temporary(follower)


@pytest.mark.full
async def test_a_transfer_starts_again_when_the_log_after_its_snapshot_is_too_long(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise a follower that is far too slow would fill the leader's disk."""
    small_segments(monkeypatch)
    async with open_cluster(3, snapshot_log_bytes=1000, raft=Options(snapshot_chunk_bytes=100)) as cluster:
        follower = await behind(cluster, append_one_by_one)  # Many frames make the log much larger than the state.
        cluster.network.heal_all()
        leader = await cluster.wait_leader(cluster.others(follower))
        cluster.network.set_delay(20_000, 20_000, leader.host, follower.host)
        await cluster.until(lambda: temporary(follower) or None)
        first = snapshot_for(leader, follower)
        while snapshot_for(leader, follower) == first:
            await append_one_by_one(leader, 1, b"more-%d" % len(leader.items) + bytes(300))
        assert leader.storage.log_bytes < 10 * LOG_GROWTH_MAX * 1000
        cluster.network.set_delay(100, 300)
        await cluster.settle()


@pytest.mark.full
async def test_a_follower_catches_up_over_a_slow_link_during_writes(autojump_clock: MockClock) -> None:
    """During the transfer, the others write enough for several more snapshots."""
    raft = Options(snapshot_chunk_bytes=5000)
    async with open_cluster(3, snapshot_log_bytes=LOG_BYTES, raft=raft) as cluster:
        follower = await behind(cluster)
        leader = await cluster.wait_leader(cluster.others(follower))
        await append_one_by_one(leader, 300, b"state" + bytes(500))
        cluster.network.heal_all()
        cluster.network.set_delay(20_000, 20_000, leader.host, follower.host)
        begun = trio.current_time()
        load = iter(numbered(2000, b"load" + bytes(500)))
        while len(follower.items) < len(leader.items) - 20:
            await leader.append(next(load))
            await trio.sleep(0.01)
            assert trio.current_time() - begun < 10
        assert follower.has_said("snapshot installed")
        made = snapshots(leader)
        while snapshots(leader) == made:  # The next snapshot was only delayed.
            await leader.append(next(load))
        await cluster.settle()


async def test_a_follower_catches_up_while_changes_arrive_faster_than_its_snapshot(autojump_clock: MockClock) -> None:
    """Chunks travel one at a time, and entries many at a time. So the log after the snapshot has to be kept."""
    item = bytes(2_000)
    async with open_cluster(3, snapshot_log_bytes=4_000, raft=Options(snapshot_chunk_bytes=4_000)) as cluster:
        leader = await cluster.wait_leader()
        follower = cluster.others(leader)[0]
        cluster.cut_off(follower)
        await one_is_missed(cluster, leader)
        await append_one_by_one(leader, 100, b"state" + item)
        assert leader.node.raft.log.first_index > follower.node.raft.log.last_index
        cluster.network.heal_all()
        cluster.network.set_delay(20_000, 20_000, leader.host, follower.host)
        for payload in numbered(600, b"load" + item):
            await leader.append(payload)
            await trio.sleep(0.006)
            if len(follower.items) >= len(leader.items) - 20:
                break
        assert follower.has_said("snapshot installed")
        assert len(follower.items) >= len(leader.items) - 20


async def test_a_transfer_goes_on_after_broken_connections_while_newer_snapshots_are_made(
    autojump_clock: MockClock,
) -> None:
    async with open_cluster(3, snapshot_log_bytes=100, raft=Options(snapshot_chunk_bytes=200)) as cluster:
        follower = await behind(cluster)
        cluster.network.heal_all()
        leader = await cluster.wait_leader(cluster.others(follower))
        cluster.network.set_delay(20_000, 20_000, leader.host, follower.host)
        await transfer_has_begun(cluster, leader, follower)
        first, made = snapshot_for(leader, follower), snapshots(leader)
        for payload in numbered(60, b"load"):
            if snapshots(leader) != made and snapshot_for(leader, follower) is not None:
                made = snapshots(leader)
                cluster.break_links(follower)
            await leader.append(payload)
            await trio.sleep(0.02)
            assert snapshot_for(leader, follower) in (first, None)
        await cluster.settle()


@pytest.mark.full
async def test_old_entries_in_a_segment_are_no_reason_to_send_another_snapshot(autojump_clock: MockClock) -> None:
    """A segment of the log can be much larger than a small state and all changes during its transfer."""
    raft = Options(snapshot_chunk_bytes=200)
    async with open_cluster(3, snapshot_log_bytes=100, raft=raft) as cluster:
        leader = await cluster.wait_leader()
        await append_one_by_one(leader, 50, b"early")
        follower = await behind(cluster)
        cluster.network.heal_all()
        leader = await cluster.wait_leader(cluster.others(follower))
        cluster.network.set_delay(20_000, 20_000, leader.host, follower.host)
        await transfer_has_begun(cluster, leader, follower)
        first = snapshot_for(leader, follower)
        for payload in numbered(100, b"load"):
            await leader.append(payload)
            await trio.sleep(0.01)
            assert snapshot_for(leader, follower) in (first, None)
        await cluster.settle()


@pytest.mark.slow
async def test_a_full_disk_keeps_nothing_for_slow_followers(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    small_segments(monkeypatch)
    async with open_cluster(3, snapshot_log_bytes=LOG_BYTES, raft=SMALL_CHUNKS) as cluster:
        follower = await behind(cluster)
        cluster.network.heal_all()
        leader = await cluster.wait_leader(cluster.others(follower))
        cluster.network.set_delay(50_000, 50_000, leader.host, follower.host)
        await transfer_has_begun(cluster, leader, follower)
        while len(snapshots(leader)) < 3:
            await append_one_by_one(leader, 1, b"more-%d" % len(leader.items))
        leader.disk.space_bytes = leader.disk.used_bytes()
        while not leader.has_said("the disk is full: no new changes are taken until there is room"):
            await append_one_by_one(cluster.others(leader, follower)[0], 1, b"last-%d" % len(leader.items))
        await cluster.until(lambda: leader.has_said("the disk has room again"))
        assert len(snapshots(leader)) == 2
        cluster.network.set_delay(100, 300)
        await cluster.settle()


async def test_a_damaged_snapshot_is_refused(autojump_clock: MockClock) -> None:
    """It doesn't change the follower, which receives the next snapshot instead."""
    async with open_cluster(3, snapshot_log_bytes=LOG_BYTES) as cluster:
        follower = await behind(cluster)
        before = list(follower.items)
        leader = await cluster.wait_leader(cluster.others(follower))
        for server in cluster.others(follower):
            path = server.directory / snapshots(server)[-1]
            server.disk.damage(path, len(server.disk.content(path)) // 2)
        cluster.network.heal_all()
        await cluster.until(lambda: follower.has_said("a received snapshot could not be used"))
        assert follower.items == before
        await append_in_tens(leader, 200, b"more")
        await cluster.settle()
        assert follower.has_said("snapshot installed")


async def test_old_segments_are_removed_to_top_up_the_reserve(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They were only kept for reuse."""
    small_segments(monkeypatch)
    async with open_cluster(1, snapshot_log_bytes=LOG_BYTES) as cluster:
        server = cluster.running[0]
        while len(spares(server)) < 2:
            await append_one_by_one(server, 1, b"item")
        server.disk.space_bytes = server.disk.used_bytes()
        server.storage.reserve.expect_snapshot(server.disk.space_bytes)
        server.storage.top_up_reserve()
        assert len(spares(server)) <= 1, "only the next segment may be left"


@pytest.mark.parametrize("call", [Call.WRITE, Call.OPEN])
async def test_no_space_for_a_snapshot(autojump_clock: MockClock, call: Call) -> None:
    """The incomplete file is removed, and the server tries again later."""
    async with open_cluster(1, snapshot_log_bytes=LOG_BYTES) as cluster:
        server = cluster.running[0]
        server.disk.fail(call, errno.ENOSPC, "snapshot-", times=1000)
        await append_one_by_one(server, 150, b"item")
        await cluster.until(lambda: server.has_said("no room for a snapshot"))
        assert server.machine.snapshots_open == 0
        assert not temporary(server)
        assert not snapshots(server)
        begun = trio.current_time()
        await append_one_by_one(server, 1, b"more")
        await trio.sleep(NO_ROOM_PAUSE_US / 1e6)
        server.disk.heal()
        await append_one_by_one(server, 1, b"again")
        await trio.sleep(NO_ROOM_PAUSE_US / 1e6)
        await append_one_by_one(server, 1, b"and again")
        await cluster.until(lambda: server.has_said("snapshot made"))
        assert trio.current_time() - begun <= 3 * NO_ROOM_PAUSE_US / 1e6
        assert server.machine.snapshots_open == 0


@pytest.mark.full
async def test_no_space_for_a_received_snapshot(autojump_clock: MockClock) -> None:
    async with open_cluster(3, snapshot_log_bytes=LOG_BYTES, raft=SMALL_CHUNKS) as cluster:
        follower = await behind(cluster)
        follower.disk.fail(Call.WRITE, errno.ENOSPC, "snapshot-", times=5)
        cluster.network.heal_all()
        await cluster.settle()
        assert follower.has_said("snapshot installed")
        assert follower.has_said("the disk is full: changes wait until there is room")


async def test_a_snapshot_that_cannot_be_flushed_when_it_is_received(autojump_clock: MockClock) -> None:
    """There is no space for the flush, so the transfer starts again."""
    async with open_cluster(3, snapshot_log_bytes=LOG_BYTES) as cluster:
        follower = await behind(cluster)
        follower.disk.fail(Call.FLUSH, errno.ENOSPC, "snapshot-")
        cluster.network.heal_all()
        await cluster.settle()
        assert follower.has_said("a received snapshot could not be used")
        assert follower.has_said("snapshot installed")


async def test_snapshots_of_a_large_state_are_less_frequent_up_to_a_limit(
    autojump_clock: MockClock,
) -> None:
    item_bytes = 500
    async with open_cluster(1, snapshot_log_bytes=LOG_BYTES) as cluster:
        server = await cluster.wait_leader()
        await append_one_by_one(server, 400, bytes(item_bytes))
        made = [details for event, details in server.said if event == "snapshot made"]
        log_bytes = [
            (int(str(after["index"])) - int(str(before["index"]))) * item_bytes for before, after in pairwise(made)
        ]
        sizes = [int(str(details["bytes"])) for details in made[:-1]]
        assert sizes[-1] > LOG_GROWTH_MAX * 1.2 * LOG_BYTES
        for size, grown in zip(sizes, log_bytes, strict=True):
            assert grown >= min(size, LOG_GROWTH_MAX * 0.8 * LOG_BYTES) * 0.8
            assert grown < LOG_GROWTH_MAX * 1.2 * LOG_BYTES + 5 * item_bytes


async def test_the_cost_of_snapshots_per_write_does_not_grow_with_the_state(autojump_clock, monkeypatch) -> None:
    monkeypatch.setattr(snapshot_keeper, "TINY_LOG_BYTES", 0)
    async with open_cluster(1, snapshot_log_bytes=100) as cluster:
        server = await cluster.wait_leader()
        await append_one_by_one(server, 100, bytes(500))
        sizes = [details["bytes"] for event, details in server.said if event == "snapshot made"]
        assert 0 < sum(sizes) < 4 * 100 * 500


@pytest.mark.parametrize(("entries", "changes_per_entry"), [(1100, 0), (20, 1000)])
async def test_many_small_entries_or_changes_lead_to_a_snapshot(autojump_clock, entries, changes_per_entry) -> None:
    async with open_cluster(1, snapshot_log_bytes=1 << 20) as cluster:
        server = await cluster.wait_leader()
        server.node.measure_state_with(StateTotals, lambda: changes_per_entry * server.node.replica.applied_index)
        await append_one_by_one(server, entries, b"x")
        await cluster.settle()
        assert [event for event, _ in server.said].count("snapshot made") == 1


async def test_a_snapshot_waits_until_an_entry_is_applied_completely(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If many files expire with an entry, the node applies it in several steps."""
    monkeypatch.setattr("raftnode.node.node.APPLY_SLICE_US", 0)
    steps: dict[tuple[int, int], int] = {}
    snapshot = Replica.snapshot

    def begin_to_advance(machine: ListMachine, clock_us: int) -> bool:
        step = steps[id(machine), clock_us] = steps.get((id(machine), clock_us), 0) + 1
        return step > 5

    def snapshot_of_whole(replica: Replica) -> Iterator[bytes]:
        assert not replica.is_halfway
        return snapshot(replica)

    monkeypatch.setattr(ListMachine, "begin_to_advance", begin_to_advance)
    monkeypatch.setattr(Replica, "snapshot", snapshot_of_whole)
    async with open_cluster(3, snapshot_log_bytes=500) as cluster:
        server = cluster.running[0]
        for start in range(1, 200, 10):
            await server.append(*numbered(10, b"item", start))
        await cluster.settle()
        assert set(steps.values()) == {6}
        await cluster.until(lambda: all(each.has_said("snapshot made") for each in cluster.running))
