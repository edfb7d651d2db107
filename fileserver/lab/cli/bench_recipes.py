"""``bin/bench recipes``: the rate limiter and the work queue of the manual."""

from __future__ import annotations

from pathlib import Path

import click

from fileserver.cli.common import CONTEXT_SETTINGS, Program, fail
from fileserver.client import ClientError
from fileserver.host.process.exit_status import Exit
from fileserver.lab.bench.load.noise import WrongContent
from fileserver.lab.bench.local import temporary_directory
from fileserver.lab.bench.measurements.recipes import measure_recipes
from fileserver.lab.cli.bench_options import directory_option
from fileserver.lab.cli.bench_output import show_tables, tell


@click.command(cls=Program, context_settings=CONTEXT_SETTINGS)
@click.option("--servers", type=click.IntRange(1, 9), default=3, show_default=True, help="Number of servers.")
@click.option("--seconds", type=click.FloatRange(min=0.1), default=2, show_default=True, help="Duration of each load.")
@directory_option
def recipes(servers: int, seconds: float, directory: Path | None) -> None:
    """Measure the rate limiter and the work queue of docs/recipes.md.

    The exit status is 1 if a request fails, the limiter admits the wrong number of requests, or a job is lost.
    """
    try:
        with temporary_directory(directory) as place:
            table = measure_recipes(place, servers, seconds, tell)
    except (WrongContent, ClientError) as error:
        fail(str(error), Exit.FAILED)
    except OSError as error:
        fail(f"{error.filename or directory}: {error.strerror}" if error.strerror else str(error))
    show_tables(table)
