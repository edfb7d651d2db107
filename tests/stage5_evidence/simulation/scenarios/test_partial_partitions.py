"""Every shape of a broken network (`lab/torture/network/shapes.py`) among 3, 5 and 7 servers.

Where the shape leaves a server that hears a majority and is heard by it, one comes to lead and to serve within a few
seconds, and stays: no row of elections. Where it leaves none, nothing is acknowledged. After healing all is well.

Sources: openraft issue 2111 and OmniPaxos (EuroSys 2023), which show how leaders come and go for ever, or never come,
in such networks; Jepsen's nemeses.
"""

from __future__ import annotations

from random import Random

import pytest

from lab.torture.network.shapes import Links, Shape, stages
from tests.stage5_evidence.simulation.scenarios.cluster import Settings, SimulatedCluster
from tests.stage5_evidence.simulation.scenarios.requests import write
from tests.stage5_evidence.simulation.scenarios.seeds import run_seeds
from tests.support.partitions import can_agree
from tests.support.simulation.availability import REFUSES_US, check_serves, renamed


def place(cluster: SimulatedCluster) -> list[int]:
    """Assign the servers to the places of a shape; on every other seed the leader gets place 0, which matters most."""
    servers = cluster.rng.sample(cluster.ids, len(cluster.ids))
    if cluster.seed % 2:
        leader = cluster.wait_for_leader()
        servers.remove(leader)
        servers.insert(0, leader)
    return servers


def check_refuses(cluster: SimulatedCluster) -> None:
    """Nothing that is asked of any server is acknowledged."""
    asks = [cluster.ask(server, write(b"file")) for server in cluster.ids]
    version = cluster.simulation.consistency.model.version
    cluster.run_for(REFUSES_US)
    assert not any(ask.is_done for ask in asks)
    assert cluster.simulation.consistency.model.version == version


def live_through(cluster: SimulatedCluster, parts: tuple[Links, ...], servers: list[int]) -> None:
    """Cut the links, stage by stage. What must hold in a stage depends on whether any server could lead."""
    for part in parts:
        cluster.cut_exactly(renamed(part, servers))
        if can_agree(part, len(servers)):
            check_serves(cluster)
        else:
            check_refuses(cluster)


@pytest.mark.parametrize("count", [3, 5, 7])
@pytest.mark.parametrize("shape", Shape, ids=lambda shape: shape.value)
def test_a_shape(shape: Shape, count: int) -> None:
    def script(cluster: SimulatedCluster) -> None:
        cluster.change(cluster.wait_for_leader())
        cluster.wait_until_equal()
        live_through(cluster, stages(shape, count, cluster.rng), place(cluster))
        cluster.mend()
        check_serves(cluster)

    run_seeds(script, Settings(servers=count))


@pytest.mark.parametrize("count", [3, 5, 7])
@pytest.mark.parametrize("shape", Shape, ids=lambda shape: shape.value)
def test_the_shapes_are_what_they_are_said_to_be(shape: Shape, count: int) -> None:
    """Some shapes leave a server that can lead and some don't, so the scenarios above cover both."""
    nobody_leads = {
        Shape.ONE_WAY: {3, 5, 7},
        Shape.RING: {7},
        Shape.CHAIN: {7},
    }
    agree = [can_agree(part, count) for part in stages(shape, count, Random(0))]
    if shape is Shape.SWIZZLED:
        assert any(agree)
        assert not all(agree), "at its height a majority is away"
    else:
        assert agree == [count not in nobody_leads.get(shape, set())]
