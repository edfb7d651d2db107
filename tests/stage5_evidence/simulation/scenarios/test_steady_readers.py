"""Clients that read through all servers all the time, while others write. The simulation checks every reply."""

from __future__ import annotations

from tests.stage5_evidence.simulation.scenarios.churn import churn
from tests.stage5_evidence.simulation.scenarios.cluster import (
    MILLISECOND_US,
    SECOND_US,
    Settings,
    SimulatedCluster,
    near,
)
from tests.stage5_evidence.simulation.scenarios.requests import read, write
from tests.stage5_evidence.simulation.scenarios.seeds import scenario
from tests.stage5_evidence.simulation.scenarios.steady import Steady


@scenario(Settings(servers=5, link_quality=near))
def test_readers_see_what_was_written_when_another_leads(cluster: SimulatedCluster) -> None:
    """The leader is cut off with at most one other server, and both still have readers."""
    leader = cluster.wait_for_leader()
    readers = Steady(cluster, cluster.ids, read(b"file"), MILLISECOND_US)
    cluster.run_for(cluster.rng.randrange(10 * MILLISECOND_US))
    with_it = cluster.rng.sample(cluster.others(leader), cluster.rng.randint(0, 1))
    rest = cluster.others(leader, *with_it)
    cluster.split([leader, *with_it], rest)
    cluster.wait_for_leader(rest)
    cluster.change(rest[0], write(b"file"))
    cluster.run_for(5 * MILLISECOND_US)
    cluster.mend()
    cluster.run_for(5 * MILLISECOND_US)
    readers.stop()


@scenario(Settings(servers=5, link_quality=near))
def test_readers_are_served_again_after_faults(cluster: SimulatedCluster) -> None:
    """Servers crash, restart and are cut off at random."""
    cluster.wait_for_leader()
    readers = Steady(cluster, cluster.ids, read(b"file"), 40 * MILLISECOND_US)
    writers = Steady(cluster, cluster.ids, write(b"file"), 200 * MILLISECOND_US)
    churn(cluster, rounds=8)
    cluster.restart(*(server for server in cluster.ids if server not in cluster.up))
    cluster.mend()
    readers.served.clear()
    cluster.wait(lambda: readers.served == set(cluster.ids), 10 * SECOND_US, "all servers answer reads")
    readers.stop()
    writers.stop()
