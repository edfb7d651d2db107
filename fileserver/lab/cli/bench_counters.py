"""``bin/bench counters``: many clients that change one file, and a folder whose files expire."""

from __future__ import annotations

from pathlib import Path

import click

from fileserver.cli.common import CONTEXT_SETTINGS, Program, fail
from fileserver.client import ClientError
from fileserver.host.process.exit_status import Exit
from fileserver.lab.bench.load.noise import WrongContent
from fileserver.lab.bench.local import temporary_directory
from fileserver.lab.bench.measurements.counters import measure_counters
from fileserver.lab.cli.bench_options import directory_option
from fileserver.lab.cli.bench_output import show_tables, tell


@click.command(cls=Program, context_settings=CONTEXT_SETTINGS)
@click.option("--servers", type=click.IntRange(1, 9), default=3, show_default=True, help="Number of servers.")
@click.option("--seconds", type=click.FloatRange(min=0.1), default=4, show_default=True, help="Duration of each load.")
@directory_option
def counters(servers: int, seconds: float, directory: Path | None) -> None:
    """Measure incr and update on one contended file, and rm -r among expiring files.

    The exit status is 1 if a request fails, a counter is wrong afterwards, or rm leaves a file behind.
    """
    try:
        with temporary_directory(directory) as place:
            table = measure_counters(place, servers, seconds, tell)
    except (WrongContent, ClientError) as error:
        fail(str(error), Exit.FAILED)
    except OSError as error:
        fail(f"{error.filename or directory}: {error.strerror}" if error.strerror else str(error))
    show_tables(table)
