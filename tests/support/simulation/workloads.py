"""The clients of MIT 6.5840's lab 4, and the check of their history."""

from __future__ import annotations

from lab.linearizability.checker import check
from lab.linearizability.search import Verdict
from tests.stage5_evidence.simulation.scenarios.churn import clients
from tests.stage5_evidence.simulation.scenarios.cluster import MILLISECOND_US, SimulatedCluster
from tests.stage5_evidence.simulation.scenarios.histories import operations_of
from tests.stage5_evidence.simulation.scenarios.requests import cas

ONE = clients(1, think_us=200 * MILLISECOND_US)
MANY = clients(5)
SPEED_US = 33 * MILLISECOND_US
"""What a change may take on average, as the course has it: a third of a heartbeat's interval."""


def puts_in_a_row(cluster: SimulatedCluster, count: int) -> None:
    """Changes one after the other, each of the version that the one before it led to, at a server that doesn't lead."""
    leader = cluster.wait_for_leader()
    follower = cluster.rng.choice(cluster.others(leader))
    version = cluster.change(follower, cas(b"row", 0))
    began_us = cluster.loop.now_us
    for _ in range(count):
        version = cluster.change(follower, cas(b"row", version))
    assert cluster.loop.now_us - began_us < count * SPEED_US
    assert version == count + 1


def check_history(cluster: SimulatedCluster) -> None:
    """What clients saw until all was over was linearizable, as the checker has it that knows of nothing else."""
    cluster.finish()
    assert (
        check(operations_of(cluster.simulation.environment.history), clock_slack_us=0).verdict is Verdict.LINEARIZABLE
    )
