"""Checks that a partly connected cluster keeps serving."""

from __future__ import annotations

from lab.torture.network.shapes import Link, Links
from tests.stage5_evidence.simulation.scenarios.cluster import MILLISECOND_US, SECOND_US, SimulatedCluster

SERVED_WITHIN_US = 6 * SECOND_US
"""A leader that can't lead any more steps down after 0.8 s, and an election or two take as long each."""
STAYS_US = REFUSES_US = 1_600 * MILLISECOND_US
"""Twice the longest election timeout."""


def check_serves(cluster: SimulatedCluster) -> None:
    """A leader acknowledges changes within a while; from then on there is no other, and no other term."""
    leader = cluster.wait_for_leader(within_us=SERVED_WITHIN_US)
    cluster.change(leader, within_us=SERVED_WITHIN_US)
    term = cluster.raft(leader).current_term
    for _ in range(2):
        cluster.run_for(STAYS_US // 2)
        assert cluster.leader() == leader, f"server {leader} led, and now {cluster.leader()}"
        cluster.change(leader, within_us=SECOND_US)
    assert cluster.raft(leader).current_term == term


def renamed(links: Links, servers: list[int]) -> list[Link]:
    """From places to servers."""
    return sorted((servers[sender], servers[receiver]) for sender, receiver in links)
