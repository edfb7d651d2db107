"""How long servers may take until they work again after all faults."""

import pytest

from fileserver.model.commands import RenameAll
from lab.simulation import recovery
from lab.simulation.checks.requests import Violation
from lab.simulation.runs import settings
from lab.simulation.simulation import Simulation
from tests.stage5_evidence.simulation.scenarios.requests import Asker, write

SECOND_US = 1_000_000
SMALL_MESSAGES = (
    "servers=3 faults=none clients=6 think-us=300000 files=3 initial-files=0 big=0.0 loss=0.0 "
    "snapshot-log-bytes=1000000 append-bytes=200 inflight-messages=1 turn-us=20000 pass-us=0 "
    "heartbeat-us=60000 election-us-min=300000 election-us-max=600000 uploaders=0"
)
INTERRUPTED_ENTRIES = (
    "servers=1 faults=none clients=1 think-us=300000 files=3 initial-files=0 big=0.0 halfway=0.9 apply-us=0 "
    "turn-us=0 pass-us=0 snapshot-log-bytes=10000000 state-checked-every=100 request-timeout-us=15000000 "
    "heartbeat-us=60000 election-us-min=300000 election-us-max=600000 uploaders=0 users=0"
)


def test_a_server_that_lacks_many_entries_may_take_longer() -> None:
    scenario = settings.changed(settings.draw(1), settings.parse(SMALL_MESSAGES))
    simulation = Simulation(1, scenario.options, scenario.load)
    simulation.start()
    simulation.loop.run_until(2 * SECOND_US)
    follower, *others = sorted(simulation.servers, key=lambda server: simulation.servers[server].is_leader)
    simulation.network.cut_exactly(
        frozenset({(follower, other) for other in others} | {(other, follower) for other in others})
    )
    simulation.loop.run_until(30 * SECOND_US)
    simulation.heal_and_check()
    assert simulation.recovery_us > 4 * SECOND_US
    simulation.drop()


def recovery_us_amid_large_renames() -> int:
    """End the faults just as a server begins to rename thousands of files, a few at a time."""
    scenario = settings.changed(settings.draw(1), settings.parse(INTERRUPTED_ENTRIES))
    simulation = Simulation(1, scenario.options, scenario.load)
    try:
        simulation.start()
        simulation.loop.run_until(2 * SECOND_US)
        asker = Asker(simulation.environment, 1000, simulation.servers[1])
        simulation.clients.append(asker)
        asker.ask([write(b"0/%d" % number) for number in range(1500)], 60 * SECOND_US)
        assert simulation.loop.run_while(lambda: not asker.is_free, 60 * SECOND_US)
        asker.ask([RenameAll(b"%d/" % number, b"%d/" % (number + 1)) for number in range(8)], 60 * SECOND_US)
        simulation.heal_and_check()
        return simulation.recovery_us
    finally:
        simulation.drop()


def test_the_simulators_interruptions_do_not_count_against_a_server() -> None:
    assert recovery_us_amid_large_renames() > 5 * SECOND_US


def test_an_entry_may_not_be_interrupted_forever(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(recovery, "INTERRUPTED_US_MAX", SECOND_US // 10)
    with pytest.raises(Violation, match="did not work within"):
        recovery_us_amid_large_renames()
