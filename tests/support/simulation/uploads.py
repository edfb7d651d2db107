"""Uploads large content to a simulated cluster, and obstructs its replication."""

from __future__ import annotations

import attrs

from fileserver.server.blobs.messages import AHEAD, Kind
from raftnode.attachments import ApplicationMessage
from tests.stage5_evidence.simulation.scenarios.cluster import SECOND_US, Settings, SimulatedCluster, near
from tests.stage5_evidence.simulation.scenarios.requests import write

SIZE = 140_000
NEAR = Settings(link_quality=near, history_bytes=2_000)


def roles(cluster: SimulatedCluster) -> list[int]:
    """Return the leader, and then the followers."""
    leader = cluster.wait_for_leader()
    for server in cluster.ids:
        cluster.change(server)
    cluster.wait_until_equal()
    return [leader, *cluster.rng.sample(cluster.others(leader), len(cluster.ids) - 1)]


def upload(cluster: SimulatedCluster, name: bytes = b"large"):
    return write(name, cluster.rng.randbytes(SIZE))


def is_content(message) -> bool:
    return isinstance(message, ApplicationMessage) and message.kind in (Kind.BLOCKS, Kind.PUSH, Kind.PUSHED, AHEAD)


def blobs_of(cluster: SimulatedCluster, server: int) -> list[str]:
    return cluster.server(server).blob_files.names()


def fill_disk(cluster: SimulatedCluster, full: int) -> None:
    """Leave a server room for its log, but not for a blob. It keeps only one such blob in memory."""
    server = cluster.server(full)
    cluster.crash(full)
    server.options = attrs.evolve(server.options, blobs=attrs.evolve(server.options.blobs, unsaved_bytes_max=100_000))
    cluster.restart(full)
    cluster.change(full)
    server.disk.space_bytes, server.blob_files.has_been_full = server.disk.used_bytes() + 1_000, True


class Trickle:
    """Holds back all content, while the receivers see its first bytes arrive."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self.cluster = cluster
        self.held = []
        cluster.network.lets_pass = self.lets_pass
        for receiver in cluster.ids:
            for sender in cluster.others(receiver):
                cluster.server(receiver).node.inbox.inflows[sender].has_lane = True

    def lets_pass(self, sender: int, to: int, message) -> bool:
        if is_content(message):
            self.held.append((sender, to, message))
        return not is_content(message)

    def flow(self, seconds: int, pause_seconds: int = 1) -> None:
        for _ in range(seconds // pause_seconds):
            self.cluster.run_for(pause_seconds * SECOND_US)
            for sender, to, _ in self.held:
                self.cluster.server(to).node.inbox.inflows[sender].received(1000, is_halfway=True)

    def finish(self) -> None:
        self.cluster.network.lets_pass = None
        for sent in self.held:
            self.cluster.send(*sent)
