"""A running server heals damage to entries that it has neither applied nor kept in memory."""

from __future__ import annotations

import pytest

from tests.support.clusters import QUICK_ELECTIONS, MakeCluster, eventually, noise
from tests.support.disks.checks import check, expect_balance
from tests.support.disks.damage import Harm, delete, flip, shorten
from tests.support.line_client import connected


@pytest.mark.parametrize("harm", [flip, *(pytest.param(each, marks=pytest.mark.slow) for each in (shorten, delete))])
async def test_the_server_restarts_by_itself_and_catches_up(make_cluster: MakeCluster, harm: Harm) -> None:
    cluster = make_cluster(3, snapshot_log_bytes=4 << 20, **QUICK_ELECTIONS)
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        for number in range(60):
            await client.write("filler", noise(number, 40_000))
        version = await client.write("balance", b"latest")
    await cluster.same_everywhere()
    await cluster.stop(1, 2, 3)
    cluster.launch(1)  # Without a leader, the server applies nothing.
    await eventually("the server has read its log", lambda: cluster.status(1))
    # The oldest segment is tiny, and after several elections mostly holds votes, which nobody reads again.
    harm(next(each for each in cluster.segments(1) if noise(0, 40_000) in each.read_bytes()))
    await cluster.start(2, 3)
    await cluster.same_everywhere()
    await expect_balance(cluster, 1, version)
    assert cluster.log(1).count("restarting to repair the log") == 1
    await cluster.stop(1)
    assert "DAMAGED" not in check(cluster.place(1))[1]
