"""``bin/bench uploads``: what S3 uploads cost, and how they delay a lock's renewals."""

from __future__ import annotations

from pathlib import Path

import click

from fileserver.cli.common import CONTEXT_SETTINGS, FiniteRange, Program, fail
from fileserver.client import ClientError
from fileserver.host.process.exit_status import Exit
from lab.bench.local import temporary_directory
from lab.bench.measurements.distance import RequestsFailed
from lab.bench.measurements.uploads import measure_concurrent_uploads, measure_round_trips
from lab.cli.bench_options import directory_option
from lab.cli.bench_output import show_tables, tell


@click.command(cls=Program, context_settings=CONTEXT_SETTINGS)
@click.option(
    "--kib",
    "sizes_kib",
    type=click.IntRange(1, 65_536),
    multiple=True,
    default=(100, 200, 8192),
    show_default=True,
    help="The objects' size in KiB. Repeat it for several sizes.",
)
@click.option("--secs", type=FiniteRange(min=0.1), default=5.0, show_default=True, help="Seconds for each size.")
@click.option("--only", type=click.Choice(["concurrent", "lone"]), help="Measure only these uploads.")
@directory_option
def uploads(sizes_kib: tuple[int, ...], secs: float, only: str | None, directory: Path | None) -> None:
    """Measure S3 uploads to three servers.

    For 16 concurrent uploads, it shows the CPU time per object, in total and of the busiest thread, and how long a
    lock's renewal waits beside them. "Loop time" is the mean CPU time that the busiest server's event loop uses during
    that wait, which depends less on this machine's cores.

    For a lone upload, it counts the round trips between the servers, by delaying their traffic.
    """
    try:
        if only != "lone":
            with temporary_directory(directory) as place:
                show_tables(measure_concurrent_uploads(place / "data", sizes_kib, secs, tell))
        if only != "concurrent":
            with temporary_directory(directory) as place:
                show_tables(measure_round_trips(place, sizes_kib, tell))
    except (RequestsFailed, ClientError) as error:
        fail(str(error), Exit.FAILED)
    except OSError as error:
        fail(str(error))
