"""Measures what rules and a full history cost in the set-up that the manual recommends.

Each figure is compared with a simpler case that takes turns with it, so that the ratio holds on a machine whose speed
drifts. Writes and idling are compared with a second cluster without rules, since a leader's search for due versions
would slow down an unruled folder of the same cluster too.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from functools import partial
from http import HTTPStatus
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

import attrs

from fileserver.client import Client
from fileserver.local_cluster.launcher import NotReady
from lab.bench.cpu import cpu_us
from lab.bench.load import generator
from lab.bench.load.load import Load, filling, prepared
from lab.bench.load.outcome import Outcome
from lab.bench.local import await_settled
from lab.bench.measurements.rounds import MeasureOptions
from lab.bench.results import TextTable
from lab.bench.secure_cluster import PATIENCE_SECONDS, SecureCluster, secure_cluster

FILES: Final = 1000
DELETED_AT_ONCE: Final = 1000
_VERSIONS: Final = 3
_DELETIONS_MAX: Final = 3
_IDLE_TURNS: Final = 3
"""Idling takes little processor time, so each round of it lasts this many turns."""
_LOOKUPS_PER_ROUND: Final = 3
_POLL_SECONDS: Final = 0.25
_WRITER_PAUSE_SECONDS: Final = 0.005
_LIFECYCLE: Final = b'{"id":"month","days":30}\n'

Row = tuple[str, ...]


class _Rule(NamedTuple):
    folder: str
    what: str
    days: timedelta | None = None
    versions: int | None = None
    kept_max: int | None = None
    """How many versions are left when all that fall due have been removed."""


_MONTH: Final = _Rule("month", "a write under --days 30", days=timedelta(days=30))
_RULES: Final = (
    _MONTH,
    _Rule("few", f"a write under --versions {_VERSIONS}", versions=_VERSIONS, kept_max=_VERSIONS * FILES),
    _Rule("second", "a write and the removal of its due version", days=timedelta(seconds=1), kept_max=0),
)


def measure_recommended(directory: Path, options: MeasureOptions, history_bytes: int) -> TextTable:
    """Run the benchmark in an empty directory. Raises NotReady, ClientError and OSError."""
    start = partial(secure_cluster, options.servers, history_bytes=history_bytes)
    options.tell(f"starting two clusters of {options.servers} servers")
    with start(directory / "with-rules") as ruled:
        with start(directory / "without-rules") as plain:
            rows = [*_writes(ruled, plain, options), _idling(ruled, plain, options)]
        deletions = min(options.rounds, _DELETIONS_MAX)
        _fill_buckets(ruled, deletions)
        options.tell("filling the history with renames")
        ruled.fill_history_with_renames()
        rows += [_listing(ruled, options), _deleting(ruled, deletions, options)]
    title = f"clusters of {options.servers} with TLS, a user and a full history of {history_bytes >> 20} MiB"
    return TextTable(title, ("what", "compared with", "value", "other value", "ratio", "range"), tuple(rows), left=2)


def _row(what: str, other: str, unit: str, values: Sequence[float], others: Sequence[float]) -> Row:
    ratios = [value / base for value, base in zip(values, others, strict=True)]
    figures = (f"{median(each):,.1f} {unit}" for each in (values, others))
    return what, other, *figures, f"{median(ratios):.2f}", f"{min(ratios):.2f} to {max(ratios):.2f}"


# Writes


class _Writer:
    """The 64 clients that write into one folder."""

    def __init__(self, cluster: SecureCluster, folder: str) -> None:
        self._cluster: Final = cluster
        self._load: Final = Load(servers=(), files=FILES, folder=folder, once=True)
        self._requests: Final = prepared(self._load)

    def fill(self, times: int) -> None:
        """Write each file several times."""
        self._cluster.change(*_write_all(self._load) * times)

    def write(self, seconds: float) -> Outcome:
        """Write for some time."""
        load = self._cluster.aimed(attrs.evolve(self._load, seconds=seconds))
        outcome = generator.run(load, pids=self._cluster.servers.pids, requests=self._requests)
        if outcome.errors or not outcome.operations:
            raise NotReady(f"writes have failed: {dict(outcome.errors)}")
        return outcome


def _write_all(load: Load) -> list[bytes]:
    return [request for _, request in filling(load)]


def _fill_history(cluster: SecureCluster) -> None:
    filler = _write_all(Load(servers=(), files=FILES, folder="filler"))
    cluster.fill_history(lambda _: filler)


def measure_retained_writes(directory: Path, options: MeasureOptions, history_bytes: int) -> float:
    """Return the median writes per second with 30 days of retention. Raises NotReady, ClientError and OSError."""
    rates = []
    with secure_cluster(options.servers, directory, history_bytes=history_bytes) as cluster:
        options.tell("filling the history with writes")
        _fill_history(cluster)
        with cluster.client() as client:
            client.keep(f"{_MONTH.folder}/", days=_MONTH.days)
        writer = _Writer(cluster, _MONTH.folder)
        writer.fill(1)
        for number in range(1, options.rounds + 1):
            options.tell(f"round {number} of {options.rounds}: writes")
            rates.append(writer.write(options.seconds).figures().per_second)
    return median(rates)


def _writes(ruled: SecureCluster, plain: SecureCluster, options: MeasureOptions) -> Iterator[Row]:
    options.tell("filling the histories with writes")
    for cluster in (ruled, plain):
        _fill_history(cluster)
    free = _Writer(plain, "free")
    writers = {rule: _Writer(ruled, rule.folder) for rule in _RULES}
    costs: dict[_Rule, list[float]] = {rule: [] for rule in _RULES}
    rates: dict[_Rule, list[float]] = {rule: [] for rule in _RULES}
    free_costs = []
    free_rates = []
    with ruled.client() as client, plain.client() as other:
        free.fill(1)
        for rule, writer in writers.items():
            client.keep(f"{rule.folder}/", days=rule.days, versions=rule.versions)
            writer.fill(1 + (rule.versions or 0))

        def removal_us(rule: _Rule) -> int:
            """Wait until the due versions are gone. Subtract what the same wait costs the cluster without rules."""
            before_us = cpu_us(ruled.servers.pids) - cpu_us(plain.servers.pids)
            deadline = time.monotonic() + PATIENCE_SECONDS
            while rule.kept_max is not None and _kept(client, rule) > rule.kept_max:
                _kept(other, rule)  # The questions cost time too.
                if time.monotonic() > deadline:
                    raise NotReady(f"the due versions in {rule.folder}/ are still there after {PATIENCE_SECONDS} s")
                time.sleep(_POLL_SECONDS)
            return cpu_us(ruled.servers.pids) - cpu_us(plain.servers.pids) - before_us

        for number in range(1, options.rounds + 1):
            options.tell(f"round {number} of {options.rounds}: writes")
            outcome = free.write(options.seconds)
            free_costs.append(outcome.server_us_per_operation() or 0)
            free_rates.append(outcome.operations / outcome.seconds)
            for rule, writer in writers.items():
                outcome = writer.write(options.seconds)
                costs[rule].append(((outcome.server_cpu_us or 0) + removal_us(rule)) / outcome.operations)
                rates[rule].append(outcome.operations / outcome.seconds)
    yield _row("writes per second under --days 30", "no rule", "op/s", rates[_MONTH], free_rates)
    for rule in _RULES:
        yield _row(f"processor time of {rule.what}", "no rule", "us", costs[rule], free_costs)


def _kept(client: Client, rule: _Rule) -> int:
    return sum(each.kept_versions for each in client.rules(f"{rule.folder}/"))


def _idling(ruled: SecureCluster, plain: SecureCluster, options: MeasureOptions) -> Row:
    """Compare the sums, since a median would hide a search that runs only now and then."""
    options.tell("idling")
    ruled.change(b"lifecycle filler/ %d\r\n%b\r\n" % (len(_LIFECYCLE), _LIFECYCLE))
    seconds = _IDLE_TURNS * options.seconds
    leaders = [each.servers.pid(each.servers.leader()) for each in (ruled, plain)]
    time.sleep(2 * seconds)  # Sealing and the first search follow the writes.
    before_us = [cpu_us([pid]) for pid in leaders]
    time.sleep(seconds * options.rounds)
    with_rules, without = (
        (cpu_us([pid]) - used_us) / 1000 / seconds / options.rounds
        for pid, used_us in zip(leaders, before_us, strict=True)
    )
    return *_row("processor time of an idle leader with rules", "no rule", "ms/s", [with_rules], [without])[:-1], ""


# The history


def _listing(cluster: SecureCluster, options: MeasureOptions) -> Row:
    options.tell("listing versions")
    listings = []
    lookups = []
    with cluster.client() as client:
        for content in (b"old", b"new"):
            client.write("twice", content)
        if (found := len(client.versions("twice"))) != 2:
            raise NotReady(f"a file that was written twice has {found} versions")
        for _ in range(_LOOKUPS_PER_ROUND * options.rounds):
            lookups.append(_milliseconds(partial(client.info, "twice")))
            listings.append(_milliseconds(partial(client.versions, "twice")))
    return _row("versions of a file that has two", "info of that file", "ms", listings, lookups)


def _milliseconds(request: Callable[[], object]) -> float:
    began = time.perf_counter()
    request()
    return 1000 * (time.perf_counter() - began)


def _fill_buckets(cluster: SecureCluster, deletions: int) -> None:
    """Give each object of one bucket two versions, and fill another bucket without a rule."""
    count = deletions * DELETED_AT_ONCE
    with cluster.client() as client:
        client.keep("versioned/")
    cluster.change(*(b"write versioned/%d 1\r\nx\r\n" % (number % (count // 2)) for number in range(count)))
    cluster.change(*(b"write unversioned/%d 1\r\nx\r\n" % number for number in range(count)))


def _deleting(cluster: SecureCluster, deletions: int, options: MeasureOptions) -> Row:
    waits: dict[str, list[float]] = {"unversioned": [], "versioned": []}
    for number in range(1, deletions + 1):
        options.tell(f"round {number} of {deletions}: deletions")
        for bucket, its_waits in waits.items():
            await_settled(cluster.servers, PATIENCE_SECONDS)
            its_waits.append(_longest_wait_ms(cluster, bucket))
    what = f"a write's longest wait while S3 deletes {DELETED_AT_ONCE:,} versions"
    return _row(what, "objects without a rule", "ms", waits["versioned"], waits["unversioned"])


def _longest_wait_ms(cluster: SecureCluster, bucket: str) -> float:
    """Send one DeleteObjects for the first page of a bucket's versions, while another client writes."""
    with cluster.web("s3") as ask, cluster.client() as client, ThreadPoolExecutor(1) as thread:
        found = re.findall(rb"<Version>(<Key>.*?</VersionId>)", ask("GET", f"/{bucket}?versions")[1])
        document = b"<Delete>%b</Delete>" % b"".join(b"<Object>%b</Object>" % each for each in found)
        write = partial(client.write, "other", b"x")
        waits = []
        write()
        deletion = thread.submit(ask, "POST", f"/{bucket}?delete", document)
        is_over = False
        while not is_over:  # The last write follows the response, since the servers may have work left then.
            is_over = deletion.done()
            waits.append(_milliseconds(write))
            time.sleep(_WRITER_PAUSE_SECONDS)
    status, report = deletion.result()
    if status != HTTPStatus.OK or report.count(b"<Deleted>") != DELETED_AT_ONCE:
        raise NotReady(f"deleting {len(found):,} versions has failed with status {status}: {report[-300:].decode()}")
    return max(waits)
