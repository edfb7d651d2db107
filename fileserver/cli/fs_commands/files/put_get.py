"""The commands of ``bin/fs`` for trees of files: ``put`` and ``get``."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

import click
from click.shell_completion import CompletionItem

from fileserver.cli.fs_commands.arguments import Operands, SourcePath, TargetPath
from fileserver.cli.fs_commands.completion import complete_path
from fileserver.cli.fs_commands.confirmation import YES
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.files import transfer_runs
from fileserver.cli.fs_commands.files.exclude_options import with_patterns
from fileserver.cli.fs_commands.instants import AT, SKIP_UNKNOWN

_PUT_OPERANDS: Final = Operands(TargetPath(), lambda count: slice(max(count - 1, 1), count))
_GET_OPERANDS: Final = Operands(SourcePath(), lambda count: slice(max(count - 1, 1)))
_OPTIONS: Final = (
    with_patterns,
    click.option("--force", "is_forced", is_flag=True, help="Transfer unchanged files too."),
    click.option("--delete", "deletes", is_flag=True, help="Also delete files that don't exist in the source."),
    YES,
    click.option("-n", "--dry-run", "is_dry_run", is_flag=True, help="List the changes without making them."),
    click.option("-v", "--verbose", "is_verbose", is_flag=True, help="List the changes."),
    click.option("--json", "as_json", is_flag=True, help="Print each change, failure and summary as a line of JSON."),
)


def _with_options(command: Callable[..., Any]) -> Callable[..., Any]:
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


def _complete(context: click.Context, parameter: click.Parameter, incomplete: str) -> Sequence[str | CompletionItem]:
    """Complete the first argument as a source, and later ones as a target."""
    if bool(context.params.get("arguments")) == (context.command.name == "put"):
        return complete_path(context, parameter, incomplete)
    return [CompletionItem(incomplete, type="file")]


@click.command()
@_PUT_OPERANDS.argument("arguments", nargs=-1, required=True, metavar="LOCAL... [PATH]", shell_complete=_complete)
@_with_options
@click.pass_obj
def put(cluster: ClusterAccess, /, arguments: Sequence[str], **options: Any) -> None:
    """Upload files or whole directories.

    A directory's contents go into the folder PATH. A file becomes PATH, or goes into it if that is a folder. By default
    PATH is the last component of LOCAL; '' is the top folder. Several sources go into PATH under their own names.

    Unchanged files are skipped, so an interrupted upload resumes when you run it again. Modification times,
    permissions, symbolic links and empty directories are kept. Devices, pipes and names that aren't UTF-8 are reported,
    and the exit status is then 5.

    If the source has no files, --delete asks before it empties the target; a script needs --yes. Separating a SQLite
    database from its journal is refused with status 3.
    """
    transfer_runs.put(cluster, *_split(arguments), transfer_runs.Options(**options))


@click.command()
@_GET_OPERANDS.argument("arguments", nargs=-1, required=True, metavar="PATH... [LOCAL]", shell_complete=_complete)
@_with_options
@click.option("--all-links", "allows_all_links", is_flag=True, help="Also create links that point outside LOCAL.")
@AT
@SKIP_UNKNOWN
@click.option("--follow", "follows", is_flag=True, help="Keep LOCAL up to date until interrupted.")
@click.option("--exec", "command", metavar="COMMAND", help="Run this shell command after each batch of changes.")
@click.pass_obj
def get(cluster: ClusterAccess, /, arguments: Sequence[str], **options: Any) -> None:
    """Download files or whole folders.

    A folder's contents go into the directory LOCAL. A file becomes LOCAL, or goes into it if that is a directory. By
    default LOCAL is the last component of PATH; '' is the top folder. Several sources go into LOCAL under their own
    names.

    Unchanged files are skipped, and the others are replaced atomically and flushed to disk. Nothing outside LOCAL is
    written or deleted. Paths that can't exist locally are reported, and the exit status is then 5.

    If the source has no files, --delete asks before it empties the target; a script needs --yes. Separating a SQLite
    database from its journal is refused with status 3.
    """
    transfer_runs.get(cluster, *_split(arguments), transfer_runs.Options(**options))


def _split(arguments: Sequence[str]) -> tuple[Sequence[str], str | None]:
    """Return the sources, and the target if there is one."""
    return (arguments, None) if len(arguments) == 1 else (arguments[:-1], arguments[-1])
