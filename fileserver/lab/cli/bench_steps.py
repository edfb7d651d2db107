"""``bin/bench steps``: what each step of a write and of a read costs, and what one server alone achieves."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import click

from fileserver.cli.common import CONTEXT_SETTINGS, FiniteRange, Program, check_writable
from fileserver.lab.bench.local import temporary_directory
from fileserver.lab.bench.measurements.ceilings import measure_ceilings
from fileserver.lab.bench.measurements.steps import StepTimer
from fileserver.lab.bench.results import TextTable, cases_table
from fileserver.lab.cli.bench_output import show_tables, tell, write_measured

TOGETHER: Final = 64


@click.command(cls=Program, context_settings=CONTEXT_SETTINGS)
@click.option(
    "--passes",
    type=click.IntRange(1, 1_000_000),
    default=500,
    show_default=True,
    help="How often to repeat each step; medians are shown.",
)
@click.option("--secs", type=FiniteRange(min=0.1), default=3.0, show_default=True, help="Seconds for each ceiling.")
@click.option("--write", "page", type=click.Path(path_type=Path, dir_okay=False), help="Write the tables to this page.")
def steps(passes: int, secs: float, page: Path | None) -> None:
    """Time each step of a write and of a read, in one process, for one request and for 64 that arrive together.

    Then measure the ceilings: what one server alone achieves, without a disk and without other servers.
    """
    check_writable(page)
    tables = {
        "steps": _steps_table(passes),
        "ceilings": cases_table("one server alone, in memory", measure_ceilings(secs, tell)),
    }
    show_tables(*tables.values())
    if page is not None:
        command = f"bin/bench steps --passes {passes} --secs {secs:g}"
        write_measured(page, command, {name: table.markdown() for name, table in tables.items()})


def _steps_table(passes: int) -> TextTable:
    columns = []
    with temporary_directory() as directory:
        for requests in (1, TOGETHER):
            tell(f"requests at a time: {requests}")
            with StepTimer(requests, directory) as timer:
                for _ in range(passes):
                    timer.write()
                    timer.read()
                columns.append(timer.medians_us())
    one, many = columns
    rows = tuple(
        (kind, step, *(f"{value:.1f}" for value in (*one[kind, step], *many[kind, step])), f"{cpu_us / TOGETHER:.2f}")
        for (kind, step), (cpu_us, _) in many.items()
    )
    header = ("of a", "step", "CPU us", "us", f"CPU us, {TOGETHER} together", "us", f"CPU us for each of {TOGETHER}")
    return TextTable("what each step costs", header, rows, left=2)
