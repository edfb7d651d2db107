"""Tell the user of ``bin/fs mv`` and ``rm`` about settings that stay with a folder's name."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final

import click

from fileserver.cli.common import warn
from fileserver.cli.fs_commands.confirmation import can_ask, confirm, confirm_loss
from fileserver.cli.fs_commands.files.listing import print_line
from fileserver.cli.fs_commands.spelling import shown
from fileserver.cli.terminal import one_line
from fileserver.client import BadRequestError, Client
from fileserver.client.access.left_behind import Move, Setting, describe_lost_protection, find_left_behind
from fileserver.client.history.rules import list_rules
from fileserver.client.session import run
from fileserver.model.s3.buckets import is_bucket

_SHOWN_MAX: Final = 20


def confirm_left_behind(client: Client, moves: Sequence[tuple[bytes, bytes]], *, yes: bool, is_dry_run: bool) -> None:
    """Name the settings that folders would lose or gain, and ask. A script only hears of a loss of protection."""
    try:
        found = run(find_left_behind(client.session, [Move(*each) for each in moves]))
    except BadRequestError:
        return  # The move is about to be denied too.
    if not (found.settings or found.added):
        return
    loss = describe_lost_protection(found.settings)
    if not (loss or is_dry_run or can_ask()):
        return  # A script that swaps a public folder would be warned on every run.
    if found.settings:
        heading = "settings don't move with a folder, so these won't apply under the new name"
        _warn(heading, found.settings, is_complete=found.is_complete)
    if found.added:
        _warn("under the new name, these settings will publish or expire the moved files", found.added)
    if loss:
        remedy = "protect the new name in the same way first"
        confirm_loss(one_line(loss, sys.stderr), "Move anyway?", yes=yes, is_dry_run=is_dry_run, remedy=remedy)
    elif not is_dry_run:
        confirm("Move anyway?", yes=yes)


def announce_remaining(client: Client, prefixes: Iterable[bytes]) -> None:
    """Say which of the folders that are about to be emptied are buckets that will still exist.

    A deploy relies on that, so this is no warning, and goes to standard output.
    """
    for bucket in filter(is_bucket, prefixes):
        with suppress(BadRequestError):  # The change is about to be denied too.
            rule_set = run(list_rules(client.session, bucket))
            settings = {"policy": rule_set.buckets, "lifecycle rules": rule_set.lifecycles}
            if kept := " and ".join(kind for kind, buckets in settings.items() if bucket in buckets):
                name = shown(bucket.decode())
                print_line(f"the bucket {name} remains with its {kept}, until you delete it through S3 or the web page")


def _warn(heading: str, settings: Sequence[Setting], *, is_complete: bool = True) -> None:
    lines = [one_line(setting.text, sys.stderr) for setting in settings[:_SHOWN_MAX]]
    if omitted := len(settings) - len(lines):
        lines.append(f"and {omitted:,} more")
    if not is_complete:
        lines.append("and possibly others that only an admin can see")
    warn(f"warning: {heading}:")
    for line in lines:
        click.echo(f"  {line}", err=True)
