"""Elections on disks that take as long as an election timeout, or longer.

Raft requires "broadcastTime << electionTimeout" (thesis 3.9). Disks may become slower than that for a while, and the
cluster still needs a leader.
"""

from __future__ import annotations

import pytest

from statemachine.interface.configuration import Configuration
from tests.stage2_statemachine.harness import MS, RaftCluster, Weather

FIVE = Configuration(voters=range(1, 6))


def has_leader(cluster: RaftCluster) -> bool:
    """Whether a server leads, and has committed something in its term."""
    return cluster.leader is not None and cluster.leader.raft.committed_in_term


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize("save_ms", [200, 400, 800])
def test_a_leader_is_elected_however_long_votes_take(save_ms: int, seed: int) -> None:
    cluster = RaftCluster(FIVE, seed=seed)
    cluster.run_until(lambda: has_leader(cluster))
    assert cluster.leader is not None
    cluster.weather = Weather(save_us=(save_ms * MS, save_ms * MS * 5 // 4))
    cluster.crash(cluster.leader.server_id)
    cluster.run_until(lambda: has_leader(cluster), limit_us=25 * save_ms * MS)
    cluster.weather = Weather()
    cluster.run(save_ms * MS * 4)
    assert not any(server.raft.votes_are_slow for server in cluster.servers.values()), "timeouts are as usual again"
    assert not any(server.raft.vote_save_us for server in cluster.servers.values()), "and stays so"
