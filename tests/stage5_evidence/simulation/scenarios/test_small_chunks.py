"""Snapshots that are sent in small chunks."""

from __future__ import annotations

import attrs

from tests.stage5_evidence.simulation.scenarios.cluster import (
    MILLISECOND_US,
    RAFT,
    SECOND_US,
    Settings,
    SimulatedCluster,
)
from tests.stage5_evidence.simulation.scenarios.requests import write
from tests.stage5_evidence.simulation.scenarios.seeds import scenario

SMALL_CHUNKS = attrs.evolve(RAFT, snapshot_chunk_bytes=1_000, inflight_chunks_max=1)


@scenario(Settings(raft=SMALL_CHUNKS, snapshot_log_bytes=10_000, turn_us=20 * MILLISECOND_US))
def test_recovery_may_take_longer_where_servers_collect_messages(cluster: SimulatedCluster) -> None:
    """Each chunk waits for a turn at both servers, so a server that was cut off needs a while to catch up."""
    leader = cluster.wait_for_leader()
    cluster.disconnect(cluster.rng.choice(cluster.others(leader)))
    for number in range(4):  # Larger files wouldn't be in the snapshot.
        cluster.change(leader, write(b"f%d" % number, cluster.rng.randbytes(100_000)))
    for _ in range(10):
        cluster.change(leader, write(b"g", cluster.rng.randbytes(5_000)))
    cluster.finish()
    assert cluster.simulation.recovery_us > 10 * SECOND_US
