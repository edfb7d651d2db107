"""``bin/bench idempotency``: what the idempotency keys of HTTP cost."""

from __future__ import annotations

from pathlib import Path

import click

from fileserver.cli.common import CONTEXT_SETTINGS, Program, fail
from fileserver.host.process.exit_status import Exit
from fileserver.lab.bench.load.noise import WrongContent
from fileserver.lab.bench.local import temporary_directory
from fileserver.lab.bench.measurements.idempotency import measure_keys
from fileserver.lab.cli.bench_options import directory_option
from fileserver.lab.cli.bench_output import show_tables, tell


@click.command(cls=Program, context_settings=CONTEXT_SETTINGS)
@click.option("--servers", type=click.IntRange(1, 9), default=3, show_default=True, help="Number of servers.")
@click.option("--seconds", type=click.FloatRange(min=0.1), default=4, show_default=True, help="Duration of each load.")
@click.option("--keys", type=click.IntRange(min=1), default=1_000_000, show_default=True, help="Keys to remember.")
@directory_option
def idempotency(servers: int, seconds: float, keys: int, directory: Path | None) -> None:
    """Compare the CPU time of a PUT with and without an Idempotency-Key, and measure the memory of keys.

    The exit status is 1 if a request fails.
    """
    try:
        with temporary_directory(directory) as place:
            table = measure_keys(place, servers, seconds, keys, tell)
    except WrongContent as error:
        fail(str(error), Exit.FAILED)
    except OSError as error:
        fail(f"{error.filename or directory}: {error.strerror}" if error.strerror else str(error))
    show_tables(table)
