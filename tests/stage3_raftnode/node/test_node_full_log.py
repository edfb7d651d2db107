"""On full disks, the log reuses its own space."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

import pytest
import trio
from trio.testing import MockClock

from raftnode.disk_tasks import snapshot_keeper
from raftnode.storage import reserve
from statemachine.interface.options import Options
from tests.stage3_raftnode.node.clusters import NodeCluster, Server, open_cluster
from tests.stage3_raftnode.storage.storage_tools import small_segments

RESERVE_BYTES = 8192


@pytest.fixture(autouse=True)
def small_sizes(monkeypatch: pytest.MonkeyPatch) -> None:
    small_segments(monkeypatch, RESERVE_BYTES // 4)
    monkeypatch.setattr(reserve, "RESERVE_BYTES", RESERVE_BYTES)
    monkeypatch.setattr(snapshot_keeper, "EARLY_LOG_BYTES_MIN", RESERVE_BYTES // 4)


def take_the_rest(cluster: NodeCluster) -> None:
    for server in cluster.running:
        server.disk.space_bytes = server.disk.used_bytes()


async def renew(server: Server) -> bool:
    """Grow the log but not the state. Return False if the application would refuse that."""
    if server.node.disk_space.refuses_deletes:
        return False
    await server.append(b"")
    server.cluster.history.pop()  # It adds no item to check.
    await trio.sleep(0.05)
    return True


def count_attempts(server: Server) -> int:
    return sum(event in ("snapshot made", "no room for a snapshot") for event, _ in server.said)


@pytest.mark.parametrize("size", [pytest.param(1, marks=pytest.mark.full), pytest.param(3, marks=pytest.mark.slow)])
async def test_renewals_outlast_the_reserve(autojump_clock: MockClock, size: int) -> None:
    async with open_cluster(size) as cluster:
        leader = await cluster.wait_leader()
        await leader.append(b"kept")
        take_the_rest(cluster)
        for _ in range(250):
            assert await renew(leader)
        await trio.sleep(1)
        attempts = count_attempts(leader)
        await trio.sleep(3)
        assert 2 < count_attempts(leader) == attempts < 15
        assert not any(server.has_said("snapshot installed") for server in cluster.running)
        await cluster.settle(b"kept")


@pytest.mark.full
async def test_disks_that_are_only_just_full_stay_full_and_keep_their_leader(autojump_clock: MockClock) -> None:
    async with open_cluster(3) as cluster:
        leader = await cluster.wait_leader()
        await leader.append(b"kept")
        for _ in range(100):
            take_the_rest(cluster)
            assert await renew(leader)
        assert all(server.has_said("snapshot made") for server in cluster.running)
        assert not any(server.has_said("the disk has room again") for server in cluster.running)
        assert leader.node.raft.current_term <= 2, "only the first server to notice may hand over"
        for server in cluster.running:
            server.disk.space_bytes += server.storage.reserve.missing_bytes + 2 * RESERVE_BYTES
        await cluster.until(lambda: all(server.has_said("the disk has room again") for server in cluster.running))
        await cluster.settle(b"kept")


@pytest.mark.slow
@pytest.mark.parametrize("first", ["own", "received"])
async def test_a_follower_that_was_away_while_all_disks_filled_catches_up(
    autojump_clock: MockClock, first: str
) -> None:
    """Its own snapshot and the leader's both need the reserve's file."""
    async with open_cluster(3, raft=Options(snapshot_chunk_bytes=2 * RESERVE_BYTES)) as cluster:
        leader = await cluster.wait_leader()
        follower = cluster.others(leader)[0]
        item = Random(0).randbytes(8 * RESERVE_BYTES)
        await leader.append(item)
        await cluster.settle(item)
        for server in cluster.running:
            server.node.request_snapshot()
        await cluster.until(lambda: all(server.has_said("snapshot made") for server in cluster.running))
        assert await renew(leader)
        await follower.kill()

        async def keep_full_until(condition: Callable[[], bool]) -> None:
            for _ in range(300):
                if condition():
                    return
                take_the_rest(cluster)
                follower.disk.space_bytes = follower.disk.used_bytes()
                assert await renew(leader)
            pytest.fail(f"the follower has only said {follower.said}")

        async def run_slowly(function, *arguments):
            await trio.sleep(0.2)
            return function(*arguments)

        def is_reserve_taken() -> bool:
            return follower.storage.reserve.size_bytes < len(item)

        last_index = leader.node.raft.log.last_index
        await keep_full_until(lambda: all(each.node.raft.log.first_index > last_index + 1 for each in cluster.running))
        follower.said.clear()
        follower.run_blocking = run_slowly
        cluster.cut_off(follower)
        await follower.start()
        if first == "own":
            follower.node.request_snapshot()
            await cluster.until(is_reserve_taken)
        cluster.heal(broken=True)
        if first == "received":
            await cluster.until(is_reserve_taken)
            follower.node.request_snapshot()
        await keep_full_until(lambda: follower.has_said("snapshot installed"))
        follower.said.clear()
        await keep_full_until(lambda: follower.has_said("snapshot made"))
        await cluster.settle(item)
        assert not follower.node.is_left_behind


@pytest.mark.slow
@pytest.mark.parametrize("steps", range(10))
async def test_a_power_cut_while_the_log_is_replaced_loses_nothing(autojump_clock: MockClock, steps: int) -> None:
    async with open_cluster(1, seed=steps) as cluster:
        server = await cluster.wait_leader()
        await server.append(b"early")
        take_the_rest(cluster)
        while not server.storage.shortage():
            assert await renew(server)
        await server.append(b"late")
        done = 0

        async def run_some(function, *arguments):
            nonlocal done
            done += 1
            if done > steps:
                await trio.sleep_forever()
            return function(*arguments)

        server.runtime.run_blocking = run_some
        await cluster.until(lambda: done > steps or not server.storage.shortage())
        await server.cut_power()
        await server.start()
        await cluster.settle(b"early", b"late")
        for _ in range(80):
            assert await renew(server)


@pytest.mark.slow
async def test_the_reserve_grows_with_the_state(autojump_clock: MockClock) -> None:
    async with open_cluster(1) as cluster:
        server = await cluster.wait_leader()
        item = Random(0).randbytes(4 * RESERVE_BYTES)
        await server.append(item)
        await trio.sleep(1)
        for _ in range(250):
            take_the_rest(cluster)
            assert await renew(server)
        assert server.has_said("snapshot made")
        assert not server.has_said("no room for a snapshot")
        await cluster.settle(item)


@pytest.mark.slow
async def test_a_server_that_was_full_before_it_had_a_reserve_leaves_room_for_elections(
    autojump_clock: MockClock,
) -> None:
    async with open_cluster(1) as cluster:
        server = await cluster.wait_leader()
        item = Random(0).randbytes(4 * RESERVE_BYTES)
        await server.append(item)
        await trio.sleep(1)
        await server.kill()
        for name in {*reserve.NAMES} - {reserve.RESERVE_NAME}:
            server.disk.lose(server.directory / name)
        del server.disk.content(server.directory / reserve.RESERVE_NAME)[RESERVE_BYTES:]  # As 0.9.0 leaves it.
        server.disk.space_bytes = server.disk.used_bytes()
        await server.start()
        await cluster.wait_leader()
        renewals = 0
        while await renew(server):
            renewals += 1
        assert renewals > 10
        assert not server.has_said("snapshot made")
        await server.cut_power()
        await server.start()
        await cluster.settle(item)
        server.disk.space_bytes = None
        await cluster.until(lambda: not server.node.refuses_changes)


@pytest.mark.slow
async def test_a_snapshot_that_does_not_fit_is_retried_when_there_is_more_space(autojump_clock: MockClock) -> None:
    async with open_cluster(1) as cluster:
        server = await cluster.wait_leader()
        item = Random(0).randbytes(4 * RESERVE_BYTES)
        await server.append(item)
        await trio.sleep(1)
        await server.kill()
        server.disk.lose(server.directory / "reserve-second")
        del server.disk.content(server.directory / reserve.RESERVE_NAME)[RESERVE_BYTES:]
        server.disk.space_bytes = server.disk.used_bytes()
        await server.start()
        await cluster.until(lambda: server.has_said("no room for a snapshot"))
        await trio.sleep(60)
        assert count_attempts(server) <= 2
        server.disk.space_bytes += server.storage.reserve.missing_bytes
        await trio.sleep(2)
        assert server.has_said("snapshot made")
        await cluster.settle(item)


async def test_an_idle_server_frees_the_open_segment_that_its_snapshot_covers(autojump_clock: MockClock) -> None:
    async with open_cluster(1) as cluster:
        server = await cluster.wait_leader()
        item = Random(0).randbytes(4 * RESERVE_BYTES)
        await server.append(item)
        server.node.request_snapshot()
        await cluster.until(lambda: server.has_said("snapshot made"))
        await trio.sleep(1)
        assert server.storage.last_segment_bytes > len(item)
        server.disk.lose(server.directory / reserve.RESERVE_NAME)
        take_the_rest(cluster)
        server.storage.reserve.repair()
        server.node.disk_space.check()
        await trio.sleep(2)
        assert server.storage.log_bytes < RESERVE_BYTES
        await cluster.settle(item)


async def test_a_start_frees_the_surplus_of_an_earlier_run(autojump_clock: MockClock) -> None:
    async with open_cluster(1) as cluster:
        server = await cluster.wait_leader()
        await server.append(b"kept")
        await server.kill()
        path = server.directory / reserve.RESERVE_NAME
        server.disk.content(path).extend(bytes(100 * RESERVE_BYTES))
        await server.start()
        await cluster.until(lambda: len(server.disk.content(path)) < 10 * RESERVE_BYTES)
