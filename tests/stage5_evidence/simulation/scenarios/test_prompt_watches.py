"""A client that watches on a follower doesn't wait for heartbeats, and followers without watches cost nothing more."""

from __future__ import annotations

import re

from statemachine.interface.messages import Committed
from tests.stage5_evidence.simulation.scenarios.cluster import (
    MILLISECOND_US,
    RAFT,
    SECOND_US,
    Settings,
    SimulatedCluster,
    near,
)
from tests.stage5_evidence.simulation.scenarios.seeds import scenario

PROMPT_US = RAFT.heartbeat_us // 4


class Watcher:
    """A connection that has begun to watch."""

    def __init__(self, cluster: SimulatedCluster, server_id: int, request: bytes) -> None:
        self._cluster, self._server = cluster, cluster.server(server_id)
        self._received: list[bytes] = []
        self._client = self._server.connect(self._received.append)
        self.send(request)
        cluster.wait(lambda: bool(self._received), SECOND_US, "the watch begins")

    def send(self, request: bytes) -> None:
        self._server.soon(lambda: self._server.receive_from_client(self._client, request + b"\r\n"))

    def expect(self, version: int) -> None:
        is_told = re.compile(rb"(EVENT|CHANGE) %d " % version).search
        self._cluster.wait(lambda: bool(is_told(b"".join(self._received))), PROMPT_US, "the event")


def change_and_expect(cluster: SimulatedCluster, leader: int, watchers: list[Watcher]) -> None:
    for _ in range(3):
        version = cluster.change(leader)
        for watcher in watchers:
            watcher.expect(version)
        cluster.run_for(cluster.rng.randint(0, 100) * MILLISECOND_US)


@scenario(Settings(servers=5, link_quality=near))
def test_events_come_at_once_under_each_leader(cluster: SimulatedCluster) -> None:
    leader = cluster.wait_for_leader()
    cluster.run_for(3 * RAFT.heartbeat_us)
    requests = (b"watch", b"follow", b"subscribe", b"track")
    watchers = [Watcher(cluster, *each) for each in zip(cluster.others(leader), requests, strict=True)]
    change_and_expect(cluster, leader, watchers)
    cluster.crash(leader)
    change_and_expect(cluster, cluster.wait_for_leader(), watchers)


@scenario(Settings(link_quality=near))
def test_the_leader_sends_nothing_more_once_the_last_watch_has_ended(cluster: SimulatedCluster) -> None:
    leader = cluster.wait_for_leader()
    follower = cluster.rng.choice(cluster.others(leader))
    first, second = (Watcher(cluster, follower, b"watch") for _ in range(2))
    first.send(b"unwatch")
    cluster.run_for(2 * RAFT.heartbeat_us)
    change_and_expect(cluster, leader, [second])
    second.send(b"unwatch")
    cluster.run_for(2 * RAFT.heartbeat_us)
    traffic = cluster.count()
    change_and_expect(cluster, leader, [])
    assert not traffic.messages[Committed]
