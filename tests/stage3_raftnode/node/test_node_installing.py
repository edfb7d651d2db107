"""Failures after a follower has freed its state for a received snapshot."""

from __future__ import annotations

import pytest
from trio.testing import MockClock

from raftnode.storage.errors import DiskFailed
from tests.stage3_raftnode.node.clusters import open_cluster
from tests.stage3_raftnode.node.machines import ListRestore
from tests.stage3_raftnode.node.test_node_snapshots import LOG_BYTES, behind, snapshots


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
