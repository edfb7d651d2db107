"""``bin/fs purge``: remove earlier versions for good."""

from __future__ import annotations

import shlex
import sys
from typing import Final

import click

from fileserver.cli.common import PlainNumber, fail, warn
from fileserver.cli.fs_commands.admin.rule_changes import counted
from fileserver.cli.fs_commands.arguments import ExistingName
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.files.file_command import FileCommand
from fileserver.cli.fs_commands.files.targets import command_line
from fileserver.cli.fs_commands.past_names import was_folder
from fileserver.cli.fs_commands.spelling import shown, with_slash
from fileserver.client import BadRequestError, Client, NoSuchFileError
from fileserver.client.history.all_versions import readable_versions
from fileserver.client.history.other_names import OtherNames
from fileserver.host.process.exit_status import Exit
from fileserver.model.keeping.kept import VersionKind
from fileserver.model.names import is_too_long, text_of

_ONLY_HISTORY: Final = "0 that a rule had kept, and all that the history had"
"""Servers don't count what they purge from the history, and a plain 0 would suggest that nothing was removed."""
_PURGE_OTHER_NAME: Final = "check them with the versions command, and to remove them all for good, run"


@click.command(cls=FileCommand)
@ExistingName(changes=True, past=True).argument("name", ClusterAccess.act_as_admin)
@click.option("-r", "-R", "--recursive", is_flag=True, help="NAME is a folder: include all files below it.")
@click.option("--version", type=PlainNumber(), help="Remove only this version (see versions).")
@click.pass_obj
def purge(cluster: ClusterAccess, name: bytes, recursive: bool, version: int | None) -> None:
    """Permanently delete the earlier versions of a file.

    This covers both kept versions and the history, but not the current version. purge -r test matches the folder test/,
    never test2. Only an admin can purge, and it can't be undone: --at no longer works for the times when those versions
    existed. The servers erase the data from disk in the background. If any version is protected, nothing is purged.

    If a rename has left versions under another name, such as an editor's temporary file, purge names it and exits
    with 5. That name needs a purge of its own, since it may also have versions of unrelated files.
    """
    if recursive and version is not None:
        raise click.UsageError("--version is for a single file, and can't be combined with -r")
    cluster.act_as_admin()
    with cluster.connected() as client:
        others = OtherNames(client.session, name, recursive=recursive, version=version)
        others.search()
        count = _purge(client, name, recursive) if version is None else _purge_version(client, name, version)
    warn(f"versions and deletions purged from {shown(text_of(name), sys.stderr)}: {count}")
    for other in sorted(others.found):
        text = shown(text_of(other), sys.stderr)
        warn(f"a rename has left versions under {text}; {_PURGE_OTHER_NAME} {command_line('purge', text)}")
    has_lost_track = others.has_unknown_source or others.has_unknown_target or others.has_untraced_version
    if has_lost_track or not others.is_finished:
        warn("warning: the search for renames was cut short: if these files have had other names, purge those too")
    if others.found:
        names = counted(len(others.found), "other name")
        fail(f"the purge is incomplete: versions remain under {names}", Exit.PARTLY_DONE)
    if not others.is_finished:
        fail("the purge may be incomplete: other names may still have versions", Exit.PARTLY_DONE)
    # A purge with nothing to remove is no failure, or this file could never be purged with success.
    has_purged_file = count and not recursive and version is None
    if others.has_unknown_source and others.is_scan_cut_short and has_purged_file:
        fail("the purge may be incomplete: the file was renamed, and its former name wasn't found", Exit.PARTLY_DONE)


def _purge_version(client: Client, name: bytes, version: int) -> int:
    try:
        return client.purge(name, version)
    except NoSuchFileError as error:
        advice = f"see versions {shlex.quote(error.escaped_name)}"
        raise NoSuchFileError(f"version {version} of {error.escaped_name} isn't kept; {advice}") from None


def _purge(client: Client, name: bytes, recursive: bool) -> int | str:
    """Choose between a file and a folder of the same name as ``rm`` does, but count deleted files too."""
    text = text_of(name)
    if recursive and was_folder(client, name):
        return client.purge_all(with_slash(name)) or _ONLY_HISTORY
    if not name.endswith(b"/"):
        # The servers don't count the versions that they purge from the history.
        earlier = sum(each.kind is not VersionKind.CURRENT for each in readable_versions(client.session, name))
        count = client.purge(name) or earlier
        if count or client.exists(name):
            return count
    prefix = with_slash(name)
    if recursive and not is_too_long(prefix):
        client.purge_all(prefix)  # The servers' logs may have files that the history has forgotten.
    if not recursive and was_folder(client, name):
        raise BadRequestError(f"{text} is a folder: add -r to include all its files")
    raise NoSuchFileError(f"there is no such file or folder, and no kept version: {text}")
