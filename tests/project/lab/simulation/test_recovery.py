"""How long servers may take until they work again after all faults."""

from fileserver.lab.simulation.runs import settings
from fileserver.lab.simulation.simulation import Simulation

SECOND_US = 1_000_000
SMALL_MESSAGES = (
    "servers=3 faults=none clients=6 think-us=300000 files=3 initial-files=0 big=0.0 loss=0.0 "
    "snapshot-log-bytes=1000000 append-bytes=200 inflight-messages=1 turn-us=20000 pass-us=0 "
    "heartbeat-us=60000 election-us-min=300000 election-us-max=600000 uploaders=0"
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
