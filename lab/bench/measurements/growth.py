"""Measures how the cost grows with files, snapshots and connections, what an idle server costs, and a failover."""

from __future__ import annotations

import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Final

import attrs

from fileserver.config import Address
from fileserver.local_cluster.launcher import LocalCluster
from lab.bench.cases import WRITE_64, Measured, median_of
from lab.bench.cpu import CpuMeter
from lab.bench.load import generator
from lab.bench.load.clients import connect_all
from lab.bench.local import wait_until
from lab.bench.measurements.greedy_client import greedy_client, upload_next_to_small_writes
from lab.bench.measurements.once import once
from lab.bench.measurements.put import put
from lab.bench.measurements.python_client import python_client
from lab.bench.measurements.rounds import MeasureOptions, compare, fill, fresh_cluster, measure
from lab.bench.results import GrowthResult

FEW_FILES: Final = 10_000
MANY_FILES: Final = 1_000_000
MANY_FILES_BYTES: Final = 100
MANY_FILES_LOSS_MAX: Final = 0.15
MANY_FILES_SETTLE_SECONDS: Final = 15.0
"""By then, the servers have made snapshots of the files."""
SNAPSHOT_LOG_BYTES: Final = 2 * 1024 * 1024
"""Small enough for a snapshot about every second."""
SNAPSHOTS_LOSS_MAX: Final = 0.15
SNAPSHOTS_P99_MAX_US: Final = 100_000
IDLE_CONNECTIONS: Final = 936
IDLE_CONNECTIONS_LOSS_MAX: Final = 0.10
WATCHES: Final = 1_000
WATCHES_LOSS_MAX: Final = 0.15
IDLE_SECONDS: Final = 5.0
IDLE_SHARE_MAX: Final = 0.015
MEMORY_FILES: Final = 100_000
MEMORY_FILE_BYTES: Final = 1024
MEMORY_BYTES_MAX: Final = 2.5 * 1024
START_SECONDS_MAX: Final = 6.0
START_PATIENCE_SECONDS: Final = 120.0
GAP_US_MAX: Final = 1_500_000
QUICK_GAP_US_MAX: Final = 400_000
QUICK_TIMEOUTS: Final = {
    "election_timeout_min_us": 100_000,
    "election_timeout_max_us": 200_000,
    "heartbeat_us": 20_000,
}
KILL_AFTER_SECONDS: Final = 1.0
GAP_SECONDS: Final = 3.0
SETTLE_SECONDS: Final = 1.0


def many_files(options: MeasureOptions) -> list[GrowthResult]:
    """Compare two clusters, one with a hundred times the files of the other; then start a server from a snapshot."""
    few = attrs.evolve(WRITE_64, load=attrs.evolve(WRITE_64.load, size_bytes=MANY_FILES_BYTES, files=FEW_FILES))
    many = attrs.evolve(few, load=attrs.evolve(few.load, files=MANY_FILES))
    with fresh_cluster(options.servers) as small, fresh_cluster(options.servers) as large:
        fill(small, few.load)
        options.tell(f"writing {MANY_FILES:,} files")
        fill(large, many.load)
        time.sleep(MANY_FILES_SETTLE_SECONDS)
        comparison = compare(options, "many files", partial(measure, small, few), partial(measure, large, many))
        small.terminate(*small.running)
        options.tell(f"starting a server with {MANY_FILES:,} files")
        start_seconds = start_from_snapshot(large)
    return [
        comparison.result("many-files", f"with {MANY_FILES:,} files against {FEW_FILES:,}", MANY_FILES_LOSS_MAX),
        GrowthResult(
            name="many-files",
            what=f"start from a snapshot of {MANY_FILES:,} files",
            value=f"{start_seconds:.1f} s",
            limit=f"{START_SECONDS_MAX:g} s",
            is_ok=start_seconds < START_SECONDS_MAX,
        ),
    ]


def start_from_snapshot(cluster: LocalCluster) -> float:
    """Return how many seconds a follower takes to start from a snapshot that has every file."""
    leader = cluster.leader()
    follower = next(server_id for server_id in cluster.ids if server_id != leader)
    cluster.terminate(follower)
    cluster.set_for_next_starts(snapshot_log_bytes=1)
    cluster.launch(follower)
    cluster.leader()
    fill(cluster, attrs.evolve(WRITE_64.load, files=1))  # With that limit, one more change leads to a snapshot.
    applied_index = cluster.status(leader)["applied_index"]
    wait_until(
        "there is a snapshot of all files",
        lambda: _last_index(_newest_snapshot(cluster, follower)) >= applied_index,
        START_PATIENCE_SECONDS,
    )
    cluster.terminate(follower)
    started_at = time.monotonic()
    cluster.launch(follower)
    wait_until(
        f"server {follower} has all files",
        lambda: cluster.status(follower).get("applied_index", 0) >= applied_index,
        START_PATIENCE_SECONDS,
    )
    return time.monotonic() - started_at


def _newest_snapshot(cluster: LocalCluster, server_id: int) -> str:
    """Return the file name of a server's newest snapshot, or an empty string."""
    return max((path.name for path in cluster.directory_of(server_id).glob("*.snap")), default="")


def _last_index(snapshot: str) -> int:
    """Return the last entry that a snapshot with this file name covers."""
    return int(snapshot.split("-")[1]) if snapshot else 0


def snapshots(options: MeasureOptions) -> list[GrowthResult]:
    """Compare two clusters, one of which makes snapshots all the time."""
    with (
        fresh_cluster(options.servers) as normal,
        fresh_cluster(options.servers, snapshot_log_bytes=SNAPSHOT_LOG_BYTES) as busy,
    ):
        for cluster in (normal, busy):
            fill(cluster, WRITE_64.load)
        leader = busy.leader()
        first = _newest_snapshot(busy, leader)
        comparison = compare(options, "snapshots", partial(measure, normal, WRITE_64), partial(measure, busy, WRITE_64))
        is_made = _newest_snapshot(busy, leader) != first
    p99_us = median_of(comparison.strained).p99_us
    return [
        comparison.result("snapshots", "while snapshots are made", SNAPSHOTS_LOSS_MAX),
        GrowthResult(
            name="snapshots",
            what="99th percentile of write-64 while snapshots are made",
            value=f"{p99_us / 1000:.1f} ms" if is_made else "no snapshot was made; try a longer --secs",
            limit=f"{SNAPSHOTS_P99_MAX_US / 1000:g} ms",
            is_ok=is_made and p99_us < SNAPSHOTS_P99_MAX_US,
        ),
    ]


def idle_connections(options: MeasureOptions) -> list[GrowthResult]:
    """Compare a cluster with itself when it has many idle connections."""
    with fresh_cluster(options.servers) as cluster:
        fill(cluster, WRITE_64.load)

        def with_connections(seconds: float) -> Measured:
            with _connected(cluster.leader_address(), [b""] * IDLE_CONNECTIONS):
                return measure(cluster, WRITE_64, seconds)

        comparison = compare(options, "idle connections", partial(measure, cluster, WRITE_64), with_connections)
    strain = f"with {IDLE_CONNECTIONS} idle connections"
    return [comparison.result("idle-connections", strain, IDLE_CONNECTIONS_LOSS_MAX)]


@contextmanager
def _connected(server: Address, requests: Sequence[bytes]) -> Iterator[None]:
    """Keep a connection open for each of these requests, and read no replies: the system has space for them."""
    clients = connect_all((server,), len(requests))
    try:
        for client, request in zip(clients, requests, strict=True):
            client.socket.sendall(request)
        yield
    finally:
        for client in clients:
            client.socket.close()


def watches(options: MeasureOptions) -> list[GrowthResult]:
    """Compare a cluster with itself when many clients watch: a file of its own each, or all the same one.

    Either way there is an event for every tenth write, on average.
    """
    results = []
    load = WRITE_64.load
    # No other file has a name that begins with one of these.
    names = [b"%b/%d" % (load.folder.encode(), number) for number in range(load.files - WATCHES, load.files)]
    with fresh_cluster(options.servers) as cluster:
        fill(cluster, load)
        for strain, watched in (("a file each", names), ("the same file", names[:1] * WATCHES)):

            def with_watches(seconds: float, watched: Sequence[bytes] = watched) -> Measured:
                version = cluster.status(cluster.leader())["version"]
                requests = [b"watch %d %b\r\n" % (version, name) for name in watched]
                with _connected(cluster.leader_address(), requests):
                    return measure(cluster, WRITE_64, seconds)

            comparison = compare(options, f"watches of {strain}", partial(measure, cluster, WRITE_64), with_watches)
            what = f"with {WATCHES:,} clients that watch {strain}"
            results.append(comparison.result("watches", what, WATCHES_LOSS_MAX))
    return results


def idle_cpu(options: MeasureOptions) -> list[GrowthResult]:
    """Measure the CPU time of servers without clients."""
    with fresh_cluster(options.servers) as cluster:
        cluster.leader()
        time.sleep(SETTLE_SECONDS)
        options.tell(f"idle for {IDLE_SECONDS:g} s")
        meters = [CpuMeter([pid]) for pid in cluster.pids]
        time.sleep(IDLE_SECONDS)
        shares = [(meter.servers_us() or 0) / 1e6 / IDLE_SECONDS for meter in meters]
    return [
        GrowthResult(
            name="idle-cpu",
            what=f"CPU time of an idle server, one of {options.servers}",
            value=f"{max(shares):.2%} of a core (mean {statistics.mean(shares):.2%})",
            limit=f"{IDLE_SHARE_MAX:.1%}",
            is_ok=max(shares) < IDLE_SHARE_MAX,
        )
    ]


def memory(options: MeasureOptions) -> list[GrowthResult]:
    """Measure the memory that a file takes, with its share of the log."""
    each = memory_per_file(options, MEMORY_FILES)
    return [
        GrowthResult(
            name="memory",
            what=f"memory for a file of {MEMORY_FILE_BYTES // 1024} KiB, one of {MEMORY_FILES:,}",
            value=f"{each / 1024:.2f} KiB",
            limit=f"{MEMORY_BYTES_MAX / 1024:g} KiB",
            is_ok=each < MEMORY_BYTES_MAX,
        )
    ]


def memory_per_file(options: MeasureOptions, files: int) -> float:
    """Return the bytes of memory that each file adds, on the server that grows most."""
    load = attrs.evolve(WRITE_64.load, size_bytes=MEMORY_FILE_BYTES, files=files)
    with fresh_cluster(options.servers) as cluster:
        before = {server_id: cluster.memory_bytes(server_id) for server_id in cluster.ids}
        options.tell(f"writing {files:,} files")
        fill(cluster, load)
        time.sleep(SETTLE_SECONDS)
        return max((cluster.memory_bytes(server_id) - before[server_id]) / files for server_id in cluster.ids)


def failover(options: MeasureOptions) -> list[GrowthResult]:
    """Measure how long clients of the other servers wait when the leader is killed."""
    results = []
    for settings, timeouts, limit_us in (
        ({}, "default timeouts", GAP_US_MAX),
        (QUICK_TIMEOUTS, "timeouts of 100 to 200 ms", QUICK_GAP_US_MAX),
    ):
        with fresh_cluster(options.servers, **settings) as cluster:
            gaps_us, errors = kill_leaders(cluster, options, timeouts)
        longest = max(gaps_us) / 1e6
        median = statistics.median(gaps_us) / 1e6
        results.append(
            GrowthResult(
                name="failover",
                what=f"longest time without an acknowledged write, leader killed under write-64, {timeouts}",
                value=f"{longest:.2f} s (median of {len(gaps_us)}: {median:.2f} s)",
                limit=f"{limit_us / 1e6:g} s",
                is_ok=max(gaps_us) < limit_us and not errors,
                errors=errors,
            )
        )
    return results


def kill_leaders(cluster: LocalCluster, options: MeasureOptions, timeouts: str) -> tuple[list[int], int]:
    """Kill the leader once per round; return each round's longest gap, in microseconds, and the number of errors."""
    gaps_us = []
    errors = 0
    for number in range(1, options.rounds + 1):
        options.tell(f"round {number} of {options.rounds}: killing the leader, {timeouts}")
        gap_us, failed = _kill_leader(cluster)
        gaps_us.append(gap_us)
        errors += failed
    return gaps_us, errors


def _kill_leader(cluster: LocalCluster) -> tuple[int, int]:
    """Kill the leader under load; return the longest gap between replies, in microseconds, and the number of errors."""
    leader = cluster.leader()
    others = [server.client for server in cluster.config.servers if server.server_id != leader]
    load = attrs.evolve(WRITE_64.load, servers=tuple(others), seconds=GAP_SECONDS)
    is_killed = False

    def kill_in_time(_outcome: object, seconds: float) -> None:
        nonlocal is_killed
        if seconds >= KILL_AFTER_SECONDS and not is_killed:
            is_killed = True
            cluster.kill(leader)

    outcome = generator.run(load, kill_in_time)
    cluster.launch(leader)
    cluster.leader()
    return outcome.longest_gap_us, outcome.errors.total()


GROWTH: Final[dict[str, Callable[[MeasureOptions], list[GrowthResult]]]] = {
    "many-files": many_files,
    "snapshots": snapshots,
    "idle-connections": idle_connections,
    "watches": watches,
    "once": once,
    "greedy-client": greedy_client,
    "upload": upload_next_to_small_writes,
    "idle-cpu": idle_cpu,
    "memory": memory,
    "failover": failover,
    "python-client": python_client,
    "put": put,
}
"""What ``--only`` can name."""
