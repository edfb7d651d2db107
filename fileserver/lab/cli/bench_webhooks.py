"""``bin/bench webhooks``: the speed and the memory of ``notify``."""

from __future__ import annotations

import click

from fileserver.cli.common import CONTEXT_SETTINGS, Program, fail
from fileserver.client import ClientError
from fileserver.host.process.exit_status import Exit
from fileserver.lab.bench.local import temporary_directory
from fileserver.lab.bench.measurements.webhooks import measure_webhooks
from fileserver.lab.cli.bench_output import show_tables


@click.command(cls=Program, context_settings=CONTEXT_SETTINGS)
@click.option("--events", type=click.IntRange(min=1), default=100_000, show_default=True, help="Events that wait.")
@click.option("--files", type=click.IntRange(0), default=1_000_000, show_default=True, help="Old files in a catch-up.")
def webhooks(events: int, files: int) -> None:
    """Measure how fast notify delivers events, and its memory during an outage and a catch-up. Requires Linux."""
    try:
        with temporary_directory(None) as place:
            table = measure_webhooks(place, events, files)
    except (ClientError, OSError) as error:
        fail(str(error), Exit.FAILED)
    show_tables(table)
