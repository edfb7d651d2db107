"""The commands of ``bin/fs`` for trees of files: ``put`` and ``get``."""

from __future__ import annotations

import os
from collections.abc import Callable
from typing import Any, Final

import click

from fileserver.cli.common import PathOption
from fileserver.cli.fs_commands.completion import complete_path

_OPTIONS: Final = (
    click.option("--delete", "deletes", is_flag=True, help="Also delete what the source doesn't have."),
    click.option("-n", "--dry-run", "is_dry_run", is_flag=True, help="List the changes, but make none."),
    click.option("-v", "--verbose", "is_verbose", is_flag=True, help="List the changes."),
    click.option("--json", "as_json", is_flag=True, help="Print each change, failure and summary as a line of JSON."),
)


def _with_options(command: Callable[..., Any]) -> Callable[..., Any]:
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


@click.command()
@click.argument("local", type=PathOption())
@click.argument("path", required=False, shell_complete=complete_path)
@_with_options
@click.pass_context
def put(context: click.Context, /, local: str, path: str | None, **options: bool) -> None:
    """Upload a file or a whole directory.

    A directory's contents go into the folder PATH. A file becomes PATH, or goes into it if PATH ends in /. By default
    PATH is the last component of LOCAL; '' is the top folder.

    Unchanged files are skipped, so an interrupted upload continues when you run it again. Modification times,
    permissions and empty directories are kept. Links, devices and names that aren't UTF-8 are reported, and the exit
    status is then 5.
    """
    from fileserver.cli.fs_commands.files import sync_runs  # noqa: PLC0415 - it takes time, and few commands need it

    remote = None if path is None else os.fsencode(path)
    sync_runs.put(context, os.fsencode(local), remote, sync_runs.Options(**options))


@click.command()
@click.argument("path", shell_complete=complete_path)
@click.argument("local", type=PathOption(), required=False)
@_with_options
@click.option("--follow", "follows", is_flag=True, help="Keep LOCAL up to date until interrupted.")
@click.option("--exec", "command", metavar="COMMAND", help="Run this shell command after each group of changes.")
@click.pass_context
def get(context: click.Context, /, path: str, local: str | None, command: str | None, **options: bool) -> None:
    """Download a file or a whole folder.

    A folder's contents go into the directory LOCAL. A file becomes LOCAL, or goes into it if that is a directory. By
    default LOCAL is the last component of PATH; '' is the top folder.

    Unchanged files are skipped, and the others are replaced atomically. Nothing outside LOCAL is written or deleted.
    Paths that can't exist locally are reported, and the exit status is then 5.
    """
    from fileserver.cli.fs_commands.files import sync_runs  # noqa: PLC0415 - it takes time, and few commands need it

    target = None if local is None else os.fsencode(local)
    sync_runs.get(context, os.fsencode(path), target, command, sync_runs.Options(**options))
