"""Requests of a server's earlier run that arrive when the present one has long begun."""

from __future__ import annotations

from raftnode.network.proposals import Proposals, Propose
from raftnode.sessions.proposer import OPENS_SESSION
from tests.stage5_evidence.simulation.scenarios.cluster import MILLISECOND_US, SECOND_US, Settings, SimulatedCluster
from tests.stage5_evidence.simulation.scenarios.requests import Ask, append, read, write
from tests.stage5_evidence.simulation.scenarios.seeds import scenario

PIECE_BYTES = 128 << 10
"""Big contents go into the log by pieces of this size."""


def restarted_follower(cluster: SimulatedCluster) -> tuple[int, int, Proposals]:
    """The leader, a follower that has been restarted, and how its run before that asked for a session."""
    leader = cluster.wait_for_leader()
    follower = cluster.rng.choice(cluster.others(leader))
    cluster.change(follower)
    session = cluster.server(leader).node.replica.session_of(follower)
    assert session is not None, "it has made a change"
    cluster.crash(follower)
    cluster.run_for(100 * MILLISECOND_US)
    cluster.restart(follower)
    cluster.change(follower)
    return cluster.wait_for_leader(), follower, Proposals((Propose(OPENS_SESSION, session.nonce, 0, b""),))


@scenario(Settings(servers=3))
def test_a_big_write_is_whole_though_an_old_request_for_a_session_comes(cluster: SimulatedCluster) -> None:
    leader, follower, request = restarted_follower(cluster)
    content = b"".join(b"%015d\n" % number for number in range(40 * PIECE_BYTES // 16))
    writing = cluster.ask(follower, write(b"big", content))
    cluster.run_for(20 * MILLISECOND_US)
    while not writing.replies:
        cluster.send(follower, leader, request)
        cluster.run_for(20 * MILLISECOND_US)
    cluster.finish_asks(writing)
    assert cluster.get(follower, read(b"big"))[0].content == content


@scenario(Settings(servers=3, snapshot_log_bytes=20_000))
def test_a_change_is_made_once_though_an_old_request_for_a_session_comes(cluster: SimulatedCluster) -> None:
    """Its server doesn't see it applied, but a snapshot that has it."""
    leader, follower, request = restarted_follower(cluster)
    cluster.network.lets_pass = lambda _sender, receiver, _message: receiver != follower
    appending = cluster.ask(follower, append(b"f", b"once"))
    cluster.wait(lambda: cluster.store(leader).lookup(b"f") is not None, SECOND_US, "the change at the leader")
    cluster.send(follower, leader, request)
    for number in range(60):
        cluster.change(leader, write(b"%d" % (number % 5), b"%04d" % number * 750))
    assert cluster.raft(leader).log.first_index > cluster.applied_index(follower) + 1, "it needs a snapshot"
    cluster.network.lets_pass = None
    cluster.finish_asks(appending, within_us=20 * SECOND_US)
    assert cluster.get(leader, read(b"f"))[0].content == b"once"


@scenario(Settings(servers=3, request_timeout_us=2 * SECOND_US))
def test_what_was_given_up_long_ago_replaces_nothing_new(cluster: SimulatedCluster) -> None:
    """Its server was cut off as it proposed it, and finds the others again much later."""
    follower = cluster.rng.choice(cluster.others(cluster.wait_for_leader()))
    cluster.change(follower, write(b"f"))
    cluster.disconnect(follower)
    given_up = cluster.ask(follower, write(b"f", b"old"))
    cluster.finish_asks(given_up, within_us=4 * SECOND_US)
    assert given_up.reply.line.startswith(b"ERR_INTERNAL outcome unknown")
    other = cluster.wait_for_leader()
    cluster.change(other, write(b"f", b"new"))
    cluster.run_for(60 * SECOND_US)
    cluster.connect(follower)
    cluster.change(follower, write(b"g"))
    assert cluster.get(other, read(b"f"))[0].content == b"new"


@scenario(Settings(servers=3, request_timeout_us=2 * SECOND_US))
def test_abandoned_writes_of_an_isolated_leader_replace_nothing_new(cluster: SimulatedCluster) -> None:
    leader = cluster.wait_for_leader()
    cluster.change(leader, write(b"f"))
    cluster.disconnect(leader)
    small = cluster.ask(leader, write(b"f", b"old"))
    big = cluster.ask(leader, write(b"g", b"old" * PIECE_BYTES))
    cluster.finish_asks(small, big, within_us=6 * SECOND_US)
    assert [ask.reply.word for ask in (small, big)] == [b"ERR_INTERNAL"] * 2
    other = cluster.wait_for_leader()
    for want in (write(b"f", b"new"), write(b"g", b"newer")):
        cluster.change(other, want)
    cluster.run_for(60 * SECOND_US)
    cluster.connect(leader)
    cluster.change(leader, write(b"h", b"as big" * PIECE_BYTES))
    assert [reply.content for reply in cluster.get(other, read(b"f"), read(b"g"))] == [b"new", b"newer"]
    store, blob_bytes = cluster.store(other), cluster.simulation.consistency.blob_bytes
    kept = b"".join([*store.snapshot(), *(blob_bytes[blob_id] for blob_id in store.sealer.table.ids())])
    assert b"as big" * 100 in kept
    assert b"old" * 100 not in kept, "pieces are kept for nothing"


def stand_still(cluster: SimulatedCluster, *, with_clock: bool) -> None:
    """Pause a server that has requests. Their clients give up and write elsewhere, which must last."""
    server = cluster.rng.choice(cluster.ids)
    cluster.wait_for_leader()
    cluster.change(server, write(b"big", bytes(PIECE_BYTES)))
    names = [b"%d" % number for number in range(12)]
    asked: list[Ask] = []
    for name in names:
        content = b"old %b " % name * (PIECE_BYTES // 4 if cluster.rng.random() < 0.2 else 1)
        asked.append(cluster.ask(server, write(name, content), patience_us=200 * SECOND_US))
        cluster.run_for(cluster.rng.randrange(300))
        if len(asked) == 6:
            cluster.pause(server, 100 * SECOND_US)
            if with_clock:
                cluster.server(server).clock.jump(-100 * SECOND_US)
    cluster.run_for(20 * SECOND_US)
    other = cluster.wait_for_leader(cluster.others(server))
    for name in names:
        cluster.change(other, write(name, b"new " + name))
    cluster.run_for(60 * SECOND_US)
    cluster.finish_asks(*asked, within_us=60 * SECOND_US)
    assert [reply.content for reply in cluster.get(other, *map(read, names))] == [b"new " + name for name in names]
    cluster.run_for(SECOND_US)
    cluster.change(server)


@scenario(Settings(servers=3, request_timeout_us=2 * SECOND_US))
def test_a_paused_server_applies_no_stale_requests(cluster: SimulatedCluster) -> None:
    stand_still(cluster, with_clock=False)


@scenario(Settings(servers=3, request_timeout_us=2 * SECOND_US))
def test_a_server_paused_with_its_clock_applies_no_stale_requests(cluster: SimulatedCluster) -> None:
    """As in a virtual machine that was paused."""
    stand_still(cluster, with_clock=True)


@scenario(Settings(servers=3))
def test_a_paused_server_does_not_retry_stale_requests_before_their_timeout(cluster: SimulatedCluster) -> None:
    """The heartbeats that have waited for it tell it the time in small steps."""
    stand_still(cluster, with_clock=True)
