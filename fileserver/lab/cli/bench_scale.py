"""``bin/bench scale``: how costs grow with the number of files."""

from __future__ import annotations

from pathlib import Path

import click

from fileserver.cli.common import CONTEXT_SETTINGS, PathOption, Program, check_writable, fail
from fileserver.lab.bench.measurements.scale import measure_scale
from fileserver.lab.cli.bench_output import show_tables, tell, write_measured


@click.command(cls=Program, context_settings=CONTEXT_SETTINGS)
@click.option("--servers", type=click.IntRange(1, 9), default=3, show_default=True, help="Number of servers.")
@click.option("--photos", type=click.IntRange(1), default=1000, show_default=True, help="Base number of photos.")
@click.option("--small", type=click.IntRange(1), default=20_000, show_default=True, help="Base number of small files.")
@click.option(
    "--dir",
    "directory",
    type=PathOption(path_type=Path, exists=True, file_okay=False),
    help="Where to keep the servers' data until the end.  [default: a temporary directory]",
)
@click.option("--write", "page", type=click.Path(path_type=Path, dir_okay=False), help="Put the table into this page.")
def scale(servers: int, photos: int, small: int, directory: Path | None, page: Path | None) -> None:
    """Fill a cluster to one, three and ten times a base number of photos, of small files, and of both.

    Each step shows how often the added bytes were written to disk, the memory afterwards, the longest time in which a
    server answered nothing, and how long a restart of all servers takes. The figures are those of the worst server.
    With the defaults, each server needs about 3 GiB of disk space.
    """
    check_writable(page)
    try:
        table = measure_scale(directory, servers, photos, small, tell)
    except OSError as error:
        fail(str(error))
    show_tables(table)
    if page is not None:
        command = f"bin/bench scale --servers {servers} --photos {photos} --small {small}"
        write_measured(page, command, {"scale": table.markdown()})
