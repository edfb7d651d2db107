"""Small blobs are pushed on fast links, and pulled if that fails."""

from __future__ import annotations

from collections import Counter

import pytest

from fileserver.server.blobs.messages import AHEAD, Kind, Step
from fileserver.server.blobs.pusher import UNNAMED_US_MAX
from lab.simulation.cluster.network import LinkQuality
from raftnode.attachments import ApplicationMessage
from tests.stage5_evidence.simulation.scenarios.cluster import (
    MILLISECOND_US,
    SECOND_US,
    Settings,
    SimulatedCluster,
    Traffic,
)
from tests.stage5_evidence.simulation.scenarios.requests import delete, read
from tests.stage5_evidence.simulation.scenarios.seeds import scenario
from tests.support.simulation.uploads import NEAR, SIZE, Trickle, blobs_of, fill_disk, is_content, roles, upload

pytestmark = pytest.mark.full

ROUND_TRIP_US = 100 * MILLISECOND_US
FAR = Settings(link_quality=lambda _rng: LinkQuality(delay_us_min=ROUND_TRIP_US // 2, delay_us_max=ROUND_TRIP_US // 2))


def open_windows(cluster: SimulatedCluster) -> list[int]:
    """Let all servers measure their links. Return the leader, and then the followers."""
    servers = roles(cluster)
    for server in servers:
        cluster.change(server, upload(cluster, b"first-%d" % server))
    cluster.wait_until_equal()
    return servers


def kinds_in(traffic: Traffic) -> Counter[int]:
    return Counter(message.kind for _, _, message in traffic.sent if isinstance(message, ApplicationMessage))


@scenario(FAR)
def test_a_lone_upload_takes_three_round_trips_at_the_leader_and_four_at_a_follower(cluster: SimulatedCluster) -> None:
    leader, follower, _ = open_windows(cluster)
    for origin, round_trips in (leader, 3), (follower, 4):
        cluster.change(origin, upload(cluster), within_us=round_trips * ROUND_TRIP_US + ROUND_TRIP_US // 2)


@scenario(NEAR)
def test_concurrent_uploads_are_each_pushed_once(cluster: SimulatedCluster) -> None:
    _, origin, _ = open_windows(cluster)
    traffic = cluster.count()
    asks = [cluster.ask(origin, upload(cluster, b"%d" % number)) for number in range(4)]
    cluster.finish_asks(*asks, within_us=200 * MILLISECOND_US)
    cluster.run_for(2 * SECOND_US)
    assert all(ask.ok for ask in asks)
    kinds = kinds_in(traffic)
    assert [kinds[each] for each in (AHEAD, Kind.PUSH, Kind.BLOCKS, Step.SPREAD, Step.OFFER)] == [4, 4, 0, 0, 0]


@scenario(NEAR)
def test_a_lost_push_is_pulled(cluster: SimulatedCluster) -> None:
    _, origin, _ = open_windows(cluster)
    cluster.network.lets_pass = lambda _sender, _to, message: getattr(message, "kind", None) not in (AHEAD, Kind.PUSH)
    cluster.change(origin, upload(cluster), within_us=2 * SECOND_US)
    cluster.wait_until_equal(within_us=2 * SECOND_US)
    cluster.network.lets_pass = None


@scenario(NEAR)
def test_a_corrupt_push_is_pulled(cluster: SimulatedCluster) -> None:
    leader, *_ = open_windows(cluster)
    trickle = Trickle(cluster)
    ask = cluster.ask(leader, upload(cluster))
    cluster.run_for(100 * MILLISECOND_US)
    cluster.network.lets_pass = None
    assert [message.kind for _, _, message in trickle.held] == [Kind.PUSH, Kind.PUSH]
    for sender, to, message in trickle.held:
        *intact, last = message.strings
        cluster.send(sender, to, ApplicationMessage(message.kind, (*intact, last[::-1])))
    cluster.finish_asks(ask, within_us=2 * SECOND_US)
    assert ask.ok


@scenario(NEAR)
def test_an_entry_that_overtakes_its_blob_does_not_have_it_sent_twice(cluster: SimulatedCluster) -> None:
    _, origin, slow = open_windows(cluster)
    trickle = Trickle(cluster)
    cluster.network.lets_pass = lambda sender, to, message: to != slow or trickle.lets_pass(sender, to, message)
    traffic = cluster.count()
    cluster.change(origin, upload(cluster), within_us=100 * MILLISECOND_US)
    cluster.run_for(300 * MILLISECOND_US)
    assert kinds_in(traffic)[Kind.CLAIM] == 1
    assert [message.kind for _, _, message in trickle.held] == [Kind.PUSH, Kind.PUSHED]
    trickle.finish()
    cluster.wait_until_equal(within_us=300 * MILLISECOND_US)
    cluster.run_for(2 * SECOND_US)
    assert not kinds_in(traffic)[Kind.BLOCKS]


@scenario(NEAR)
def test_a_link_that_turns_slow_carries_nothing_twice_and_gets_no_more_pushes(cluster: SimulatedCluster) -> None:
    _, origin, _ = open_windows(cluster)
    for expected in [AHEAD, Kind.PUSHED], [Kind.BLOCKS]:
        trickle = Trickle(cluster)
        ask = cluster.ask(origin, upload(cluster))
        trickle.flow(14)
        traffic = cluster.count()
        trickle.finish()
        cluster.finish_asks(ask)
        assert ask.ok
        assert [message.kind for _, _, message in trickle.held] == expected
        assert not kinds_in(traffic)[Kind.REQUEST]


@scenario(NEAR)
def test_a_burst_of_pushes_on_links_that_turn_slow_reaches_each_server_once(cluster: SimulatedCluster) -> None:
    leader, origin, _ = open_windows(cluster)
    term = cluster.raft(leader).current_term
    cluster.network.link_quality = LinkQuality(bytes_per_second=SIZE)
    traffic = cluster.count()
    asks = [cluster.ask(origin, upload(cluster, b"%d" % number)) for number in range(12)]
    cluster.finish_asks(*asks, within_us=18 * SECOND_US)
    cluster.wait_until_equal()
    assert all(ask.ok for ask in asks)
    assert kinds_in(traffic)[AHEAD] == len(asks)
    assert max(traffic.bytes_to.values()) < (len(asks) + 1) * SIZE
    assert cluster.raft(leader).current_term == term


@scenario(NEAR)
def test_an_upload_survives_the_leader_that_it_was_sent_ahead_to(cluster: SimulatedCluster) -> None:
    leader, origin, other = open_windows(cluster)
    cluster.network.lets_pass = lambda sender, *_: sender != leader
    ask = cluster.ask(origin, upload(cluster))
    cluster.run_for(50 * MILLISECOND_US)
    assert cluster.server(leader).blobs.pusher.unnamed
    cluster.crash(leader)
    cluster.network.lets_pass = None
    cluster.finish_asks(ask)
    assert ask.ok
    assert blobs_of(cluster, other) == blobs_of(cluster, origin)


@scenario(NEAR)
def test_a_blob_whose_promise_never_arrives_is_forgotten(cluster: SimulatedCluster) -> None:
    leader, origin, _ = open_windows(cluster)
    unnamed = cluster.server(leader).blobs.pusher.unnamed
    cluster.network.lets_pass = lambda sender, _to, message: sender != origin or is_content(message)
    cluster.ask(origin, upload(cluster))
    cluster.run_for(50 * MILLISECOND_US)
    assert unnamed
    cluster.crash(origin)
    cluster.network.lets_pass = None
    cluster.run_for(UNNAMED_US_MAX + SECOND_US)
    assert not unnamed


@scenario(NEAR)
def test_pushes_do_not_fill_the_memory_of_a_server_with_a_full_disk(cluster: SimulatedCluster) -> None:
    leader, full, origin = open_windows(cluster)
    fill_disk(cluster, full)
    for number in range(4):
        cluster.change(origin, upload(cluster, b"%d" % number))
        cluster.run_for(100 * MILLISECOND_US)
    assert len(cluster.server(full).blobs.states.unsaved) <= 1
    assert cluster.get(full, read(b"3"))[0].content == cluster.get(leader, read(b"3"))[0].content
    assert cluster.get(full, delete(b"3"))[0].ok
