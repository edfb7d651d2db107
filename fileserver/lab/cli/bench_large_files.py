"""``bin/bench large-files``: more content than fits in memory, through a crash, an erased disk and a damaged file."""

from __future__ import annotations

import shutil
from pathlib import Path

import click

from fileserver.cli.common import CONTEXT_SETTINGS, FiniteRange, PathOption, Program, check_writable, fail
from fileserver.client import ClientError
from fileserver.lab.bench.load.noise import WrongContent
from fileserver.lab.bench.local import temporary_directory
from fileserver.lab.bench.measurements.large_files import measure_large_files
from fileserver.lab.cli.bench_output import show_tables, tell, write_measured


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
@click.option(
    "--dir",
    "directory",
    type=PathOption(path_type=Path, exists=True, file_okay=False),
    help="Where to keep the servers' data until the end.  [default: a temporary directory]",
)
@click.option("--write", "page", type=click.Path(path_type=Path, dir_okay=False), help="Put the table into this page.")
def large_files(servers: int, gib: float, memory_mib: int, directory: Path | None, page: Path | None) -> None:
    """Measure a cluster that holds more content than fits in its memory, and check that faults lose none of it.

    One client writes and reads the files. Then all servers are killed during a write, which keeps unflushed data,
    unlike a power cut. One server's disk is erased, and when it has caught up, one of its files is damaged. All content
    is compared through that server while another one is down.

    The disk needs room for a copy for each server. The exit status is 1 if content is lost or isn't repaired.
    """
    check_writable(page)
    total_bytes = round(gib * 2**30)
    try:
        with temporary_directory(directory) as place:
            if (free_bytes := shutil.disk_usage(place).free) < servers * total_bytes:
                fail(
                    f"{place.parent} has {free_bytes / 2**30:.1f} GiB free, but the servers need more than "
                    f"{servers * gib:g} GiB: lower --gib, or choose another --dir"
                )
            table = measure_large_files(place, servers, total_bytes, memory_mib << 20, tell)
    except (WrongContent, ClientError) as error:
        fail(str(error), 1)
    except OSError as error:
        fail(f"{error.filename or directory}: {error.strerror}")
    show_tables(table)
    if page is not None:
        command = f"bin/bench large-files --servers {servers} --gib {gib:g} --memory-mib {memory_mib}"
        write_measured(page, command, {"large files": table.markdown()})
