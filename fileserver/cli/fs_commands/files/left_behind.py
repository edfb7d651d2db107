"""Tell the user of ``bin/fs mv``, ``rm`` and ``mkdir`` about settings that stay with a folder's name."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import click

from fileserver.cli.common import warn
from fileserver.cli.fs_commands.confirmation import confirm, confirm_loss
from fileserver.cli.fs_commands.spelling import shown
from fileserver.cli.terminal import one_line
from fileserver.client import BadRequestError, Client
from fileserver.client.access.left_behind import Move, Setting, describe_lost_protection, find_left_behind
from fileserver.client.access.leftovers import find_leftovers, remove_leftovers
from fileserver.client.session import run

_SHOWN_MAX: Final = 20


def confirm_left_behind(client: Client, moves: Sequence[tuple[bytes, bytes]], *, yes: bool, is_dry_run: bool) -> None:
    """Name the settings that folders would lose or gain, and ask. A script is only stopped by a loss of protection."""
    try:
        found = run(find_left_behind(client.session, [Move(*each) for each in moves]))
    except BadRequestError:
        return  # The move is about to be denied too.
    if not (found.settings or found.added):
        return
    if found.settings:
        heading = "settings don't move with a folder, so these won't apply under the new name"
        _warn(heading, found.settings, is_complete=found.is_complete)
    if found.added:
        _warn("under the new name, these settings will publish or expire the moved files", found.added)
    if loss := describe_lost_protection(found.settings):
        remedy = "protect the new name in the same way first"
        confirm_loss(one_line(loss, sys.stderr), "Move anyway?", yes=yes, is_dry_run=is_dry_run, remedy=remedy)
    elif not is_dry_run:
        confirm("Move anyway?", yes=yes)


def warn_of_leftovers(client: Client, bucket: bytes) -> None:
    """Say if a bucket that is about to be emptied has a policy or lifecycle rules."""
    with suppress(BadRequestError):  # The deletion is about to be denied too.
        if leftovers := run(find_leftovers(client.session, bucket)):
            name = shown(bucket.decode(), sys.stderr)
            consequence = "will also apply to files written there later, unless you first create it again with mkdir"
            warn(f"warning: {leftovers} of {name} {consequence}")


def clear_name(client: Client, bucket: bytes) -> None:
    """Remove what an earlier bucket has left under a new one's name, and say so. Raises ClientError."""
    if leftovers := run(remove_leftovers(client.session, bucket)):
        warn(f"removed {leftovers} that an earlier bucket {shown(bucket.decode(), sys.stderr)} had left")


def _warn(heading: str, settings: Sequence[Setting], *, is_complete: bool = True) -> None:
    lines = [one_line(setting.text, sys.stderr) for setting in settings[:_SHOWN_MAX]]
    if omitted := len(settings) - len(lines):
        lines.append(f"and {omitted:,} more")
    if not is_complete:
        lines.append("and possibly others that only an admin can see")
    warn(f"warning: {heading}:")
    for line in lines:
        click.echo(f"  {line}", err=True)
