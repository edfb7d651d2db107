"""``bin/bench suite``: many loads on a fresh cluster, and how the cost grows."""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import attrs
import click

from fileserver.cli.common import CONTEXT_SETTINGS, FiniteRange, Program
from lab.bench.cases import CASES, READ_64, WRITE_64, CaseResult
from lab.bench.measurements.ceilings import measure_ceilings
from lab.bench.measurements.growth import GROWTH
from lab.bench.measurements.rounds import MeasureOptions, fresh_cluster, measure_cases
from lab.bench.results import SuiteResults
from lab.cli.bench_output import show_tables, tell, write_measured
from lab.cli.output_files import check_writable

OTHER_COUNTS: Final = (3, 7)
OTHER_COUNTS_NAME: Final = "other-counts"
NAMES: Final = (*(case.name for case in CASES), *GROWTH, OTHER_COUNTS_NAME)


class Names(click.ParamType[tuple[str, ...]]):
    """A list of names on the command line, like ``write-64,memory``."""

    name = "name,..."

    def __init__(self, known: Sequence[str]) -> None:
        """Allow these names."""
        self._known = known

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> tuple[str, ...]:  # called by click
        """Return the names, or report a usage error."""
        if isinstance(value, tuple):
            return value
        words = tuple(word.strip() for word in str(value).split(",") if word.strip())
        unknown = [word for word in words if word not in self._known]
        if unknown or not words:
            self.fail(f"{unknown[0] if unknown else ''!r} is not one of {', '.join(self._known)}", param, ctx)
        return words


@click.command(cls=Program, context_settings=CONTEXT_SETTINGS)
@click.option("--secs", type=FiniteRange(min=0.1), default=3.0, show_default=True, help="Seconds for each round.")
@click.option("--rounds", type=click.IntRange(1, 1000), default=3, show_default=True, help="Rounds; medians are shown.")
@click.option(
    "--only", type=Names(NAMES), metavar="NAME,...", help=f"Which of {', '.join(NAMES)}.  [default: all of these]"
)
@click.option("--servers-count", type=click.IntRange(1, 99), default=5, show_default=True, help="Number of servers.")
@click.option("--write", "page", type=click.Path(path_type=Path, dir_okay=False), help="Write the tables to this page.")
@click.option(
    "--json", "json_file", type=click.Path(path_type=Path, dir_okay=False), help="Write all figures to this file."
)
def suite(
    secs: float,
    rounds: int,
    only: tuple[str, ...] | None,
    servers_count: int,
    page: Path | None,
    json_file: Path | None,
) -> None:
    """Measure many workloads on a fresh local cluster, and how their cost scales.

    First come loads of 256-byte contents and 10,000 names. The number in a case's name is the number of clients. They
    connect to the leader unless the name says any-server; -pipelined has 16 requests in flight for each client, and
    mixed has 80 % reads. Each load is compared with one server alone, without a disk.

    Then come things that should cost little: many files, snapshots, idle connections, clients that watch, a greedy
    client next to others, idle servers, memory, the death of the leader. Each has a limit. The cost of once is shown
    too, and so is the speed of the Python clients and of bin/fs put. The last measurements are of three and seven
    servers.

    Everything runs on this machine, including the load generator, so all servers share its CPUs. The exit status is 1
    if there were errors or a limit was exceeded.
    """
    check_writable(page, json_file)
    options = MeasureOptions(secs, rounds, servers_count, tell)
    results = _measure(only or NAMES, options)
    tables = results.tables()
    show_tables(*tables.values())
    if page is not None:
        command = f"bin/bench suite --secs {secs:g} --rounds {rounds} --servers-count {servers_count}"
        command += f" --only {','.join(only)}" if only else ""
        write_measured(page, command, {name: table.markdown() for name, table in tables.items()})
    if json_file is not None:
        json_file.write_text(json.dumps(results.to_json(), indent=1) + "\n", encoding="utf-8")
    sys.exit(0 if results.is_good() else 1)


def _measure(names: tuple[str, ...], options: MeasureOptions) -> SuiteResults:
    """Measure what is named. Raises NotReady, ProcessGone, OSError."""
    measured: tuple[CaseResult, ...] = ()
    ceilings: tuple[CaseResult, ...] = ()
    cases = tuple(case for case in CASES if case.name in names)
    if cases:
        with fresh_cluster(options.servers) as cluster:
            measured = tuple(measure_cases(cluster, cases, options))
        ceilings = tuple(measure_ceilings(options.seconds, options.tell, cases))
    growth = [result for name, measure in GROWTH.items() if name in names for result in measure(options)]
    others: list[CaseResult] = []
    for count in OTHER_COUNTS if OTHER_COUNTS_NAME in names else ():
        with fresh_cluster(count) as cluster:
            results = measure_cases(cluster, (WRITE_64, READ_64), options)
        others += [attrs.evolve(result, name=f"{result.name}, {count} servers") for result in results]
    return SuiteResults(options.servers, measured, tuple(growth), tuple(others), ceilings)
