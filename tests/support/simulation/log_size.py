"""Measures the log of a simulated server. The students' copy of the course includes this file."""

from __future__ import annotations

from tests.stage5_evidence.simulation.scenarios.cluster import SimulatedCluster


def log_bytes(cluster: SimulatedCluster, server: int) -> int:
    """The size of the entries that a server keeps, in memory and on disk alone."""
    log, storage = cluster.raft(server).log, cluster.simulation.servers[server].storage
    index, size = log.first_index, log.memory_bytes
    while index <= log.memory_base:
        entries = storage.read_entries(index, log.memory_base)
        index, size = index + len(entries), size + sum(map(len, entries))
    return size
