"""Damage never makes a server believe that it is the only member."""

from __future__ import annotations

import json
import os
import shutil

import pytest

from tests.support.clusters import QUICK_ELECTIONS, MakeCluster, eventually, run_program
from tests.support.disks.checks import check, expect_balance, expect_no_leader
from tests.support.line_client import connected
from tests.support.operations.members import change, pairs, voters_are

pytestmark = pytest.mark.slow


async def test_a_lost_list_of_members_is_not_replaced_by_an_edited_configuration(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    await cluster.start()
    await cluster.stop(1, 2, 3)
    (cluster.place(1) / "members.json").unlink()
    config = json.loads(cluster.config_file.read_bytes())
    del config["servers"][1:]
    cluster.config_file.write_text(json.dumps(config))
    cluster.launch(1)
    await expect_no_leader(cluster)


async def test_a_founder_that_has_lost_the_joins_still_heals_after_a_restart(make_cluster: MakeCluster) -> None:
    """After ``recover``, as after ``init``, the snapshot names one member, and only the log names the others."""
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    await cluster.start()
    await cluster.stop(1, 2, 3)
    assert run_program("fileserver", "recover", "--yes", cluster.place(1)).returncode == 0
    await cluster.start(1)
    async with connected(cluster.port(1)) as client:
        version = await client.write("balance", b"latest")
    for server_id in (2, 3):
        shutil.rmtree(cluster.place(server_id))
        change(cluster, (1,), "add", *pairs(cluster, server_id))
        cluster.launch(server_id)
        await eventually("the new server has a vote", voters_are(cluster, 1, *range(1, server_id + 1)))
    await cluster.same_everywhere()
    await cluster.stop(1, 2, 3)
    segment = next(path for path in cluster.segments(1) if b"latest" in path.read_bytes())
    os.truncate(segment, segment.read_bytes().index(b"latest"))
    cluster.launch(1)
    await expect_no_leader(cluster)
    await cluster.stop(1)
    assert "refuses to start" not in check(cluster.place(1))[1]
    await cluster.start(1, 2, 3)
    await expect_balance(cluster, 1, version)
