"""``bin/bench mount``: programs on our mount, and on that of SeaweedFS."""

from __future__ import annotations

import shutil
import sqlite3
from pathlib import Path

import click

from fileserver.cli.common import CONTEXT_SETTINGS, Program, fail
from fileserver.host.process.exit_status import Exit
from lab.bench.measurements.mount import CASES, WEED, measure_mounts
from lab.cli.bench_output import show_tables, tell, write_measured
from lab.cli.output_files import check_writable


@click.command(cls=Program, context_settings=CONTEXT_SETTINGS)
@click.option(
    "--count",
    type=click.IntRange(1, 100_000),
    default=500,
    show_default=True,
    help="Files, appends or commits in each round.",
)
@click.option("--rounds", type=click.IntRange(1, 1000), default=3, show_default=True, help="Rounds; medians are shown.")
@click.option("--only", type=click.Choice(list(CASES)), multiple=True, help="Measure only this case; can be repeated.")
@click.option("--cached", is_flag=True, help="Mount with --cached.")
@click.option("--write", "page", type=click.Path(path_type=Path, dir_okay=False), help="Write the table to this page.")
def mount(count: int, rounds: int, only: tuple[str, ...], cached: bool, page: Path | None) -> None:
    """Measure a mount with one server, beside the mount of SeaweedFS if its program weed is installed.

    The CPU time is that of the mount and its server together. SeaweedFS runs with its defaults, so it doesn't flush.
    """
    check_writable(page)
    try:
        table = measure_mounts(list(dict.fromkeys(only or CASES)), count, rounds, tell, is_cached=cached)
    except (OSError, sqlite3.Error) as error:
        fail(str(error), Exit.FAILED)
    note = "CPU time is that of the mount and its server. Quintet flushes every change before it replies"
    note += "; SeaweedFS doesn't flush." if shutil.which(WEED) else f". To compare with SeaweedFS, put {WEED} on PATH."
    show_tables(table)
    click.echo(note)
    if page is not None:
        command = f"bin/bench mount --count {count} --rounds {rounds}" + "".join(f" --only {each}" for each in only)
        command, section = (f"{command} --cached", "cached mount") if cached else (command, "mount")
        write_measured(page, command, {section: f"{table.markdown()}\n\n{note}"})
