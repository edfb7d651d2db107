"""``bin/bench profile``: where the servers' time goes."""

from __future__ import annotations

import json
import sys
from pathlib import Path
from typing import Final

import click

from fileserver.cli.common import CONTEXT_SETTINGS, FiniteRange, Program, check_writable
from fileserver.lab.bench.cases import CASES
from fileserver.lab.bench.measurements.profiling import profile_cases
from fileserver.lab.bench.measurements.rounds import MeasureOptions
from fileserver.lab.bench.measurements.stacks import call_tree, functions
from fileserver.lab.bench.results import TextTable
from fileserver.lab.cli.bench_output import show_tables, tell, write_measured
from fileserver.lab.cli.bench_suite import Names

NAMES: Final = tuple(case.name for case in CASES)
DEFAULT_NAMES: Final = (
    "write-64",
    "read-64",
    "write-64-pipelined",
    "write-64-16KiB",
    "write-64-16KiB-text",
    "mixed-64-any-server",
)


@click.command(cls=Program, context_settings=CONTEXT_SETTINGS)
@click.option(
    "--cases",
    "names",
    type=Names(NAMES),
    metavar="NAME,...",
    default=",".join(DEFAULT_NAMES),
    show_default=True,
    help=f"Which of {', '.join(NAMES)}.",
)
@click.option(
    "--secs", type=FiniteRange(min=0.1), default=10.0, show_default=True, help="How long to sample each case."
)
@click.option("--servers-count", type=click.IntRange(1, 99), default=5, show_default=True, help="Number of servers.")
@click.option(
    "--rate",
    type=click.IntRange(1, 1000),
    metavar="HZ",
    default=100,
    show_default=True,
    help="Samples per second of each of the two servers; more of them slow the servers down.",
)
@click.option("--write", "page", type=click.Path(path_type=Path, dir_okay=False), help="Write the tables to this page.")
@click.option(
    "--json-file", type=click.Path(path_type=Path, dir_okay=False), help="Write all stacks to this file, as JSON."
)
def profile(
    names: tuple[str, ...], secs: float, servers_count: int, rate: int, page: Path | None, json_file: Path | None
) -> None:
    """Show where the servers' time goes under load: by function, and as a tree of calls (a flame graph as text).

    This starts a cluster on this machine. Under each load, py-spy, one of the development tools, samples the leader and
    the follower that works most. The shares are of the samples in which the server's main thread ran. System calls
    count for the function that makes them. The cases are those of bin/bench suite.

    The exit status is 1 if there were errors.
    """
    check_writable(page, json_file)
    chosen = tuple(case for case in CASES if case.name in names)
    results = profile_cases(chosen, MeasureOptions(secs, 1, servers_count, tell), rate)
    rows = []
    sections = []
    for case in results:
        for server in case.servers:
            name = f"{case.name}, {server.role}"
            samples = server.stacks.total()
            rows.append((name, f"{case.per_second:,.0f}", f"{100 * server.on_processor:.0f}%", f"{samples:,}"))
            table = functions(server.stacks)
            tree = "\n".join(call_tree(server.stacks))
            sections.append(f"### {name}\n\n{table.markdown()}\n\n```\n{tree}\n```")
            print(f"\n{name}\n")
            show_tables(table)
            print(f"\n{tree}")
    summary = TextTable("servers", ("server", "op/s", "CPU", "samples"), tuple(rows))
    show_tables(summary)
    if page is not None:
        command = "bin/bench profile" + (f" --cases {','.join(names)}" if names != DEFAULT_NAMES else "")
        command += f" --secs {secs:g} --servers-count {servers_count} --rate {rate}"
        write_measured(page, command, {"profile": "\n\n".join([summary.markdown(), *sections])})
    if json_file is not None:
        document = {"seconds": secs, "rate_hz": rate, "cases": [case.to_json() for case in results]}
        json_file.write_text(json.dumps(document, indent=1) + "\n", encoding="utf-8")
    sys.exit(1 if any(case.errors or not case.per_second for case in results) else 0)
