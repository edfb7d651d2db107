"""``bin/bench scale``: how costs grow with the number of files."""

from __future__ import annotations

from pathlib import Path

import click

from fileserver.cli.common import CONTEXT_SETTINGS, FiniteRange, Program, check_writable, fail
from fileserver.lab.bench.local import temporary_directory
from fileserver.lab.bench.measurements.scale import measure_scale
from fileserver.lab.bench.results import TextTable
from fileserver.lab.bench.scale_cases import Run, case_names, measure_case
from fileserver.lab.cli.bench_options import directory_option
from fileserver.lab.cli.bench_output import show_tables, tell, write_measured


@click.command(cls=Program, context_settings=CONTEXT_SETTINGS)
@click.option("--servers", type=click.IntRange(1, 9), default=3, show_default=True, help="Number of servers.")
@click.option("--photos", type=click.IntRange(1), default=1000, show_default=True, help="Base number of photos.")
@click.option("--small", type=click.IntRange(1), default=20_000, show_default=True, help="Base number of small files.")
@directory_option
@click.option("--write", "page", type=click.Path(path_type=Path, dir_okay=False), help="Write the table to this page.")
@click.option(
    "--case", "cases", type=click.Choice(case_names()), multiple=True, help="Run this case instead. Can be repeated."
)
@click.option(
    "--fraction",
    type=FiniteRange(min=0, min_open=True),
    help="Run the cases at this fraction of their full size.  [default: 1]",
)
def scale(
    servers: int,
    photos: int,
    small: int,
    directory: Path | None,
    page: Path | None,
    cases: tuple[str, ...],
    fraction: float | None,
) -> None:
    """Fill a cluster to one, three and ten times a base number of photos, of small files, and of both.

    Each step shows how often the added bytes were written to disk, the memory afterwards, the longest time in which a
    server answered nothing, and how long a restart of all servers takes. The figures are those of the worst server.
    With the defaults, each server needs about 3 GiB of disk space.

    Each --case measures one cost at a large size instead, and compares it with its target.
    """
    if fraction is not None and not cases:
        raise click.UsageError("--fraction requires --case; use --photos and --small otherwise")
    check_writable(page)

    def report(part: str, options: str, table: TextTable) -> None:
        show_tables(table)
        if page is not None:
            write_measured(page, f"bin/bench scale --servers {servers} {options}", {part: table.markdown()})

    try:
        if not cases:
            report(
                "scale", f"--photos {photos} --small {small}", measure_scale(directory, servers, photos, small, tell)
            )
        for case in cases:
            with temporary_directory(directory) as place:
                table = measure_case(case, Run(place, servers, fraction or 1, tell))
            report(f"scale: {case}", f"--case {case}" + (f" --fraction {fraction:g}" if fraction else ""), table)
    except OSError as error:
        fail(str(error))
