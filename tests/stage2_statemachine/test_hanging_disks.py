"""A leader whose disk hangs lets another server lead, as its heartbeats would go on for ever."""

from __future__ import annotations

import pytest

from statemachine.interface.configuration import Configuration
from tests.stage2_statemachine.harness import MS, RaftCluster, Weather

FIVE = Configuration(voters=range(1, 6))


def has_leader(cluster: RaftCluster) -> bool:
    """Whether a server leads, and has committed something in its term."""
    return cluster.leader is not None and cluster.leader.raft.committed_in_term


@pytest.mark.parametrize("seed", range(5))
def test_a_leader_whose_disk_hangs_hands_over(seed: int) -> None:
    cluster = RaftCluster(FIVE, seed=seed)
    cluster.run_until(lambda: has_leader(cluster))
    assert cluster.leader is not None
    first = cluster.leader.server_id
    cluster.run(1_000 * MS)
    cluster.hold_disk(first)
    cluster.run(5_000 * MS)
    assert cluster.leader.server_id == first, "nothing has to be saved"
    cluster.submit(first, b"a change")
    cluster.run_until(lambda: has_leader(cluster) and cluster.leader.server_id != first, limit_us=1_000 * MS)
    cluster.submit(cluster.leader.server_id, b"another one")
    cluster.run(10_000 * MS)
    assert cluster.history[-1] == b"another one"
    cluster.release_disk(first)
    cluster.run_until(lambda: cluster.settled)


def test_a_leader_stays_while_its_saves_only_wait_for_a_cpu() -> None:
    cluster = RaftCluster(FIVE)
    cluster.run_until(lambda: has_leader(cluster))
    assert cluster.leader is not None
    leader, last_index = cluster.leader, cluster.leader.raft.log.last_index
    leader.lacks_cpu = True
    cluster.hold_disk(leader.server_id)
    cluster.submit(leader.server_id, b"a change")
    cluster.run(5_000 * MS)
    assert cluster.leader is leader
    assert leader.raft.log.last_index == last_index + 1
    cluster.release_disk(leader.server_id)
    cluster.run_until(lambda: cluster.settled)


def test_a_leader_stays_if_its_flush_ends_before_it_gets_a_cpu_to_hear_of_that() -> None:
    cluster = RaftCluster(FIVE)
    cluster.run_until(lambda: has_leader(cluster))
    assert cluster.leader is not None
    leader, last_index = cluster.leader, cluster.leader.raft.log.last_index
    cluster.hold_disk(leader.server_id)
    cluster.submit(leader.server_id, b"a change")
    cluster.run_until(lambda: leader.raft.log.last_index == last_index + 2)  # It has begun to compare the disks.
    leader.lacks_cpu = True
    cluster.run(5_000 * MS)
    assert cluster.leader is leader
    cluster.release_disk(leader.server_id)
    cluster.run_until(lambda: cluster.settled)


def test_a_leader_stays_while_all_disks_are_as_slow() -> None:
    """Every save takes several election timeouts. Handing over would take even longer, and help nobody."""
    cluster = RaftCluster(FIVE)
    cluster.run_until(lambda: has_leader(cluster))
    assert cluster.leader is not None
    first, term = cluster.leader.server_id, cluster.leader.raft.current_term
    cluster.weather = Weather(save_us=(1_800 * MS, 2_000 * MS))
    for number in range(400):
        cluster.submit(first, b"%d" % number)
        cluster.run(50 * MS)
    assert cluster.leader.raft.current_term == term


def test_a_leader_stays_if_no_majority_works_without_its_disk() -> None:
    cluster = RaftCluster(FIVE)
    cluster.run_until(lambda: has_leader(cluster))
    assert cluster.leader is not None
    first, *others = sorted(cluster.servers, key=lambda server: server != cluster.leader.server_id)
    for server in (first, *others[:2]):
        cluster.hold_disk(server)
    cluster.submit(first, b"a change")
    cluster.run(10_000 * MS)
    assert cluster.leader.server_id == first
    for server in (first, *others[:2]):
        cluster.release_disk(server)
    cluster.run_until(lambda: cluster.settled)
