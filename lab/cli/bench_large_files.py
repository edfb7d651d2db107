"""``bin/bench large-files``: more content than fits in memory, through a crash, an erased disk and a damaged file."""

from __future__ import annotations

import os
import shutil
from contextlib import nullcontext
from pathlib import Path

import click

from fileserver.cli.common import CONTEXT_SETTINGS, FiniteRange, Program, fail
from fileserver.client import ClientError
from fileserver.host.process.exit_status import Exit
from lab.bench.load.noise import WrongContent
from lab.bench.local import temporary_directory
from lab.bench.measurements.large_files import measure_large_files
from lab.bench.volatile_disk import volatile_disk
from lab.cli.bench_options import directory_option
from lab.cli.bench_output import show_tables, tell, write_measured
from lab.cli.output_files import check_writable

_LOG_BYTES = 1 << 30
"""Room on the loop device for each server's log and snapshots."""


@click.command(cls=Program, context_settings=CONTEXT_SETTINGS)
@click.option("--servers", type=click.IntRange(3, 9), default=3, show_default=True, help="Number of servers.")
@click.option(
    "--gib",
    type=FiniteRange(min=0.01, max=64),
    default=10.0,
    show_default=True,
    help="GiB of content. A quarter of it is one file.",
)
@click.option(
    "--memory-mib",
    type=click.IntRange(0, 1 << 20),
    default=256,
    show_default=True,
    help="content_memory_bytes, in MiB.",
)
@directory_option
@click.option("--power-cut", is_flag=True, help="Use a loop device, and cut its power in the crash. This needs root.")
@click.option("--write", "page", type=click.Path(path_type=Path, dir_okay=False), help="Write the table to this page.")
def large_files(
    servers: int, gib: float, memory_mib: int, directory: Path | None, power_cut: bool, page: Path | None
) -> None:
    """Measure a cluster that holds more content than fits in its memory, and check that faults lose none of it.

    One client writes and reads the files. Then all servers are killed during a write; with --power-cut, unflushed data
    is lost too. One server's disk is erased, and when it has caught up, one of its files is damaged. All content is
    compared through that server while another one is down.

    The disk needs free space for one copy per server. The exit status is 1 if content is lost or isn't repaired.
    """
    check_writable(page)
    if power_cut and os.geteuid():
        fail("--power-cut mounts a file system: run it as root")
    total_bytes = round(gib * 2**30)
    needed_bytes = servers * (total_bytes + (_LOG_BYTES if power_cut else 0))
    try:
        with temporary_directory(directory) as place:
            if (free_bytes := shutil.disk_usage(place).free) < needed_bytes:
                fail(
                    f"{place.parent} has {free_bytes / 2**30:.1f} GiB free, but the servers need more than "
                    f"{needed_bytes / 2**30:g} GiB: lower --gib, or choose another --dir"
                )
            with volatile_disk(place, needed_bytes) if power_cut else nullcontext(place) as disk:
                table = measure_large_files(disk, servers, total_bytes, memory_mib << 20, tell)
    except (WrongContent, ClientError) as error:
        fail(str(error), Exit.FAILED)
    except OSError as error:
        fail(f"{error.filename or directory}: {error.strerror}" if error.strerror else str(error))
    show_tables(table)
    if page is not None:
        command = f"bin/bench large-files --servers {servers} --gib {gib:g} --memory-mib {memory_mib}"
        command += " --power-cut" if power_cut else ""
        write_measured(page, command, {"large files": table.markdown()})
