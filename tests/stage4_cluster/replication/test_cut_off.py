"""A leader that loses its network connection to the other servers."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest
import trio

from tests.stage4_cluster.replication import cut_off_leader
from tests.support.clusters import READY_SECONDS


@pytest.mark.slow
async def test_others_take_over_from_a_leader_that_is_cut_off(tmp_path: Path) -> None:
    """The old leader must not answer reads from its outdated state."""
    command = [sys.executable, "-m", cut_off_leader.__name__, str(tmp_path / "cluster")]
    with trio.fail_after(2 * READY_SECONDS):
        done = await trio.run_process(command, check=False, capture_stdout=True)
    if done.returncode == cut_off_leader.NOT_ALLOWED:
        pytest.skip("this process is not allowed to create a network namespace")
    assert done.stdout.decode().splitlines() == [
        "the client library has written b'12'",
        "the others accept writes",
        "the old leader returns b'new'",
        "all servers agree",
    ]
