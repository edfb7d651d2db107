"""``bin/bench disk``: how fast the disk takes what servers write."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import click

from fileserver.cli.common import CONTEXT_SETTINGS, FiniteRange, PathOption, Program, check_directory, fail
from lab.bench.local import temporary_directory
from lab.bench.measurements.disk import changes_per_second_max, disk_table, measure_disk
from lab.cli.bench_output import show_tables, tell, write_measured
from lab.cli.output_files import check_writable

CONTENT_BYTES: Final = 16 * 1024
"""The size of the large contents in bin/bench suite."""


@click.command(cls=Program, context_settings=CONTEXT_SETTINGS)
@click.option(
    "--servers", type=click.IntRange(1, 99), default=5, show_default=True, help="The servers that share the disk."
)
@click.option("--secs", type=FiniteRange(min=0.1), default=3.0, show_default=True, help="Seconds for each row.")
@click.option(
    "--dir",
    "directory",
    type=PathOption(path_type=Path, exists=True, file_okay=False),
    help="Where to write temporary files.  [default: a temporary directory]",
)
@click.option("--write", "page", type=click.Path(path_type=Path, dir_okay=False), help="Write the table to this page.")
def disk(servers: int, secs: float, directory: Path | None, page: Path | None) -> None:
    """Measure the disk alone: flushed writes of one server, and of all servers that share it.

    A change is acknowledged when a majority has flushed it. So if each server has its own machine, a small save of one
    server is the shortest time that a write can take. If servers share a disk, its throughput divided by their number
    is the most that clients can write.
    """
    check_writable(page)
    check_directory(directory)
    try:
        with temporary_directory(directory) as place:
            results = measure_disk(place, servers, secs, tell)
    except OSError as error:
        fail(f"{directory or error.filename}: {error.strerror}")
    table = disk_table(results)
    most = changes_per_second_max(results, CONTENT_BYTES)
    subject = "A server with this disk" if servers == 1 else f"{servers} servers that share this disk"
    remark = f"{subject} can't take more than {most:,} changes of {CONTENT_BYTES // 1024} KiB a second."
    show_tables(table)
    print(remark)
    if page is not None:
        command = f"bin/bench disk --servers {servers} --secs {secs:g}"
        write_measured(page, command, {"disk": f"{table.markdown()}\n\n{remark}"})
