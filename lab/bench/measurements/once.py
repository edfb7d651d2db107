"""Measures what it costs that clients number their writes, so that they can send them again.

The cost is smaller than the changes in a machine's speed from one second to the next. So the turns are many and short,
and each round has a cluster of its own: no two clusters are equally fast.
"""

from __future__ import annotations

from typing import Final

import attrs

from lab.bench.cases import WRITE_64, WRITE_64_ANY_SERVER, Measured
from lab.bench.load import generator
from lab.bench.load.load import prepared
from lab.bench.measurements.rounds import Comparison, MeasureOptions, fill, fresh_cluster
from lab.bench.results import NO_LIMIT, GrowthResult

TURN_SECONDS: Final = 0.2
WARM_SECONDS: Final = 0.1
"""Long enough for the servers to accept the clients and to answer each of them."""


def once(options: MeasureOptions) -> list[GrowthResult]:
    """Compare writes with and without ``once``, through the leader and through all servers."""
    requests = prepared(WRITE_64.load)
    comparisons = {case: Comparison([], []) for case in (WRITE_64, WRITE_64_ANY_SERVER)}
    for number in range(1, options.rounds + 1):
        options.tell(f"round {number} of {options.rounds}: writes with and without once")
        with fresh_cluster(options.servers) as cluster:
            fill(cluster, WRITE_64.load)
            for case, comparison in comparisons.items():
                load = case.at(cluster.leader_address(), cluster.addresses, TURN_SECONDS)
                for _ in range(max(1, round(options.seconds / TURN_SECONDS))):
                    for is_numbered, turns in (False, comparison.normal), (True, comparison.strained):
                        turn = attrs.evolve(load, once=is_numbered, warm_seconds=WARM_SECONDS)
                        turns.append(Measured.of(generator.run(turn, pids=cluster.pids, requests=requests)))
    return [row for case, comparison in comparisons.items() for row in _rows(case.name, comparison)]


def _rows(case: str, comparison: Comparison) -> tuple[GrowthResult, GrowthResult]:
    """Return the cost in throughput, and that in CPU time."""
    cpu = GrowthResult(
        name="once",
        what=f"server CPU time of {case} with once",
        value=f"{comparison.cpu_growth:+.1%}",
        limit=NO_LIMIT,
        is_ok=True,
    )
    return comparison.result("once", "with once", None, case), cpu
