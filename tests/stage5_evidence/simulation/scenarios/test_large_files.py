"""Large files and long pipelines next to small requests. A piece is 128 KiB."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from lab.simulation.cluster.network import LinkQuality
from tests.stage5_evidence.simulation.scenarios.cluster import (
    MILLISECOND_US,
    RAFT,
    SECOND_US,
    Settings,
    SimulatedCluster,
    near,
)
from tests.stage5_evidence.simulation.scenarios.requests import Want, read, write
from tests.stage5_evidence.simulation.scenarios.seeds import scenario
from tests.stage5_evidence.simulation.scenarios.steady import Steady

PIECES = 8
PIPELINED = 600
DISTANCE_US = 50 * MILLISECOND_US


def upload_us(cluster: SimulatedCluster, server: int, meanwhile: Callable[[], object] = lambda: None) -> int:
    """Write a large file; return how long that takes."""
    begun_us = cluster.loop.now_us
    content = b"%d" % begun_us + bytes((PIECES - 1) * 128 * 1024)
    upload = cluster.ask(server, write(b"large", content))
    meanwhile()
    cluster.finish_asks(upload, within_us=3 * SECOND_US)
    assert upload.ok
    return cluster.loop.now_us - begun_us


def throttled(cluster: SimulatedCluster) -> int:
    """Return how often a server has had to wait with a throttled client."""
    return cluster.simulation.environment.events["throttled"]


@scenario(Settings(link_quality=near))
def test_a_client_that_is_alone_is_never_throttled(cluster: SimulatedCluster) -> None:
    server = cluster.rng.choice((leader := cluster.wait_for_leader(), *cluster.others(leader)))
    cluster.change(server)
    upload_us(cluster, server)
    assert all(reply.ok for reply in cluster.get(server, *[write(b"small")] * PIPELINED, read(b"large")))
    assert not throttled(cluster)


@pytest.mark.parametrize("want", [write(b"small"), read(b"small")], ids=["writes", "reads"])
@pytest.mark.parametrize("reconnects", [False, True], ids=["lasting connections", "a connection for each request"])
def test_a_large_file_and_small_requests_take_turns(want: Want, reconnects: bool) -> None:
    @scenario(Settings(link_quality=near))
    def run(cluster: SimulatedCluster) -> None:
        server = cluster.wait_for_leader()
        cluster.change(server, write(b"small"))
        others = Steady(cluster, [server] * 5, want, MILLISECOND_US, reconnects=reconnects)
        cluster.wait(lambda: others.replies > 10, SECOND_US, "the others are served")
        for _ in range(5):  # A file that happens to arrive all at once takes a single turn.
            before = others.replies
            assert (duration_us := upload_us(cluster, server)) < PIECES * 50 * MILLISECOND_US
            if throttled(cluster):
                break
        others.stop()
        assert throttled(cluster)
        assert others.replies - before >= min(PIECES, duration_us // MILLISECOND_US)

    run()


@scenario(Settings(link_quality=near))
def test_a_long_pipeline_and_small_requests_take_turns(cluster: SimulatedCluster) -> None:
    server = cluster.wait_for_leader()
    others = Steady(cluster, [server] * 10, write(b"small"), MILLISECOND_US)
    cluster.wait(lambda: others.replies > 30, SECOND_US, "the others are served")
    before = others.replies
    assert all(reply.ok for reply in cluster.get(server, *[write(b"many")] * PIPELINED))
    others.stop()
    assert 10 <= others.replies - before <= PIPELINED // 2


@scenario(Settings(link_quality=near))
def test_a_single_request_hardly_delays_a_large_file(cluster: SimulatedCluster) -> None:
    """In particular, the file doesn't wait for the next heartbeat."""
    leader = cluster.wait_for_leader()
    server = cluster.rng.choice((leader, *cluster.others(leader)))
    cluster.change(server)
    assert upload_us(cluster, server, lambda: cluster.ask(leader, write(b"small"))) < RAFT.heartbeat_us // 2


@scenario(Settings(link_quality=lambda _rng: LinkQuality(delay_us_min=DISTANCE_US, delay_us_max=DISTANCE_US)))
def test_pieces_for_a_distant_leader_do_not_wait_for_each_other(cluster: SimulatedCluster) -> None:
    """A promise and the proposal take two round trips each, and bringing a blob to a majority takes four."""
    server = cluster.others(cluster.wait_for_leader())[0]
    cluster.change(server)
    alone_us = upload_us(cluster, server)
    assert alone_us < 16 * DISTANCE_US
    others = Steady(cluster, [server] * 5, write(b"small"), MILLISECOND_US)
    cluster.wait(lambda: others.replies > 5, SECOND_US, "the others are served")
    next_to_others_us = upload_us(cluster, server)
    others.stop()
    assert next_to_others_us < 2 * alone_us
