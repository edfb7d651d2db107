"""Rounds of measurements on clusters that run only for them, and comparisons.

Comparisons take short turns between the two sides, so that a machine whose speed changes affects both. What counts is
the median of the ratios.
"""

from __future__ import annotations

import statistics
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

import attrs

from fileserver.local_cluster.launcher import LocalCluster, NotReady
from lab.bench.cases import Case, CaseResult, Measured, median_of
from lab.bench.load import generator
from lab.bench.load.load import Load
from lab.bench.local import local_servers, temporary_directory
from lab.bench.results import NO_LIMIT, GrowthResult

TURNS: Final = 4
"""The number of turns in a round of a comparison."""


@attrs.frozen(slots=True)
class MeasureOptions:
    """How to measure."""

    seconds: float
    """The length of each round."""
    rounds: int
    servers: int
    tell: Callable[[str], None]
    """Called with a line about each step."""


@contextmanager
def fresh_cluster(servers: int, **settings: Any) -> Iterator[LocalCluster]:
    """Run a cluster without files in a ``with`` block. Raises NotReady."""
    with temporary_directory() as directory, local_servers(servers, directory / "data", **settings) as cluster:
        yield cluster


def fill(cluster: LocalCluster, load: Load) -> None:
    """Write the load's files. Raises NotReady if that fails."""
    filled = generator.fill(load.at([cluster.leader_address()]))
    if filled.errors:
        raise NotReady(f"the files couldn't be written: {dict(filled.errors)}")


def _fill_for(cluster: LocalCluster, cases: tuple[Case, ...], options: MeasureOptions) -> None:
    """Write the files that the cases read. Raises NotReady if that fails."""
    for load in {case.load.folder: case.load for case in cases if case.load.read_percent}.values():
        options.tell(f"writing {load.files:,} files")
        fill(cluster, load)


def measure(cluster: LocalCluster, case: Case, seconds: float) -> Measured:
    """Measure one round of a case."""
    load = case.at(cluster.leader_address(), cluster.addresses, seconds)
    return Measured.of(generator.run(load, pids=cluster.pids))


def measure_cases(cluster: LocalCluster, cases: tuple[Case, ...], options: MeasureOptions) -> list[CaseResult]:
    """Measure all cases, round by round. Raises NotReady."""
    _fill_for(cluster, cases, options)
    rounds: dict[str, list[Measured]] = {case.name: [] for case in cases}
    for number in range(1, options.rounds + 1):
        for case in cases:
            options.tell(f"round {number} of {options.rounds}: {case.name}")
            rounds[case.name].append(measure(cluster, case, options.seconds))
    return [CaseResult(name, tuple(each)) for name, each in rounds.items()]


@attrs.frozen(slots=True)
class Comparison:
    """Rounds under normal conditions and under a strain, in turns."""

    normal: list[Measured]
    strained: list[Measured]

    @property
    def loss(self) -> float:
        """The share of the throughput that the strain costs; negative if there is a gain."""
        return -statistics.median(self._gains)

    @property
    def _gains(self) -> list[float]:
        pairs = zip(self.normal, self.strained, strict=True)
        return [strained.per_second / normal.per_second - 1 for normal, strained in pairs]

    @property
    def cpu_growth(self) -> float:
        """The share that the strain adds to the servers' CPU time per request."""
        pairs = zip(self.normal, self.strained, strict=True)
        return statistics.median(strained.server_us / normal.server_us for normal, strained in pairs) - 1

    def result(self, name: str, strain: str, loss_max: float | None, case: str = "write-64") -> GrowthResult:
        """Return the row of the table. Without ``loss_max``, only errors count as a failure."""
        normal = median_of(self.normal)
        strained = median_of(self.strained)
        errors = normal.errors + strained.errors
        return GrowthResult(
            name=name,
            what=f"throughput of {case} {strain}",
            # The medians of the two rates would contradict the median of their ratios, so only one rate is shown.
            value=f"{-self.loss:+.1%} of {normal.per_second:,.0f} op/s "
            f"(turns from {min(self._gains):+.0%} to {max(self._gains):+.0%})",
            limit=NO_LIMIT if loss_max is None else f"-{loss_max:.0%}",
            is_ok=(loss_max is None or self.loss < loss_max) and not errors,
            errors=errors,
        )


def compare(
    options: MeasureOptions, strain: str, normal: Callable[[float], Measured], strained: Callable[[float], Measured]
) -> Comparison:
    """Call both sides in turns with the seconds to measure."""
    comparison = Comparison([], [])
    for number in range(1, options.rounds + 1):
        options.tell(f"round {number} of {options.rounds}: write-64 with and without {strain}")
        for _ in range(TURNS):
            comparison.normal.append(normal(options.seconds / TURNS))
            comparison.strained.append(strained(options.seconds / TURNS))
    return comparison
