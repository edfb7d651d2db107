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
from fileserver.cli.fs_commands.json_output import JSON, fields_of, print_json
from fileserver.cli.fs_commands.past_names import find_past_name
from fileserver.cli.fs_commands.spelling import find_name, shown
from fileserver.cli.terminal import is_terminal, visible
from fileserver.client import Change, LoggedChange, Watch
from fileserver.client.arguments import check_version
from fileserver.client.history.former_names import former_name, last_rename
from fileserver.client.history.log import describe_timestamp, describe_truncation, read_log, truncated_at
from fileserver.client.results import local_date, versioned
from fileserver.client.session import run, versions_in
from fileserver.model.keeping.kept import Version
from fileserver.model.queries import ListVersions
from fileserver.platforms.console import is_reader_gone
from fileserver.protocol.details import json_date

_HEADINGS = f"{'version':>12}  {'seconds ago':>11}  {'change':<6}  {'bytes':>13}  {'client':<12}  name"
_READER_CHECK_SECONDS = 0.5
_NOBODY = "-"
_NOTED_FATES_MAX = 10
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
    with cluster.connected() as client:
        found = versions_in(run(client.session.call(ListVersions(find_past_name(client, name)))))
        renamed = last_rename(found)
        former = former_name(client.session, renamed) if renamed else None
    is_table = is_terminal(sys.stdout) and not as_json
    if is_table:
        click.secho(f"{'version':>12}  {'state':<7}  {'bytes':>13}  {'date':<32}  client", bold=True)
    for each in map(versioned, found):
        if each.is_deletion:
            state = "deleted"
        elif each.is_kept:
            state = "kept"
        elif each.is_latest:
            state = "current"
        else:
            state = "recent"
        date = local_date(each.modified) if each.modified else "-"
        author = each.client or _NOBODY
        if as_json:
            flags = {"deleted": each.is_deletion, "kept": each.is_kept, "latest": each.is_latest}
            optional = {key: it for key, it in (flags | {"replaced": json_date(each.replaced)}).items() if it}
            print_json(**fields_of(each), client=each.client or None, **optional)
        elif is_table:
            phrases = describe_fate(each)
            fate = f"  ({', '.join(phrases)})" if phrases else ""
            print_line(f"{each.version:>12}  {state:<7}  {each.size_bytes:>13,}  {date:<32}  {author}{fate}")
        else:
            print_line(f"{each.version} {state} {each.size_bytes} {date.replace(' ', 'T')} {author}")
    if not is_table and not as_json:
        _note_fates(found)
    if renamed and former:
        text = shown(former.decode(), sys.stderr)
        command = command_line("versions", text)
        warn(f"version {renamed.id} was renamed from {text}; for its earlier versions, run {command}")
    elif renamed:
        warn(f"version {renamed.id} was renamed; any earlier versions are under its old name, which ls --at shows")


def _note_fates(found: Sequence[Version]) -> None:
    """Describe the newest fates on standard error, since scripts rely on five words in each line of the output."""
    described = [(each.file.version, phrases) for each in found if (phrases := describe_fate(each.fate))]
    for version, phrases in described[:_NOTED_FATES_MAX]:
        warn(f"version {version}: {', '.join(phrases)}")
    if omitted := len(described[_NOTED_FATES_MAX:]):
        warn(f"and {omitted:,} more protected, which --json lists")
