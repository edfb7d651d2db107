"""Servers catch up with memory for only one state."""

from __future__ import annotations

import pytest
import trio
from trio.testing import MockClock

from raftnode.disk_tasks import snapshot_keeper
from raftnode.node import node
from raftnode.storage.errors import DiskFailed
from tests.stage3_raftnode.node.clusters import open_cluster
from tests.stage3_raftnode.node.machines import ListRestore
from tests.support.raft.snapshots import LOG_BYTES, append_in_tens, behind, snapshots


@pytest.mark.parametrize("error", [ValueError("nonsense"), DiskFailed("the power is cut")], ids=str)
async def test_a_follower_that_stops_while_loading_comes_back(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    """It starts from the received snapshot, unless that was the cause."""

    def fail(_restore: ListRestore, _chunk: bytes) -> None:
        raise error

    async with open_cluster(3, snapshot_log_bytes=LOG_BYTES) as cluster:
        follower = await behind(cluster)
        before = snapshots(follower)
        with monkeypatch.context() as patch:
            patch.setattr(ListRestore, "feed", fail)
            cluster.network.heal_all()
            await cluster.until(lambda: follower.ended_by)
        assert str(error) in repr(follower.ended_by)
        await follower.cut_power()
        assert (snapshots(follower) == before) == isinstance(error, ValueError)
        await follower.start(after_failure=True)
        await cluster.settle()


async def test_a_starting_server_lets_its_snapshot_finish_before_it_applies_much_more(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An open snapshot keeps everything in memory that is overwritten meanwhile."""

    async def run_slowly(function, *arguments):
        await trio.sleep(0.5 if follower.machine.snapshots_open else 0)
        return function(*arguments)

    monkeypatch.setattr(snapshot_keeper, "WRITE_BYTES", 1)
    monkeypatch.setattr(node, "APPLY_SLICE_US", 0)
    async with open_cluster(3) as cluster:
        leader = await cluster.wait_leader()
        follower = cluster.others(leader)[0]
        await append_in_tens(leader, 300, b"x" * 50)
        await cluster.settle()
        await follower.kill()
        follower.snapshot_log_bytes, follower.run_blocking = LOG_BYTES, run_slowly
        await follower.start()
        await cluster.until(lambda: follower.machine.snapshots_open)
        await trio.sleep(0.4)
        assert len(follower.items) < 100
        monkeypatch.undo()
        await cluster.settle()


@pytest.mark.full
async def test_a_small_log_limit_does_not_make_a_starting_server_take_a_snapshot_for_each_entry(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def run_slowly(function, *arguments):
        made.update(map(str, snapshots(follower)))
        await trio.sleep(0.001 if follower.machine.snapshots_open else 0)
        return function(*arguments)

    made: set[str] = set()
    monkeypatch.setattr(snapshot_keeper, "WRITE_BYTES", 1)
    monkeypatch.setattr(node, "APPLY_SLICE_US", 0)
    async with open_cluster(3) as cluster:
        leader = await cluster.wait_leader()
        follower = cluster.others(leader)[0]
        await append_in_tens(leader, 600, b"x" * 500)
        await cluster.settle()
        await follower.kill()
        follower.snapshot_log_bytes, follower.run_blocking = 1, run_slowly
        await follower.start()
        await cluster.settle()
    assert 1 < len(made) < 60
