"""Measures how long simulated servers at distant sites take to replace a leader that falls silent.

``python -m tests.stage5_evidence.simulation.elections`` prints the times. Time is simulated, so the results are the
same on every machine.
"""

import statistics
from contextlib import contextmanager

import click

from lab.simulation.cluster.network import LinkQuality
from statemachine.interface.options import Options
from tests.stage5_evidence.simulation.scenarios.cluster import MILLISECOND_US, SECOND_US, Settings, SimulatedCluster

FAILURES = 50
HEARTBEAT_MS = 60
DEFAULT_TIMEOUT_MS = (300, 600)
ROWS = (
    (1, DEFAULT_TIMEOUT_MS),
    (50, DEFAULT_TIMEOUT_MS),
    (100, DEFAULT_TIMEOUT_MS),
    (200, DEFAULT_TIMEOUT_MS),
    (200, (400, 1200)),
    (300, DEFAULT_TIMEOUT_MS),
    (300, (600, 1800)),
)
"""Round trips and election timeouts, in milliseconds."""
PATIENCE_US = 120 * SECOND_US


@contextmanager
def distant_cluster(seed, round_trip_ms, timeout_ms, loss=0.0):
    """Run five servers, whose delays vary by a tenth, until one of them leads."""
    one_way_us = round_trip_ms * MILLISECOND_US // 2
    links = LinkQuality(delay_us_min=one_way_us * 9 // 10, delay_us_max=one_way_us * 11 // 10, loss=loss)
    raft = Options(
        heartbeat_us=HEARTBEAT_MS * MILLISECOND_US,
        election_timeout_us_min=timeout_ms[0] * MILLISECOND_US,
        election_timeout_us_max=timeout_ms[1] * MILLISECOND_US,
    )
    cluster = SimulatedCluster(seed, Settings(servers=5, link_quality=lambda _: links, raft=raft))
    try:
        cluster.begin()
        cluster.wait_for_leader(within_us=PATIENCE_US)
        yield cluster
    finally:
        cluster.simulation.drop()


def seconds_to_replace_the_leader(seed, round_trip_ms, timeout_ms):
    """Cut the leader off, and return the time until its successor has committed an entry."""
    with distant_cluster(seed, round_trip_ms, timeout_ms) as cluster:
        cluster.run_for(cluster.rng.randrange(SECOND_US, 2 * SECOND_US))
        cluster.disconnect(cluster.wait_for_leader(within_us=PATIENCE_US))
        failed_us = cluster.loop.now_us
        cluster.wait_for_leader(within_us=PATIENCE_US)
        return (cluster.loop.now_us - failed_us) / SECOND_US


def elections_under_loss(round_trip_ms, loss, minutes):
    """Return how many terms pass with the default timeouts while no server fails."""
    with distant_cluster(0, round_trip_ms, DEFAULT_TIMEOUT_MS, loss) as cluster:
        first_term = cluster.raft(cluster.leader()).current_term
        cluster.run_for(minutes * 60 * SECOND_US)
        return max(cluster.raft(server).current_term for server in cluster.ids) - first_term


def main():
    click.echo("| round trip | `election_timeout_ms` | median | 90th percentile |\n|---|---|--:|--:|")
    for round_trip_ms, timeout_ms in ROWS:
        seconds = [seconds_to_replace_the_leader(seed, round_trip_ms, timeout_ms) for seed in range(FAILURES)]
        median, slow = statistics.median(seconds), statistics.quantiles(seconds, n=10)[-1]
        click.echo(f"| {round_trip_ms} ms | {[*timeout_ms]} | {median:.1f} s | {slow:.1f} s |")
    elections = elections_under_loss(round_trip_ms=300, loss=0.01, minutes=10)
    click.echo(f"\nelections in ten minutes at 300 ms, with 1% of the messages lost: {elections}")


if __name__ == "__main__":
    main()
