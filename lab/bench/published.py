"""The figures that the manual publishes, each measured by the code of a benchmark.

The sizes are chosen so that all of them together take under eight minutes on two cores.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

import attrs

from fileserver.local_cluster.launcher import NotReady
from fileserver.server.resources import quiet_snapshots
from fileserver.store.tables.history.history import HISTORY_BYTES_DEFAULT
from lab.bench.cases import READ_64, WRITE_1, WRITE_64, Case, Measured
from lab.bench.local import await_settled, local_servers
from lab.bench.measurements import growth
from lab.bench.measurements.large_files import MIB, measure_transfers
from lab.bench.measurements.mount import measure_rate
from lab.bench.measurements.recommended import measure_retained_writes
from lab.bench.measurements.rounds import MeasureOptions, fill, measure_cases

SERVERS: Final = 5
_FEW_SERVERS: Final = 3
_ROUNDS: Final = 3
_ROUND_SECONDS: Final = 3
_QUIET_SECONDS: Final = 2.5 * quiet_snapshots.POLL_US / 1e6
"""By then, an idle server has taken a snapshot, which leaves little log to replay."""
_LARGE_FILE_MIB: Final = 768
_CACHE_BYTES: Final = 256 * MIB
_COMMITS: Final = 300
_COMMIT_ROUNDS: Final = 7


@attrs.frozen
class Run:
    """Where and at what size a benchmark runs."""

    directory: Path
    """An empty directory, which is removed afterwards."""
    servers: int
    fraction: float
    """The fraction of its full size at which the benchmark runs."""
    tell: Callable[[str], None]
    """Shows progress."""

    def scaled(self, full_size: int) -> int:
        """Return the size to use in place of the full one."""
        return max(1, round(full_size * self.fraction))


class Figure(NamedTuple):
    """A row of the manual's table."""

    what: str
    result: str
    setup: str
    is_headline: bool = False
    """Whether the README shows it too."""


def _options(run: Run) -> MeasureOptions:
    return MeasureOptions(run.scaled(_ROUND_SECONDS), _ROUNDS, run.servers, run.tell)


def _rate(per_second: float) -> str:
    return f"{per_second:,.0f} per second"


def _under_load(servers: int) -> str:
    return f"{servers} servers, {WRITE_64.load.clients} clients"


def _medians(run: Run, servers: int, *cases: Case) -> list[Measured]:
    with local_servers(servers, run.directory / "data") as cluster:
        results = measure_cases(cluster, cases, _options(run))
    for result in results:
        if result.median.errors:
            raise NotReady(f"{result.median.errors:,} requests of {result.name} failed")
    return [result.median for result in results]


def _small_requests(run: Run) -> Iterator[Figure]:
    writes, reads, one_writer = _medians(run, run.servers, WRITE_64, READ_64, WRITE_1)
    yield Figure("small writes", _rate(writes.per_second), _under_load(run.servers), is_headline=True)
    yield Figure("small reads", _rate(reads.per_second), _under_load(run.servers), is_headline=True)
    latency_ms = one_writer.p50_us / 1000
    yield Figure("median latency of a small write", f"{latency_ms:.2f} ms", f"{run.servers} servers, 1 client")


def _smaller_cluster(run: Run) -> Iterator[Figure]:
    (writes,) = _medians(run, _FEW_SERVERS, WRITE_64)
    yield Figure("small writes in a smaller cluster", _rate(writes.per_second), _under_load(_FEW_SERVERS))


def _secure_cluster(run: Run) -> Iterator[Figure]:
    per_second = measure_retained_writes(run.directory / "data", _options(run), run.scaled(HISTORY_BYTES_DEFAULT))
    setup = f"{_under_load(run.servers)}, a full history"
    yield Figure("small writes with TLS, a user and a retention rule", _rate(per_second), setup, is_headline=True)


def _failover(run: Run) -> Iterator[Figure]:
    with local_servers(run.servers, run.directory / "data") as cluster:
        gaps_us, errors = growth.kill_leaders(cluster, _options(run), "default timeouts")
    if errors:
        raise NotReady(f"{errors:,} writes failed")
    pause = f"{median(gaps_us) / 1e6:.2f} s"
    yield Figure("pause of writes when the leader is killed", pause, _under_load(run.servers), is_headline=True)


def _startup(run: Run) -> Iterator[Figure]:
    load = attrs.evolve(WRITE_64.load, size_bytes=growth.MANY_FILES_BYTES, files=run.scaled(growth.MANY_FILES))
    with local_servers(_FEW_SERVERS, run.directory / "data") as cluster:
        run.tell(f"writing {load.files:,} files")
        fill(cluster, load)
        run.tell("waiting for snapshots")
        await_settled(cluster, growth.START_PATIENCE_SECONDS)
        time.sleep(_QUIET_SECONDS * run.fraction)
        run.tell("restarting a follower")
        seconds = growth.start_from_snapshot(cluster)
    setup = f"{load.files:,} files of {load.size_bytes} bytes"
    yield Figure("server startup from a snapshot", f"{seconds:.1f} s", setup)


def _large_files(run: Run) -> Iterator[Figure]:
    size_mib = run.scaled(_LARGE_FILE_MIB)
    with local_servers(_FEW_SERVERS, run.directory / "data", content_memory_bytes=run.scaled(_CACHE_BYTES)) as cluster:
        write_speed, read_speed = measure_transfers(cluster, _ROUNDS, size_mib * MIB)
    setup = f"{_FEW_SERVERS} servers, 1 client, files of {size_mib} MiB"
    yield Figure("writing large files", f"{write_speed / MIB:,.0f} MiB/s", setup)
    yield Figure("reading large files", f"{read_speed / MIB:,.0f} MiB/s", setup)


def _sqlite(run: Run) -> Iterator[Figure]:
    per_second = measure_rate("wal", run.scaled(_COMMITS), _COMMIT_ROUNDS)
    yield Figure("SQLite commits on a mount", _rate(per_second), "1 server, WAL mode, each commit flushed")


BENCHMARKS: Final[dict[str, Callable[[Run], Iterator[Figure]]]] = {
    "small requests": _small_requests,
    "a smaller cluster": _smaller_cluster,
    "a secure cluster": _secure_cluster,
    "failover": _failover,
    "SQLite on a mount": _sqlite,
    "startup": _startup,
    "large files": _large_files,  # Last, because deleting gigabytes keeps the disk busy for a while.
}
