"""The commands of ``bin/fs`` for earlier versions: ``log`` and ``versions``."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence

import click

from fileserver.cli.common import PlainNumber, fail, warn
from fileserver.cli.fs_commands.completion import complete_name
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.files.file_command import FileCommand
from fileserver.cli.fs_commands.files.listing import describe_fate, print_line
from fileserver.cli.fs_commands.files.targets import command_line
from fileserver.cli.fs_commands.json_output import JSON, print_file_json, print_json
from fileserver.cli.fs_commands.past_names import find_past_name
from fileserver.cli.fs_commands.spelling import find_name, shown
from fileserver.cli.terminal import is_terminal, visible
from fileserver.client import Change, Client, LoggedChange, Watch
from fileserver.client.arguments import check_version
from fileserver.client.history.former_names import former_name, last_rename
from fileserver.client.history.log import describe_timestamp, describe_truncation, read_log, truncated_at
from fileserver.client.results import local_date
from fileserver.client.session import run, versions_in
from fileserver.model.files import VERSION_MAX, date_of
from fileserver.model.keeping.kept import NO_FATE, Version, VersionKind
from fileserver.model.queries import ListVersions
from fileserver.platforms.console import is_reader_gone
from fileserver.protocol.details import format_date

_HEADINGS = f"{'version':>12}  {'seconds ago':>11}  {'change':<6}  {'bytes':>13}  {'client':<12}  name"
_READER_CHECK_SECONDS = 0.5
_NOBODY = "-"
_NOTED_FATES_MAX = 10
_PAGE_VERSIONS = 1000
_GAP = "some changes are missing here, because there were too many at once, or the cluster was restored or replaced"


@click.command()
@click.option(
    "--name",
    "prefix",
    default="",
    metavar="PREFIX",
    shell_complete=complete_name,
    help="Only files whose names begin with PREFIX.",
)
@click.option("--client", "author", metavar="NAME", help="Only changes by this client.")
@click.option("--since", type=PlainNumber(), metavar="VERSION", help="Only this version and newer ones.")
@click.option("--follow", is_flag=True, help="Keep printing new changes as they happen.")
@JSON
@click.pass_obj
def log(
    cluster: ClusterAccess, prefix: str, author: str | None, since: int | None, follow: bool, as_json: bool
) -> None:
    """List the changes in the history, oldest first.

    Each line shows the version, the operation (write, append, delete or expire), the file name, the bytes written, the
    age in seconds, and the client (-: unknown). On a terminal, the columns have headings and the name comes last.

    To take back a change and those after it, pass its version to undo --since. The client is what undo --by takes.
    """
    if is_terminal(sys.stdout) and not as_json:
        click.secho(_HEADINGS, bold=True)
    if follow:
        cluster.follow_rotations(waits=True)
    with cluster.connected() as client:
        if mistake := run(describe_timestamp(client.session, since or 0)):
            fail(mistake)
        encoded = find_name(client, prefix) if prefix else b""
        news = client.watch(encoded, with_content=False) if follow else None
        last_version = (since or 0) - 1
        for change in run(read_log(client.session, encoded, check_version(since or 0))):
            _show(change, author, as_json)
            last_version = change.version
        sys.stdout.flush()
        oldest = 0 if since else run(truncated_at(client.session, encoded))
        if oldest:
            warn(f"warning: {describe_truncation(oldest)}")
        if news is None:
            return
        for new in _while_read(news):
            if new.what == "reset":
                last_version = (since or 0) - 1  # This may be another cluster, with lower versions.
                click.echo(_GAP, err=True)
            elif new.version > last_version:
                last_version = new.version
                _show(LoggedChange(new.version, new.what, new.name, new.size_bytes, 0, new.client), author, as_json)
                sys.stdout.flush()


def _while_read(watch: Watch) -> Iterator[Change]:
    """Yield changes until the reader of the output has exited, even if nothing is printed that would reveal it."""
    while not is_reader_gone(sys.stdout):
        if change := watch.wait(_READER_CHECK_SECONDS):
            yield change


def _show(change: LoggedChange, author: str | None, as_json: bool) -> None:
    """Print a line, unless another client than the wanted one has made the change."""
    client = change.client or _NOBODY
    if author is not None and client != author:
        return
    version = change.version
    what = change.what
    size_bytes = change.size_bytes
    age_seconds = change.age_seconds
    if as_json:
        print_json(
            version=version,
            what=what,
            name=change.name,
            path=change.path,
            size=size_bytes,
            age=age_seconds,
            client=change.client or None,
        )
    elif is_terminal(sys.stdout):
        print(
            f"{version:>12}  {age_seconds:>11,}  {what:<6}  {size_bytes:>13,}  {visible(client):<12}  "
            f"{visible(shown(change.text_name))}"
        )
    else:
        line = f"{version} {what} {change.text_name} {size_bytes} {age_seconds} {client}\n"
        sys.stdout.buffer.write(line.encode())


@click.command(cls=FileCommand)
@click.argument("name", shell_complete=complete_name)
@JSON
@click.pass_obj
def versions(cluster: ClusterAccess, name: str, as_json: bool) -> None:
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
        for number, page in enumerate(_version_pages(client, find_past_name(client, name))):
            if is_table and not number:
                click.secho(f"{'version':>12}  {'state':<7}  {'bytes':>13}  {'date':<32}  client", bold=True)
            for each in page:
                if as_json:
                    _print_version_as_json(each)
                else:
                    _print_version(each, is_table=is_table)
            sys.stdout.buffer.flush()
            renamed = last_rename([renamed, *page] if renamed else page)
            with_fates = [each for each in page if each.fate is not NO_FATE]
            noted += with_fates[: _NOTED_FATES_MAX - len(noted)]
            fate_count += len(with_fates)
        former = former_name(client.session, renamed) if renamed else None
    if not is_table and not as_json:
        _note_fates(noted, fate_count)
    if renamed and former:
        text = shown(former.decode(), sys.stderr)
        command = command_line("versions", text)
        warn(f"version {renamed.id} was renamed from {text}; for its earlier versions, run {command}")
    elif renamed:
        warn(f"version {renamed.id} was renamed; any earlier versions are under its old name, which ls --at shows")


def _version_pages(client: Client, name: bytes) -> Iterator[list[Version]]:
    """Yield a file's versions, newest first, with one request for each page. Raises NoSuchFileError."""
    before = VERSION_MAX
    while True:
        page = versions_in(run(client.session.call(ListVersions(name, _PAGE_VERSIONS, before))))
        yield page
        if len(page) < _PAGE_VERSIONS:
            return
        before = page[-1].file.version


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
