"""A server with an empty disk begins at cluster version 1, which its clients must not notice."""

from __future__ import annotations

from fileserver.model.commands import Truncate
from tests.stage5_evidence.simulation.scenarios.cluster import SECOND_US, Settings, SimulatedCluster, near
from tests.stage5_evidence.simulation.scenarios.requests import write
from tests.stage5_evidence.simulation.scenarios.seeds import scenario

PATIENT = Settings(link_quality=near, request_timeout_us=15 * SECOND_US)


def erase_and_cut_off(cluster: SimulatedCluster) -> int:
    """Write the file ``old``, and return a follower that has lost its disk since."""
    erased = cluster.others(cluster.wait_for_leader())[0]
    cluster.run_for(SECOND_US)
    cluster.change(erased, write(b"old"))
    cluster.wait_until_equal()
    cluster.crash(erased)
    cluster.disconnect(erased)
    cluster.server(erased).exchange_disk()
    cluster.restart(erased)
    return erased


@scenario(PATIENT)
def test_a_newer_command_is_not_called_malformed(cluster: SimulatedCluster) -> None:
    (reply,) = cluster.get(erase_and_cut_off(cluster), Truncate(b"old", 1, 1000), within_us=20 * SECOND_US)
    assert reply.line.startswith(b"ERR_INTERNAL not applied")


@scenario(PATIENT)
def test_a_write_that_has_waited_gets_a_date_of_its_own(cluster: SimulatedCluster) -> None:
    erased = erase_and_cut_off(cluster)
    ask = cluster.ask(erased, write(b"new"))
    cluster.run_for(SECOND_US)
    cluster.connect(erased)
    cluster.finish_asks(ask)
    old, new = map(cluster.store(erased).lookup, (b"old", b"new"))
    assert new.modified_us != old.modified_us
