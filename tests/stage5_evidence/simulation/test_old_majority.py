"""After ``recover``, the majority that was thought lost comes back with its files."""

import pytest

from lab.simulation.clients.stray_client import SERVED_LATE
from lab.simulation.environment import Environment
from lab.simulation.runs import settings
from lab.simulation.simulation import Simulation
from tests.stage5_evidence.planted.buggy_server import USUAL

pytestmark = [pytest.mark.slow, pytest.mark.computing]

RETURNS = USUAL | settings.parse("faults=recovery old-majority=yes servers=5 fault-pause-us=15000000 clients=2")


@pytest.fixture(scope="module")
def ended() -> Environment:
    """Return what is left of a run that has passed all checks."""
    scenario = settings.changed(settings.draw(1), RETURNS)
    simulation = Simulation(1, scenario.options, scenario.load)
    simulation.run(20_000_000)
    simulation.drop()
    return simulation.environment


def test_the_new_cluster_works_and_takes_nothing_from_the_old_one(ended: Environment) -> None:
    assert ended.abandoned
    changes = ended.consistency.model.changes
    new = [change for version, change in changes.items() if version >= ended.consistency.model.first_version]
    assert [change for change in new if change.name.startswith(b"file-")]
    assert not [change for change in changes.values() if change.written.startswith(b"stray")]


def test_the_old_servers_stop(ended: Environment) -> None:
    assert not ended.events[SERVED_LATE]
