"""``bin/fs mv``: move or rename files and folders."""

from __future__ import annotations

from collections.abc import Sequence

import click

from fileserver.cli.fs_commands.confirmation import YES
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.files.bulk_job import BulkJob
from fileserver.cli.fs_commands.files.bulk_options import DRY_RUN, JSON_LINES, REPLACE, SOURCES, TARGET, TARGETS_HELP
from fileserver.cli.fs_commands.files.selection import check_targets, select_file, select_folder, with_targets


@click.command(epilog=TARGETS_HELP)
@SOURCES
@TARGET
@REPLACE
@DRY_RUN
@YES
@JSON_LINES
@click.pass_obj
def mv(
    cluster: ClusterAccess, sources: Sequence[bytes], target: bytes, yes: bool, dry_run: bool, as_json: bool
) -> None:
    """Move or rename files and folders.

    Files keep their dates, attributes and expiry, and overwrite existing files. A folder of up to 5,000 files moves
    atomically, and a larger one in batches.

    Retention rules, quotas, permissions and bucket settings don't move with a folder. On a terminal, mv names those
    that it leaves behind, and the public access and lifecycle rules that the target adds, and asks first. A script
    needs --yes only to take a folder out of its protection.
    """
    with cluster.connected() as client:
        job = BulkJob(client, "move", dry_run, as_json)
        selections = with_targets(client, job.select(sources, select_file, select_folder), sources, target)
        check_targets(client, selections, job.near_sources, moves=True)
        if folders := [(each.prefix, each.target) for each in selections if each.is_folder]:
            from fileserver.cli.fs_commands.files import left_behind  # noqa: PLC0415 - only folders need these imports

            left_behind.confirm_left_behind(client, folders, yes=yes, is_dry_run=dry_run)
            if not (as_json or dry_run):
                left_behind.announce_remaining(client, (source for source, _ in folders))
        job.run(selections)
