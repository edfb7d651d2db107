"""The loads of ``bin/bench suite``, and their results. Pure."""

from __future__ import annotations

import statistics
import sysconfig
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import attrs

from fileserver.config import Address
from lab.bench.load.load import READ_PERCENT_MIXED, Load
from lab.bench.load.outcome import Outcome


@attrs.frozen(slots=True)
class Case:
    """A load with a name."""

    name: str
    load: Load
    """Without servers; `at` adds them."""
    any_server: bool = False
    """Whether the clients are spread over all servers. Otherwise they connect to the leader."""

    def at(self, leader: Address, servers: Sequence[Address], seconds: float) -> Load:
        """Return the load for a cluster and a duration."""
        return attrs.evolve(self.load, servers=tuple(servers) if self.any_server else (leader,), seconds=seconds)


WARM_SECONDS = 0.5
_PROGRAMS = Path(sysconfig.get_path("stdlib"))
"""Texts that every machine has: Python's standard library."""


def _case(name: str, *, any_server: bool = False, **load: Any) -> Case:
    return Case(name, Load(servers=(), warm_seconds=WARM_SECONDS, **load), any_server)


CASES = (
    _case("write-1", clients=1),
    _case("write-16", clients=16),
    _case("write-64"),
    _case("write-256", clients=256),
    _case("write-64-any-server", any_server=True),
    _case("write-64-pipelined", in_flight=16),
    _case("read-64", read_percent=100),
    _case("read-64-any-server", read_percent=100, any_server=True),
    _case("mixed-64-any-server", read_percent=READ_PERCENT_MIXED, any_server=True),
    _case("write-64-16KiB", size_bytes=16 * 1024, files=1000, folder="bench-16KiB"),
    _case("write-64-16KiB-text", size_bytes=16 * 1024, files=1000, folder="bench-16KiB-text", sample=_PROGRAMS),
    _case("write-256-text", clients=256, folder="bench-text", sample=_PROGRAMS),
)
"""Files have 256 random bytes, and there are 10,000 of them, unless a case says otherwise."""
WRITE_1 = CASES[0]
WRITE_64 = CASES[2]
WRITE_64_ANY_SERVER = CASES[4]
READ_64 = CASES[6]


@attrs.frozen(slots=True)
class Measured:
    """One round of a case."""

    per_second: float
    p50_us: int
    p99_us: int
    server_us: float
    """CPU time of all servers per operation."""
    generator_us: float
    """CPU time of the load generator per operation."""
    errors: int
    stolen_share: float = 0.0
    """See :attr:`lab.bench.load.outcome.Outcome.stolen_share`."""
    busiest_thread_us: float = 0.0
    """CPU time of the servers' busiest thread per operation."""

    @classmethod
    def of(cls, outcome: Outcome) -> Measured:
        """Return the figures of an outcome that the tables show."""
        figures = outcome.figures()
        return cls(
            per_second=figures.per_second,
            p50_us=figures.percentiles_us[50.0],
            p99_us=figures.percentiles_us[99.0],
            server_us=outcome.server_us_per_operation() or 0.0,
            generator_us=outcome.generator_us_per_operation(),
            errors=outcome.errors.total(),
            stolen_share=outcome.stolen_share,
            busiest_thread_us=outcome.busiest_thread_us_per_operation() or 0.0,
        )


def median_of(rounds: Sequence[Measured]) -> Measured:
    """Return the median of each figure, and the sum of the errors."""
    return Measured(
        per_second=statistics.median(each.per_second for each in rounds),
        p50_us=round(statistics.median(each.p50_us for each in rounds)),
        p99_us=round(statistics.median(each.p99_us for each in rounds)),
        server_us=statistics.median(each.server_us for each in rounds),
        generator_us=statistics.median(each.generator_us for each in rounds),
        errors=sum(each.errors for each in rounds),
        stolen_share=statistics.median(each.stolen_share for each in rounds),
        busiest_thread_us=statistics.median(each.busiest_thread_us for each in rounds),
    )


@attrs.frozen(slots=True)
class CaseResult:
    """All rounds of a case."""

    name: str
    rounds: tuple[Measured, ...]

    @property
    def median(self) -> Measured:
        """The median of each figure."""
        return median_of(self.rounds)

    def to_json(self) -> dict[str, Any]:
        """Return a JSON object whose keys name the units."""
        return {
            "name": self.name,
            "median": attrs.asdict(self.median),
            "rounds": [attrs.asdict(each) for each in self.rounds],
        }
