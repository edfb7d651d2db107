"""``bin/bench recommended``: what rules and a full history cost, with TLS and a user."""

from __future__ import annotations

from pathlib import Path

import click

from fileserver.cli.common import CONTEXT_SETTINGS, FiniteRange, Program, fail
from fileserver.client import ClientError
from fileserver.host.process.exit_status import Exit
from fileserver.store.tables.history.history import HISTORY_BYTES_DEFAULT
from lab.bench.local import temporary_directory
from lab.bench.measurements.recommended import measure_recommended
from lab.bench.measurements.rounds import MeasureOptions
from lab.cli.bench_options import directory_option
from lab.cli.bench_output import show_tables, tell


@click.command(cls=Program, context_settings=CONTEXT_SETTINGS)
@click.option("--servers", type=click.IntRange(1, 9), default=3, show_default=True, help="Servers in each cluster.")
@click.option("--rounds", type=click.IntRange(min=1), default=5, show_default=True, help="Number of rounds.")
@click.option("--secs", type=FiniteRange(min=0.1), default=0.6, show_default=True, help="Seconds for each turn.")
@click.option(
    "--history-mib",
    type=click.IntRange(1, 1024),
    default=HISTORY_BYTES_DEFAULT >> 20,
    show_default=True,
    help="The size of the history.",
)
@directory_option
def recommended(servers: int, rounds: int, secs: float, history_mib: int, directory: Path | None) -> None:
    """Measure clusters with TLS, a user, a full history and retention rules, as the manual recommends them.

    Writes and idling are compared with a cluster without rules, listing a file's versions with looking it up, and
    deleting versions through S3 with deleting objects. The cases are interleaved.
    """
    try:
        with temporary_directory(directory) as place:
            table = measure_recommended(place, MeasureOptions(secs, rounds, servers, tell), history_mib << 20)
    except (ClientError, OSError) as error:
        fail(str(error), Exit.FAILED)
    show_tables(table)
