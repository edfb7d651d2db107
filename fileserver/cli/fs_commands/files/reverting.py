"""``bin/fs revert``: brings back an earlier version of a file, or an earlier state of a folder."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final, NamedTuple

import click

from fileserver.cli.common import PlainNumber, fail, warn
from fileserver.cli.fs_commands.completion import complete_name
from fileserver.cli.fs_commands.connection import connected
from fileserver.cli.fs_commands.errors import EXIT_STATUS
from fileserver.cli.fs_commands.files.absence import explaining_absence
from fileserver.cli.fs_commands.files.content import from_pieces
from fileserver.cli.fs_commands.files.listing import describe, print_line
from fileserver.cli.fs_commands.files.targets import command_line
from fileserver.cli.fs_commands.instants import AT, absence, announce
from fileserver.cli.fs_commands.spelling import find_name, is_folder, shown, with_slash
from fileserver.cli.terminal import is_terminal
from fileserver.client import (
    BadRequestError,
    Client,
    ClientError,
    FileInfo,
    GoneError,
    NoSuchFileError,
    OutcomeUnknownError,
    UnsupportedError,
)
from fileserver.client.past import is_folder_name, locate
from fileserver.client.session import run
from fileserver.model.errors import Reason
from fileserver.model.files import after_edit
from fileserver.model.queries import Read

_TRANSACTION_FILES: Final = 500
_COMPARED_BYTES_MAX: Final = 128 * 1024
"""Servers compare the bytes of content up to this size."""
_END_OF_TIME: Final = datetime(9999, 1, 1, tzinfo=UTC)


class _Difference(NamedTuple):
    """A file as it was and as it is; None where it doesn't exist."""

    name: bytes
    old: FileInfo | None
    new: FileInfo | None


@click.command()
@click.argument("name", shell_complete=complete_name)
@click.option("--version", type=PlainNumber(), help="The version of the file to return to (see versions).")
@AT
@click.option("-r", "-R", "--recursive", is_flag=True, help="NAME is a folder: revert all files below it. Needs --at.")
@click.option("-n", "--dry-run", is_flag=True, help="Only list what would be done. Needs --at.")
@click.pass_context
def revert(
    context: click.Context, name: str, version: int | None, at: int | datetime | None, recursive: bool, dry_run: bool
) -> None:
    """Bring back an earlier version of a file or folder.

    A file gets the content and attributes that it had then and a new version, which is printed. Its expiry stays the
    same. With -r, files that didn't exist then are deleted, and those that are brought back never expire. Up to 5,000
    changed files are reverted at one instant, and more in parts.

    Of a version that isn't kept, the history has only the content. The file then keeps its present attributes, except
    for mtime and checksums, and the exit status is 3 if somebody else changes it at the same moment.
    """
    if (version is None) is (at is None):
        raise click.UsageError("say what to return to, with either --version or --at")
    if at is None and (recursive or dry_run):
        raise click.UsageError("-r and --dry-run need --at, which also takes a version")
    with connected(context) as client:
        encoded = b"" if recursive and not name else find_name(client, name)
        if version is not None:
            _revert_version(client, encoded, version)
        elif at is not None:
            _revert_to_instant(context, client, encoded, at, recursive=recursive, dry_run=dry_run)


def _revert_version(client: Client, name: bytes, version: int) -> None:
    try:
        print(client.revert(name, version))
    except (NoSuchFileError, UnsupportedError):
        _rewrite_from_history(client, name, version)
    except BadRequestError as error:
        if error.reason not in (Reason.NEEDS_UPGRADE, Reason.UPGRADING):
            raise
        _rewrite_from_history(client, name, version)


def _rewrite_from_history(client: Client, name: bytes, version: int) -> None:
    try:
        current = describe(client, name)
    except NoSuchFileError:
        current = FileInfo(name, 0, 0, 0, None, {})
    with explaining_absence(client, name, version):
        download = run(client.session.download(Read(name, version)))
    seconds, attributes = current.expires_in_seconds, dict(after_edit(tuple(current.attributes.items())))
    with download:
        content = from_pieces(iter(lambda: run(download.read()), b""))
        print(client.cas(name, current.version, content, expires_in_seconds=seconds, attributes=attributes))
    if not current.version and is_terminal(sys.stderr):
        text = _shown(name)
        warn(f"warning: the mode and other attributes that {text} had aren't known, so get gives it the default mode")


def _revert_to_instant(
    context: click.Context, client: Client, name: bytes, at: int | datetime, *, recursive: bool, dry_run: bool
) -> None:
    if recursive and name and is_folder(client, name):
        name = with_slash(name)  # The folder is meant even if it had no files then.
    then = run(locate(client.session, name, at, prefers_folder=recursive))
    is_tree = is_folder_name(then.name)
    if not then.existed and not (recursive and is_tree and client.list(then.name, limit=1)):
        raise absence(name, then.instant)
    if is_tree and not recursive:
        raise BadRequestError(f"{name.decode()} is a folder: add -r to include all its files")
    announce(then.instant)
    if is_tree and dry_run:
        for each in _differences(client, then.name, then.instant.version):
            if not _has_changed_back(client, each):
                print_line(f"{'revert' if each.old else 'delete'} {shown(each.name.decode())}")
    elif is_tree:
        _revert_folder(context, client, then.name, then.instant.version)
    elif dry_run:
        print_line(f"revert {shown(then.name.decode())}")
    else:
        _revert_file(context, client, then.name, then.instant.version)


def _revert_file(context: click.Context, client: Client, name: bytes, at: int) -> None:
    try:
        undo = _undo(context, "revert", name, "--version", str(client.stat(name).version))
    except NoSuchFileError:
        undo = _undo(context, "rm", name)
    print(client.revert(name, client.info(name, at=at).version))
    warn(undo)


def _undo(context: click.Context, command: str, name: bytes, *options: str) -> str:
    """Return the advice to run a command that undoes a revert."""
    words = (*options, "--", _shown(name)) if name.startswith(b"-") else (_shown(name), *options)
    return f"to undo that, run {command_line(context, *command.split(), *words)}"


def _revert_folder(context: click.Context, client: Client, folder: bytes, version: int) -> None:
    before = client.instant(folder, _END_OF_TIME).version
    undo = _undo(context, "revert -r", folder, "--at", str(before))
    try:
        count = client.revert_all(folder, version)
    except BadRequestError as error:
        if error.reason not in (Reason.TOO_MANY_CHANGED, Reason.TOO_MUCH_WORK):
            raise
        differences = [each for each in _differences(client, folder, version) if not _has_changed_back(client, each)]
        if differences:  # This comes first, because an interruption leaves only a part done.
            warn(f"{len(differences):,} files have changed: they are reverted in parts, not all at once; {undo}")
        count = _revert_in_parts(client, differences)
    with suppress(ClientError):
        if expiring := [each.name for each in client.list(folder) if each.expires_in_seconds]:
            advice = f"if that is part of the damage, run {command_line(context, 'touch', _shown(expiring[0]), '0')}"
            warn(f"warning: {len(expiring):,} of the files will expire; {advice}")
    if not count:
        warn("nothing was changed: the files are as they were then")
        return
    with suppress(ClientError):  # The revert has succeeded, and the exit status must say so.
        try:
            client.instant(folder, before)
        except GoneError:
            undo = "that can't be undone, because no rule has kept all that it replaced"
    warn(f"reverted {count:,} file{'s' * (count != 1)}; {undo}")


def _differences(client: Client, folder: bytes, version: int) -> list[_Difference]:
    """Return the files whose versions differ from those at an instant."""
    old = {each.name: each for each in client.dir(folder, recursive=True, at=version)}
    new = {each.name: each for each in client.dir(folder, recursive=True)}
    pairs = (_Difference(name, old.get(name), new.get(name)) for name in sorted(old.keys() | new.keys()))
    return [each for each in pairs if not (each.old and each.new and each.old.version == each.new.version)]


def _has_changed_back(client: Client, difference: _Difference) -> bool:
    """Return whether a small file has its old content and attributes again. A stored checksum could be forged."""
    name, old, new = difference
    if old and new and old.attributes == new.attributes and old.size_bytes == new.size_bytes <= _COMPARED_BYTES_MAX:
        with suppress(NoSuchFileError):
            return client.read(name, version=old.version).content == client.read(name).content
    return False


def _revert_in_parts(client: Client, differences: Sequence[_Difference]) -> int:
    """Revert files, and return their number. End the program if only some are done."""
    done = 0
    try:
        for start in range(0, len(differences), _TRANSACTION_FILES):
            done += _revert_part(client, differences[start : start + _TRANSACTION_FILES])
    except ClientError as error:
        if not done:
            raise
        fail(f"only {done:,} of {len(differences):,} files are done: {error}", EXIT_STATUS[OutcomeUnknownError])
    return done


def _revert_part(client: Client, part: Sequence[_Difference]) -> int:
    """Revert files in one transaction if possible, and return their number."""
    try:
        with client.transaction() as transaction:
            for name, old, _ in part:
                if old is None:
                    transaction.delete(name)
                else:
                    transaction.revert(name, old.version)
                    transaction.touch(name, 0)
    except (NoSuchFileError, BadRequestError) as error:
        if isinstance(error, BadRequestError) and error.reason is not Reason.TOO_MUCH_WORK:
            raise
        if half := len(part) // 2:
            return _revert_part(client, part[:half]) + _revert_part(client, part[half:])
        if part[0].old is None:  # Somebody else has deleted the file since it was listed.
            return 0
        raise
    return len(part)


def _shown(name: bytes) -> str:
    return shown(name.decode("utf-8", "replace"), sys.stderr)
