"""Running a scenario with more seeds takes no more memory."""

import weakref

from tests.stage5_evidence.simulation.scenarios.cluster import Settings, SimulatedCluster
from tests.stage5_evidence.simulation.scenarios.seeds import run_seeds


def test_a_simulation_is_freed_before_the_next_one_runs(monkeypatch) -> None:
    monkeypatch.setenv("SCENARIO_SEEDS", "3")
    simulations = weakref.WeakSet()

    def script(cluster: SimulatedCluster) -> None:
        simulations.add(cluster.simulation)
        assert len(simulations) == 1

    run_seeds(script, Settings())
