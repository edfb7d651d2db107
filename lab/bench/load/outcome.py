"""The outcome of a load: every latency, grouped by tenths of a second. Pure."""

from __future__ import annotations

from array import array
from collections import Counter
from collections.abc import Sequence

import attrs

from lab.bench.load.figures import Figures, figures_of, nearest_rank
from lab.bench.load.load import Kind

INTERVAL_US = 100_000
POINTS_MAX = 300
_SECOND_US = 1_000_000


def _no_latencies() -> tuple[array[int], array[int]]:
    return array("L"), array("L")


@attrs.define(slots=True)
class Interval:
    """About a tenth of a second of a measurement."""

    at_us: int
    """When it began, since the beginning of the measurement."""
    latencies_us: tuple[array[int], array[int]] = attrs.field(factory=_no_latencies)
    """By kind of request, in the order of the replies."""
    errors: int = 0

    @property
    def operations(self) -> int:
        """The number of successful requests."""
        return len(self.latencies_us[Kind.WRITE]) + len(self.latencies_us[Kind.READ])


@attrs.frozen(slots=True)
class Point:
    """The figures of a part of a measurement, for a picture of its course."""

    at_us: int
    """When this part began."""
    operations: int
    per_second: float
    p50_us: int
    p99_us: int
    errors: int

    def to_json(self) -> dict[str, float]:
        """Return a JSON object whose keys name the units."""
        return {
            "at_s": round(self.at_us / _SECOND_US, 3),
            "operations": self.operations,
            "per_second": round(self.per_second, 1),
            "p50_us": self.p50_us,
            "p99_us": self.p99_us,
            "errors": self.errors,
        }


@attrs.define(slots=True)
class Outcome:
    """What a load led to. Of the warm-up, only errors are included."""

    seconds: float = 0.0
    """From the end of the warm-up to the last reply."""
    intervals: list[Interval] = attrs.field(factory=list)
    errors: Counter[str] = attrs.field(factory=Counter)
    """By the first word of the reply, or by what happened to the connection."""
    absent: int = 0
    """The number of clients without a connection, at the end or now."""
    unsent: int = 0
    """The number of requests that were due but not sent, because no client was free."""
    longest_gap_us: int = 0
    """The longest time without a successful reply to any client."""
    server_cpu_us: int | None = None
    """The CPU time of the servers, if their processes are known."""
    busiest_thread_cpu_us: int | None = None
    """The CPU time of their busiest thread, which limits the throughput if there are enough cores."""
    generator_cpu_us: int = 0
    stolen_share: float = 0.0
    """See :meth:`lab.bench.cpu.CpuMeter.stolen_share`."""

    @property
    def operations(self) -> int:
        """The number of successful requests."""
        return sum(interval.operations for interval in self.intervals)

    def latencies_us(self, *kinds: Kind) -> array[int]:
        """Return the latencies of these kinds of requests; without arguments, of all."""
        latencies = array("L")
        for interval in self.intervals:
            for kind in kinds or Kind:
                latencies.extend(interval.latencies_us[kind])
        return latencies

    def figures(self, *kinds: Kind) -> Figures:
        """Return the figures of these kinds of requests; without arguments, of all."""
        return figures_of(self.latencies_us(*kinds), self.seconds)

    def figures_by_kind(self) -> dict[str, Figures]:
        """Return the figures of each kind of request that occurred."""
        every = {kind.name.lower(): self.figures(kind) for kind in reversed(Kind)}
        return {name: figures for name, figures in every.items() if figures.operations}

    def server_us_per_operation(self) -> float | None:
        """Return the CPU time of all servers per operation, if it is known."""
        operations = self.operations
        return self.server_cpu_us / operations if self.server_cpu_us is not None and operations else None

    def busiest_thread_us_per_operation(self) -> float | None:
        """Return the CPU time of the servers' busiest thread per operation, if it is known."""
        if self.busiest_thread_cpu_us is None or not self.operations:
            return None
        return self.busiest_thread_cpu_us / self.operations

    def generator_us_per_operation(self) -> float:
        """Return the CPU time of the load generator per operation."""
        return self.generator_cpu_us / max(self.operations, 1)

    def points(self) -> list[Point]:
        """Return the course of the measurement in tenths of a second; of a long one in seconds, or in tens of them."""
        length_us = INTERVAL_US
        while self.seconds * _SECOND_US > POINTS_MAX * length_us:
            length_us *= 10
        end_us = round(self.seconds * _SECOND_US)
        begins = range(0, max(end_us - length_us // 2, 1), length_us)  # The last point includes the remainder.
        groups: list[list[Interval]] = [[] for _ in begins]
        for interval in self.intervals:
            # When the generator is busy, an interval begins a little late.
            groups[min((interval.at_us + INTERVAL_US // 2) // length_us, len(groups) - 1)].append(interval)
        ends = [*begins[1:], max(end_us, 1)]
        return [point_of(begin, group, end - begin) for begin, end, group in zip(begins, ends, groups, strict=True)]


def point_of(at_us: int, intervals: Sequence[Interval], length_us: int) -> Point:
    """Return the figures of consecutive intervals with this total length."""
    ordered = sorted(latency for interval in intervals for each in interval.latencies_us for latency in each)
    return Point(
        at_us=at_us,
        operations=len(ordered),
        per_second=len(ordered) * _SECOND_US / length_us,
        p50_us=nearest_rank(ordered, 50.0),
        p99_us=nearest_rank(ordered, 99.0),
        errors=sum(interval.errors for interval in intervals),
    )
