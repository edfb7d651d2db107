"""A server whose disk is full while the cluster goes on."""

from __future__ import annotations

from random import Random

from fileserver.host.http.probes import why_unhealthy
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.health.status import ServerStatus
from tests.stage5_evidence.simulation.scenarios.cluster import SECOND_US, Settings, SimulatedCluster
from tests.stage5_evidence.simulation.scenarios.requests import read, write
from tests.stage5_evidence.simulation.scenarios.seeds import scenario

CONTENTS = 192
CONTENT_BYTES = PIECE_BYTES
"""Content that goes through the log: a full voter keeps up without the blobs of larger files."""


@scenario(Settings(request_timeout_us=15 * SECOND_US))
def test_a_server_that_was_left_behind_says_so_at_once(cluster: SimulatedCluster) -> None:
    """Its clients would get no answer, and an outcome that nobody knows, each time after a long wait."""
    leader = cluster.wait_for_leader()
    full = cluster.rng.choice(cluster.others(leader))
    cluster.change(full, write(b"f"))
    disk = cluster.server(full).disk
    disk.space_bytes, cluster.server(full).blob_files.has_been_full = disk.used_bytes(), True
    for number in range(CONTENTS):
        cluster.change(leader, write(b"%d" % (number % 4), Random(number).randbytes(CONTENT_BYTES)))
    cluster.get(full, read(b"f"), within_us=SECOND_US)
    replies = [cluster.get(full, want, within_us=SECOND_US // 10)[0] for want in (read(b"f"), write(b"g"))]
    for reply in replies:
        assert reply.line.startswith(b"ERR_INTERNAL not applied: this server's disk is full"), reply.line
    assert why_unhealthy(ServerStatus.parse(cluster.server(full).backend.status())) is not None
    disk.space_bytes = None
    cluster.wait_until_equal(within_us=20 * SECOND_US)
    cluster.run_for(SECOND_US)
    assert cluster.get(full, read(b"f"))[0].ok
    cluster.change(full, write(b"g"))
