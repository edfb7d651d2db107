"""``bin/bench distance``: latency with servers in different zones, cities and regions."""

from __future__ import annotations

from pathlib import Path

import click

from fileserver.cli.common import CONTEXT_SETTINGS, FiniteRange, Program, fail
from fileserver.host.process.exit_status import Exit
from lab.bench.local import temporary_directory
from lab.bench.measurements.distance import RequestsFailed, measure_distance
from lab.cli.bench_options import directory_option
from lab.cli.bench_output import show_tables, tell, write_measured
from lab.cli.output_files import check_writable


@click.command(cls=Program, context_settings=CONTEXT_SETTINGS)
@click.option("--servers", type=click.IntRange(2, 9), default=3, show_default=True, help="Number of servers.")
@click.option("--seconds", type=FiniteRange(min=0.1), default=1, show_default=True, help="Duration of each load.")
@directory_option
@click.option("--write", "page", type=click.Path(path_type=Path, dir_okay=False), help="Write the table to this page.")
def distance(servers: int, seconds: float, directory: Path | None, page: Path | None) -> None:
    """Measure the latency of reads and writes with servers in different zones, cities and regions.

    All servers run on this machine, and proxies delay the traffic between them. Each case is measured with one client,
    and with overlapping requests at a fixed rate. The rows for loopback show the time that the servers, the disk and
    the proxies take without any delay. The exit status is 1 if a request fails.
    """
    check_writable(page)
    try:
        with temporary_directory(directory) as place:
            table = measure_distance(place, servers, seconds, tell)
    except RequestsFailed as error:
        fail(str(error), Exit.FAILED)
    except OSError as error:
        fail(str(error))
    show_tables(table)
    if page is not None:
        command = f"bin/bench distance --servers {servers} --seconds {seconds:g}"
        write_measured(page, command, {"distance": table.markdown()})
