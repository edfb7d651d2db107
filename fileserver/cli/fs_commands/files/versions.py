"""``bin/fs versions``: lists the earlier versions of a file."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from contextlib import suppress

import click

from fileserver.cli.common import warn
from fileserver.cli.fs_commands.arguments import ExistingName
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.files.file_command import FileCommand
from fileserver.cli.fs_commands.files.info import describe_fate
from fileserver.cli.fs_commands.files.listing import print_line
from fileserver.cli.fs_commands.files.targets import command_line
from fileserver.cli.fs_commands.json_output import JSON, print_file_json
from fileserver.cli.fs_commands.spelling import shown
from fileserver.cli.terminal import is_terminal
from fileserver.client import Client, ClientError
from fileserver.client.history.all_versions import version_pages
from fileserver.client.history.changes import read_part
from fileserver.client.results import local_date
from fileserver.client.session import run
from fileserver.model.files import date_of
from fileserver.model.keeping.kept import NO_FATE, Version, VersionKind
from fileserver.model.queries import ListChanges
from fileserver.protocol.details import format_date

_NOBODY = "-"
_NOTED_FATES_MAX = 10
_PAGE_VERSIONS = 1000


@click.command(cls=FileCommand)
@ExistingName(past=True).argument("name")
@JSON
@click.pass_obj
def versions(cluster: ClusterAccess, name: bytes, as_json: bool) -> None:
    """List a file's readable versions, newest first.

    Each line shows the version, state, size in bytes, date and client (-: unknown). The state is current, kept, deleted
    (a deletion), or recent (only in the history, which will soon drop it). If a version is protected, or a
    lifecycle rule will delete it, the line ends by saying so. In a pipe, that note goes to standard error.

    To take back a change, pass its own version to undo --since. To return to a version, pass it to revert --version.
    """
    is_table = is_terminal(sys.stdout) and not as_json
    renamed = None
    noted: list[Version] = []
    fate_count = 0
    with cluster.connected() as client:
        for number, page in enumerate(version_pages(client.session, name, _PAGE_VERSIONS)):
            if is_table and not number:
                click.secho(f"{'version':>12}  {'state':<7}  {'bytes':>13}  {'date':<32}  client", bold=True)
            for each in page:
                if as_json:
                    _print_version_as_json(each)
                else:
                    _print_version(each, is_table=is_table)
            sys.stdout.buffer.flush()
            renamed = _last_rename([renamed, *page] if renamed else page)
            with_fates = [each for each in page if each.fate is not NO_FATE]
            noted += with_fates[: _NOTED_FATES_MAX - len(noted)]
            fate_count += len(with_fates)
        former = _former_name(client, renamed) if renamed else None
    if not is_table and not as_json:
        _note_fates(noted, fate_count)
    if renamed and former:
        text = shown(former.decode(), sys.stderr)
        command = command_line("versions", text)
        warn(f"version {renamed.id} was renamed from {text}; for its earlier versions, run {command}")
    elif renamed:
        warn(f"version {renamed.id} was renamed; any earlier versions are under its old name, which ls --at shows")


def _last_rename(versions: Sequence[Version]) -> Version | None:
    """Return the version that the last rename made, from a list with the newest first."""
    renamed = [each for each in versions if each.file.renamed_us and each.id == each.file.version]
    # Edits keep the date of the rename.
    return next((each for each in reversed(renamed) if each.file.renamed_us == renamed[0].file.renamed_us), None)


def _former_name(client: Client, renamed: Version) -> bytes | None:
    with suppress(ClientError):
        part = run(read_part(client.session, ListChanges(first=renamed.id, last=renamed.id, name=renamed.name)))
        return next((change.other_name for change in part.changes), None)
    return None


def _print_version(version: Version, *, is_table: bool) -> None:
    file = version.file
    state = "deleted" if version.is_deletion else version.kind.name.lower()
    modified = date_of(file.modified_us)
    date = local_date(modified) if modified else "-"
    author = version.client.decode() or _NOBODY
    if is_table:
        phrases = describe_fate(version.fate)
        fate = f"  ({', '.join(phrases)})" if phrases else ""
        print_line(f"{file.version:>12}  {state:<7}  {file.size:>13,}  {date:<32}  {author}{fate}")
    else:
        print_line(f"{file.version} {state} {file.size} {date.replace(' ', 'T')} {author}")


def _print_version_as_json(version: Version) -> None:
    file = version.file
    if version.kind not in (VersionKind.CURRENT, VersionKind.KEPT):
        file = file._replace(origin=())  # A deletion has no identity, and the history doesn't have it.
    optional = {
        "deleted": version.is_deletion,
        "kept": version.kind in (VersionKind.KEPT, VersionKind.TOMBSTONE),
        "latest": version.is_latest,
        "replaced": format_date(version.replaced_us),
    }
    present = {key: value for key, value in optional.items() if value}
    print_file_json(version.name, file, version.fate, client=version.client.decode() or None, **present)


def _note_fates(newest: Sequence[Version], count: int) -> None:
    """Describe the newest fates on standard error, since scripts rely on five words in each line of the output."""
    for each in newest:
        warn(f"version {each.file.version}: {', '.join(describe_fate(each.fate))}")
    if omitted := count - len(newest):
        warn(f"and {omitted:,} more protected, which --json lists")
