"""``bin/fs cp``: copy files and folders within the cluster."""

from __future__ import annotations

from collections.abc import Sequence

import click

from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.files.bulk_job import BulkJob
from fileserver.cli.fs_commands.files.bulk_options import (
    DRY_RUN,
    JSON_LINES,
    RECURSIVE_HELP,
    REPLACE,
    SOURCES,
    TARGET,
    TARGETS_HELP,
)
from fileserver.cli.fs_commands.files.selection import check_targets, finders_for, with_targets


@click.command(epilog=TARGETS_HELP)
@SOURCES
@TARGET
@click.option("-r", "-R", "-a", "--recursive", is_flag=True, help=RECURSIVE_HELP)
@REPLACE
@DRY_RUN
@JSON_LINES
@click.pass_obj
def cp(
    cluster: ClusterAccess, sources: Sequence[bytes], target: bytes, recursive: bool, dry_run: bool, as_json: bool
) -> None:
    """Copy files and folders within the cluster.

    The copies keep their attributes, never expire, and overwrite existing files. Use put and get for local files, and
    copy for another cluster.
    """
    with cluster.connected() as client:
        job = BulkJob(client, "copy", dry_run, as_json)
        selections = with_targets(client, job.select(sources, *finders_for(recursive)), sources, target)
        check_targets(client, selections, job.near_sources, moves=False)
        job.run(selections)
