"""Tell the user of ``bin/fs mv`` which settings stay with a folder's old name."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Final

import click

from fileserver.cli.common import warn
from fileserver.cli.fs_commands.confirmation import confirm, confirm_loss
from fileserver.cli.terminal import one_line
from fileserver.client import BadRequestError, Client
from fileserver.client.access.left_behind import LeftBehind, Move, find_left_behind
from fileserver.client.session import run

_SHOWN_MAX: Final = 20


def confirm_left_behind(client: Client, moves: Sequence[tuple[bytes, bytes]], *, yes: bool, is_dry_run: bool) -> None:
    """Name the settings that folders would leave behind, and ask. A script is only stopped by a loss of protection."""
    try:
        found = run(find_left_behind(client.session, [Move(*each) for each in moves]))
    except BadRequestError:
        return  # The move is about to be denied too.
    if not found.settings:
        return
    _warn(found)
    if protections := [setting.text for setting in found.settings if setting.is_protection]:
        loss = one_line(f"this takes files out of the protection of {' and '.join(protections)}", sys.stderr)
        remedy = "protect the new name in the same way first"
        confirm_loss(loss, "Move anyway?", yes=yes, is_dry_run=is_dry_run, remedy=remedy)
    elif not is_dry_run:
        confirm("Move anyway?", yes=yes)


def _warn(found: LeftBehind) -> None:
    lines = [one_line(setting.text, sys.stderr) for setting in found.settings[:_SHOWN_MAX]]
    if omitted := len(found.settings) - len(lines):
        lines.append(f"and {omitted:,} more")
    if not found.is_complete:
        lines.append("and possibly others that only an admin can see")
    warn("warning: settings don't move with a folder, so these won't apply under the new name:")
    for line in lines:
        click.echo(f"  {line}", err=True)
