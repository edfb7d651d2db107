"""``bin/bench s3-puts``: large puts, against the disk and against MinIO."""

from __future__ import annotations

from pathlib import Path

import click

from fileserver.cli.common import CONTEXT_SETTINGS, FiniteRange, PathOption, Program, fail
from fileserver.lab.bench.local import temporary_directory
from fileserver.lab.bench.measurements.s3_puts import measure_s3_puts
from fileserver.lab.cli.bench_options import directory_option
from fileserver.lab.cli.bench_output import show_tables, tell


@click.command(cls=Program, context_settings=CONTEXT_SETTINGS)
@click.option("--servers", type=click.IntRange(1, 9), default=3, show_default=True, help="Number of servers.")
@click.option("--mib", type=click.IntRange(1, 255), default=16, show_default=True, help="The object's size in MiB.")
@click.option("--rounds", type=click.IntRange(min=1), default=5, show_default=True, help="Number of rounds.")
@click.option("--secs", type=FiniteRange(min=0.1), default=3.0, show_default=True, help="Seconds for each turn.")
@click.option(
    "--minio",
    type=PathOption(path_type=Path, exists=True, dir_okay=False),
    help="MinIO's server program, to run with five drives on the same disk.",
)
@directory_option
def s3_puts(servers: int, mib: int, rounds: int, secs: float, minio: Path | None, directory: Path | None) -> None:
    """Measure one client that puts a large object again and again.

    Its speed is compared with writing one flushed copy for each server, and the servers' CPU time with MinIO's.
    """
    try:
        with temporary_directory(directory) as place:
            table = measure_s3_puts(place, servers, mib << 20, rounds=rounds, seconds=secs, minio=minio, tell=tell)
    except OSError as error:
        fail(f"{error.filename}: {error.strerror}" if error.filename else str(error))
    show_tables(table)
