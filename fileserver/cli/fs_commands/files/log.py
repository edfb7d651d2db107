"""``bin/fs log``: lists the changes that ``undo`` would select, and follows new ones."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import suppress
from datetime import datetime
from typing import Final

import attrs
import click

from fileserver.cli.common import fail, warn
from fileserver.cli.fs_commands.arguments import ExistingName, Prefix
from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.cli.fs_commands.instants import WHEN
from fileserver.cli.fs_commands.json_output import JSON, print_object
from fileserver.cli.fs_commands.spelling import shown
from fileserver.cli.terminal import is_terminal, visible
from fileserver.client import Change, Client, ClientError, Watch
from fileserver.client.history.changes import (
    Mistake,
    change_as_json,
    describe_beginning,
    encode_author,
    listing_for,
    read_part,
)
from fileserver.client.history.log import describe_timestamp
from fileserver.client.session import run
from fileserver.host.process.exit_status import Exit
from fileserver.model.events import EventKind
from fileserver.model.keeping.kept import BEGINNING, Instant
from fileserver.model.keeping.undo import ListedChange
from fileserver.model.names import text_of
from fileserver.model.queries import ListChanges
from fileserver.model.values import replace
from fileserver.platforms.console import is_reader_gone
from fileserver.protocol.fields import EVENT_WORDS, NOBODY

_HEADINGS: Final = f"{'version':>12}  {'seconds ago':>11}  {'change':<6}  {'bytes':>13}  {'client':<12}  name"
_READER_CHECK_SECONDS: Final = 0.5
_GAP: Final = (
    "some changes are missing here, because there were too many at once, or the cluster was restored or replaced"
)


@click.command()
@ExistingName(past=True, may_be_top=True).argument("path", required=False)
@click.option(
    "--since",
    type=WHEN,
    help="The first change: a version, a date such as '2026-05-04 09:00' or an age such as 2h.",
)
@click.option("--until", type=WHEN, help="The last change, in the same forms.  [default: now]")
@click.option(
    "--by", "--client", "by", metavar="USER", help="Only this user's changes; without users, those of this client name."
)
@Prefix().option("--name", "prefix", metavar="PREFIX", help="Instead of PATH: all files whose names begin with PREFIX.")
@click.option("--follow", is_flag=True, help="Keep printing new changes as they happen.")
@JSON
@click.pass_obj
def log(
    cluster: ClusterAccess,
    path: bytes | None,
    since: int | datetime | None,
    until: int | datetime | None,
    by: str | None,
    prefix: bytes | None,
    follow: bool,
    as_json: bool,
) -> None:
    """List changes, oldest first.

    PATH is a file, or a folder that ends in /. The list has the changes that undo selects with the same arguments,
    from the history and from kept versions. If it lacks some, a warning says from when on it is complete.

    Without PATH, it also has the changes of locks, and --since VERSION suits scripts that poll: it can begin in the
    middle of a transaction, and the exit status is 1 if changes may be missing.

    Each line shows the version, the operation (write, append, delete or expire), the file name, the bytes written, the
    age in seconds, and the client (-: unknown). A rename is a write and a delete. On a terminal, the columns have
    headings, the name comes last, and renames are marked. --json adds the date, and renamed_from or renamed_to.
    """
    if path is not None and prefix is not None:
        raise click.UsageError("give either PATH or --name, not both")
    if follow and until is not None:
        raise click.UsageError("--follow has no end, so it can't be combined with --until")
    printer = _Printer(as_json)
    if printer.is_table:
        click.secho(_HEADINGS, bold=True)
    if follow:
        cluster.follow_rotations(waits=True)
    with cluster.connected() as client:
        query = _query_for(client, path, prefix, Mistake(b"", since or 0, until, encode_author(by)))
        news = client.watch(query.name, with_content=False) if follow else None
        known_since = printer.show_all(client, query)
        if path and not printer.last_version and not follow:
            _refuse_missing_slash(client, path, query)
        if known_since != BEGINNING:
            if query.first:  # A script that continues from a version must not miss changes silently.
                fail(describe_beginning(known_since), Exit.NO_SUCH_FILE)
            warn(f"warning: {describe_beginning(known_since)}")
        if news is not None:
            _follow(client, query, news, printer)


def _query_for(client: Client, path: bytes | None, prefix: bytes | None, period: Mistake) -> ListChanges:
    for bound in period.since, period.until:
        if isinstance(bound, int) and (mistake := run(describe_timestamp(client.session, bound, "a date or an age"))):
            fail(mistake)
    query = run(listing_for(client.session, period))
    if path is not None:
        return replace(query, name=path)
    first = period.since if isinstance(period.since, int) else 0
    return replace(query, name=prefix or b"", first=first, is_unfiltered=True)


def _refuse_missing_slash(client: Client, path: bytes, query: ListChanges) -> None:
    """Fail if a path such as photos has found nothing, but photos/ would have."""
    with suppress(ClientError):
        if not path.endswith(b"/") and run(read_part(client.session, replace(query, name=path + b"/"))).changes:
            fail(shown(f"nothing was changed in {path.decode()}: did you mean '{path.decode()}/'?", sys.stderr))


def _follow(client: Client, query: ListChanges, news: Watch, printer: _Printer) -> None:
    """Print new changes. A watch knows neither dates nor renames, so it only says when to list again."""
    for new in _while_read(news):
        if new.what == "reset":
            printer.last_version = 0  # This may be another cluster, with lower versions.
            click.echo(_GAP, err=True)
            continue
        author = new.client.encode()
        is_wanted = query.by in (None, author) and (query.is_prefix or new.name == query.name)
        if not is_wanted or new.version <= printer.last_version or new.version < query.first:
            continue
        try:
            is_listed = printer.show_all(client, replace(query, first=new.version)) == BEGINNING
        except ClientError:  # Unlike a request, the watch outlasts an outage.
            is_listed = False
        if not is_listed and new.version > printer.last_version:
            printer.show(ListedChange(new.version, EventKind[new.what.upper()], new.name, new.size_bytes, 0, author, 0))
            sys.stdout.flush()
        elif not is_listed:
            click.echo(_GAP, err=True)


def _while_read(watch: Watch) -> Iterator[Change]:
    """Yield changes until the reader of the output has exited, even if nothing is printed that would reveal it."""
    while not is_reader_gone(sys.stdout):
        if change := watch.wait(_READER_CHECK_SECONDS):
            yield change


@attrs.define
class _Printer:
    """Prints changes as JSON, as a table, or as lines for scripts."""

    _as_json: bool
    is_table: bool = attrs.Factory(lambda self: is_terminal(sys.stdout) and not self._as_json, takes_self=True)
    last_version: int = 0

    def show_all(self, client: Client, query: ListChanges | None) -> Instant:
        """Print a list part by part, and return from when on it is complete."""
        known_since = BEGINNING
        while query is not None:
            part = run(read_part(client.session, query))
            for change in part.changes:
                self.show(change)
            sys.stdout.flush()
            known_since = max(known_since, part.known_since)
            query = part.rest
        return known_since

    def show(self, change: ListedChange) -> None:
        """Print one line."""
        version, kind, name, size, age, author, _, _ = change
        self.last_version = version
        if self._as_json:
            print_object(change_as_json(change))
        elif self.is_table:
            _print_row(change)
        else:
            line = b"%d %b %b %d %d %b\n" % (version, EVENT_WORDS[kind], name, size, age, author or NOBODY)
            sys.stdout.buffer.write(line)


def _print_row(change: ListedChange) -> None:
    what = EVENT_WORDS[change.kind].decode()
    name = _visible_name(change.name)
    if change.other_name is not None:
        what = "rename"
        direction = "to" if change.kind is EventKind.DELETE else "from"
        name += f"  ({direction} {_visible_name(change.other_name) or 'elsewhere'})"
    client = visible((change.client or NOBODY).decode(errors="replace"))
    print(f"{change.version:>12}  {change.age_seconds:>11,}  {what:<6}  {change.size:>13,}  {client:<12}  {name}")


def _visible_name(name: bytes) -> str:
    return visible(shown(text_of(name)))
