"""A client that sends several reads without waiting never sees an older file after a newer one."""

from __future__ import annotations

from tests.stage5_evidence.simulation.scenarios.cluster import MILLISECOND_US, Settings, SimulatedCluster, near
from tests.stage5_evidence.simulation.scenarios.requests import read, write
from tests.stage5_evidence.simulation.scenarios.seeds import scenario
from tests.stage5_evidence.simulation.scenarios.steady import Steady


def read_at(cluster: SimulatedCluster, follower: int, *after_us: int) -> list[bytes]:
    """Read "f" over one connection at each of these times from now on; return the list that replies are added to."""
    server = cluster.server(follower)
    replies: list[bytes] = []
    client = server.connect(replies.append)
    for each_us in after_us:
        cluster.loop.after(each_us, lambda: server.soon(lambda: server.receive_from_client(client, b"read f\r\n")))
    return replies


def versions_read(replies: list[bytes]) -> list[int]:
    """Return the versions in replies to reads."""
    heads = [line.split() for line in b"".join(replies).split(b"\r\n") if line.startswith(b"CONTENTS")]
    return [int(head[1]) for head in heads]


@scenario(Settings(servers=5, link_quality=near))
def test_reads_of_one_connection_never_go_back(cluster: SimulatedCluster) -> None:
    """All servers change the file all the time, and one of them is sent two reads shortly after each other."""
    follower = cluster.rng.choice(cluster.others(cluster.wait_for_leader()))
    cluster.change(follower, write(b"f"))
    writers = Steady(cluster, cluster.ids, write(b"f"), 2 * MILLISECOND_US)
    readers = Steady(cluster, [follower] * 4, read(b"f"), 300)
    times_us = range(0, 20 * MILLISECOND_US, 500)
    clients = [read_at(cluster, follower, at_us, at_us + cluster.rng.randint(1, 1500)) for at_us in times_us]
    cluster.run_for(50 * MILLISECOND_US)
    writers.stop()
    readers.stop()
    for replies in clients:
        first, second = versions_read(replies)
        assert first <= second
