"""Logs that are laid on servers' disks before they start: what an exact script begins with."""

from __future__ import annotations

from itertools import groupby

from raftnode.sessions.entries import encode_tick
from raftnode.storage.log_format import StorageIdentity
from raftnode.storage.storage import Storage
from statemachine.interface.events import HardState, Stretch
from tests.stage5_evidence.simulation.scenarios.cluster import SimulatedCluster


def lay_log(cluster: SimulatedCluster, server: int, terms: tuple[int, ...], current_term: int) -> None:
    """Give a server that has never run entries of these terms, from index 1 on, saved by the product's own storage.

    The entries do nothing but tell the time; those of one index and term are the same on all servers.
    """
    simulated = cluster.server(server)
    identity = StorageIdentity(cluster.simulation.environment.config.cluster, server)
    storage, _ = Storage.open(simulated.directory, identity, simulated.disk, [])
    entries = [(term, encode_tick(term * 100 + index)) for index, term in enumerate(terms, 1)]
    stretches = []
    first_index = 1
    for term, group in groupby(entries, key=lambda entry: entry[0]):
        stretch = Stretch(first_index, term, tuple(entry for _, entry in group))
        stretches.append(stretch)
        first_index = stretch.last_index + 1
    storage.save(HardState(current_term, None), stretches)
    storage.close()
