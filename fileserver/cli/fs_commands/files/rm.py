"""``bin/fs rm``: delete files and folders."""

from __future__ import annotations

from collections.abc import Sequence

import click

from fileserver.cli.fs_commands.arguments import ExistingName
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.files.bulk_job import BulkJob
from fileserver.cli.fs_commands.files.bulk_options import DRY_RUN_HELP, JSON_LINES, RECURSIVE_HELP
from fileserver.cli.fs_commands.files.selection import finders_for
from fileserver.model.s3.buckets import is_bucket


@click.command()
@ExistingName(changes=True).argument("names", nargs=-1, required=True, metavar="NAME...")
@click.option("-r", "-R", "--recursive", is_flag=True, help=RECURSIVE_HELP)
@click.option("-f", "--force", is_flag=True, help="Ignore names that don't exist.")
@click.option("-n", "--dry-run", is_flag=True, help=DRY_RUN_HELP)
@JSON_LINES
@click.pass_obj
def rm(
    cluster: ClusterAccess, names: Sequence[bytes], recursive: bool, force: bool, dry_run: bool, as_json: bool
) -> None:
    """Delete files and folders.

    rm -r test deletes the folder test/, never test2. A folder of up to 5,000 files is deleted atomically, and a larger
    one in batches. If the disk can't hold all the versions that a retention rule would keep, the files are deleted one
    at a time, for as long as they fit. Held locks stay, and the rest of their folder is deleted in batches.
    """
    with cluster.connected() as client:
        job = BulkJob(client, "delete", dry_run, as_json)
        selections = job.select(names, *finders_for(recursive), may_be_missing=force)
        buckets = [each.prefix for each in selections if is_bucket(each.prefix)]
        if buckets and not (as_json or dry_run):
            from fileserver.cli.fs_commands.files import left_behind  # noqa: PLC0415 - only buckets need these imports

            left_behind.announce_remaining(client, buckets)
        job.run(selections)
