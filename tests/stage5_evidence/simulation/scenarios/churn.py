"""Steps that several scenarios share: crashing and cutting off leaders, churn, and the course's generic test."""

from __future__ import annotations

import attrs

from lab.simulation.options import Load
from tests.stage5_evidence.simulation.scenarios.cluster import (
    LEADER_WITHIN_US,
    MILLISECOND_US,
    RAFT,
    SECOND_US,
    SimulatedCluster,
)
from tests.stage5_evidence.simulation.scenarios.requests import append

READ_WRITE_CAS = (3, 0, 2, 3, 0, 1, 0)
"""How often clients read, stat, write, cas, delete, append and touch: the course's Get, Put, and Put by version."""


def clients(count: int, files: int = 1, think_us: int = 600 * MILLISECOND_US) -> Load:
    """Return a load of clients that read and change a few files."""
    return Load(
        clients=count,
        think_us=think_us,
        patience_us=SECOND_US,
        files=files,
        weights=READ_WRITE_CAS,
        expires=0.0,
        pipelined=0.0,
        big=0.0,
    )


SCARCE = attrs.evolve(RAFT, append_bytes_max=1, inflight_messages_max=1)
"""One entry in a message, and the next only when that was answered: leaders that crash leave logs of all kinds."""


def ask_leaders(cluster: SimulatedCluster) -> int | None:
    """Wait a moment for a leader, submit a change at every server that believes it leads, and return one of them."""
    limit_us = cluster.loop.now_us + SECOND_US
    while not any(cluster.server(server).is_leader for server in cluster.present) and cluster.loop.now_us < limit_us:
        cluster.run_for(2 * MILLISECOND_US)
    found = None
    for server in cluster.up:
        if cluster.server(server).is_leader:
            cluster.propose(server, 1)
            found = server if found is None or cluster.rng.random() < 0.5 else found
    return found


def pause_a_moment(cluster: SimulatedCluster) -> None:
    """Let some time pass: mostly very little, sometimes more (as in the course's Figure 8 test)."""
    longest_us = 500 * MILLISECOND_US if cluster.rng.random() < 0.1 else 50 * MILLISECOND_US
    cluster.run_for(cluster.rng.randrange(longest_us))


def churn(cluster: SimulatedCluster, rounds: int) -> None:
    """Disconnect, connect, restart and crash random servers, but keep a majority or restore it soon."""
    rng = cluster.rng
    for _ in range(rounds):
        if rng.random() < 0.2 and len(cluster.present) > cluster.majority:
            cluster.disconnect(rng.choice(cluster.present))
        if rng.random() < 0.5:
            server = rng.choice(cluster.ids)
            if server not in cluster.up:
                cluster.restart(server)
            cluster.connect(server)
        if rng.random() < 0.2 and len(cluster.present) > cluster.majority:
            cluster.crash(rng.choice(cluster.present))
        cluster.run_for(rng.randrange(100, 400) * MILLISECOND_US)


def repartition(cluster: SimulatedCluster, rounds: int) -> None:
    """Split the servers at random into two groups, again and again."""
    for _ in range(rounds):
        first = {server for server in cluster.ids if cluster.rng.random() < 0.5}
        cluster.split(first, set(cluster.others(*first)))
        cluster.run_for(cluster.rng.randrange(400, 900) * MILLISECOND_US)


def generic(
    cluster: SimulatedCluster,
    *,
    crashes: bool = False,
    partitions: bool = False,
    rounds: int = 2,
    work_us: int = 800 * MILLISECOND_US,
) -> None:
    """The course's generic test: clients work, under partitions if told so; then all servers crash and restart.

    Each round ends with a change that has to be acknowledged, so that every round has seen the cluster well.
    """
    consistency = cluster.simulation.consistency
    cluster.wait_for_leader()
    for _ in range(rounds):
        if partitions:
            repartition(cluster, 2)
            cluster.mend()
        else:
            cluster.run_for(work_us)
        if crashes:
            cluster.crash(*cluster.ids)
            cluster.run_for(cluster.rng.randrange(300) * MILLISECOND_US)
            cluster.restart(*cluster.ids)
        cluster.wait_for_leader()
        change_until_acknowledged(cluster)
    cluster.wait(lambda: consistency.changes_acknowledged > rounds, LEADER_WITHIN_US, "the clients served as well")


def change_until_acknowledged(cluster: SimulatedCluster) -> None:
    """Make a change at any server. On a lossy network this may take several attempts."""
    for _ in range(10):
        ask = cluster.ask(cluster.rng.choice(cluster.up), append(b"rounds"), patience_us=5 * SECOND_US)
        cluster.finish_asks(ask)
        if ask.ok:
            return
    raise AssertionError("no change was acknowledged in ten attempts")
