"""Servers that start with logs that take them long to apply."""

from __future__ import annotations

from fileserver.host.http.probes import why_unhealthy
from fileserver.model.health.status import ServerStatus
from tests.stage5_evidence.simulation.scenarios.cluster import MILLISECOND_US, SECOND_US, Settings, SimulatedCluster
from tests.stage5_evidence.simulation.scenarios.disks import lay_log
from tests.stage5_evidence.simulation.scenarios.requests import read, write
from tests.stage5_evidence.simulation.scenarios.seeds import scenario

ENTRIES = 4000
WHY = "this server is still catching up with the log"


@scenario(Settings(request_timeout_us=3 * SECOND_US, starts=False))
def test_a_server_that_applies_a_long_log_says_so(cluster: SimulatedCluster) -> None:
    """Clients and health checks are told the reason, rather than that there is no majority."""
    cluster.run_for(SECOND_US)  # No log is from the future.
    for server in cluster.ids:
        lay_log(cluster, server, (1,) * ENTRIES, current_term=1)
    slow = cluster.rng.choice(cluster.ids)
    cluster.server(slow).apply_us = 5 * MILLISECOND_US
    cluster.restart(*cluster.ids)

    def trouble() -> str | None:
        return why_unhealthy(ServerStatus.parse(cluster.server(slow).backend.status()))

    cluster.wait_for_leader()
    cluster.wait(lambda: trouble() == WHY, 2 * SECOND_US, "trouble")
    replies = [cluster.get(slow, want)[0] for want in (read(b"f"), write(b"f"))]
    for reply in replies:
        assert reply.line.startswith(b"ERR_INTERNAL "), reply.line
        assert WHY.encode() in reply.line

    cluster.wait(lambda: trouble() is None, 60 * SECOND_US, "no trouble")
    cluster.wait_until_equal(within_us=20 * SECOND_US)
    cluster.server(slow).apply_us = 0
    cluster.change(slow, write(b"g"))
