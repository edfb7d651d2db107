"""Selects changes by period and author, for an undo and for the list that precedes it."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from json.encoder import encode_basestring
from typing import NamedTuple

from fileserver.client.arguments import DateOfAge, When, check_when, encode_any_name
from fileserver.client.core.messages import expect, status_in
from fileserver.client.errors import BadRequestError
from fileserver.client.history.past import AnySession, cluster_date_us
from fileserver.client.history.stale_dates import refuse_stale_date
from fileserver.model.answers import ChangePage
from fileserver.model.events import EventKind
from fileserver.model.files import MICROSECONDS, VERSION_MAX, Name
from fileserver.model.keeping.kept import Instant
from fileserver.model.keeping.undo import ListedChange
from fileserver.model.names import path_of
from fileserver.model.queries import GetStatus, ListChanges, PreviewUndo
from fileserver.model.values import replace
from fileserver.protocol.details import encode_date
from fileserver.protocol.fields import EVENT_WORDS, NOBODY


class Mistake(NamedTuple):
    """The changes to take back."""

    name: Name
    """A file, or a folder with its slash."""
    since: When
    until: When | None = None
    by: bytes | None = None
    only_deletes: bool = False
    undoer: bytes | None = None
    """The client name under which the undo is made. A connection may not have introduced itself yet."""


class Part(NamedTuple):
    """Some changes of a list, oldest first."""

    changes: Sequence[ListedChange]
    known_since: Instant
    """Unless it is `BEGINNING`, the list may lack earlier changes."""
    rest: ListChanges | None
    """The query for the next part."""


def encode_author(by: str | bytes | None) -> bytes | None:
    """Return the name of a user or client for a `Mistake`. Raises BadRequestError."""
    if by is None:
        return None
    if not by:  # An unset variable in a script must not select everybody.
        raise BadRequestError("the user is empty: name one, or - for the changes that have no author")
    return encode_any_name(by)


async def query_for(session: AnySession, mistake: Mistake) -> PreviewUndo:
    """Return the query that selects some changes, with its dates on the cluster's calendar. Raises ClientError."""
    since = check_when(mistake.since)
    until = VERSION_MAX if mistake.until is None else check_when(mistake.until)
    first = await _number_for(session, since)
    last = await _number_for(session, until)
    since_is_date = isinstance(since, datetime)
    until_is_date = isinstance(until, datetime)
    if since_is_date == until_is_date and last < first:
        raise BadRequestError("the period ends before it begins: since must be the earlier one, and until the later")
    by = b"" if mistake.by == NOBODY else mistake.by
    return PreviewUndo(max(first, 1), since_is_date, last, until_is_date, mistake.only_deletes, by, mistake.name)


async def _number_for(session: AnySession, when: int | datetime) -> int:
    if isinstance(when, int):
        return when
    if not isinstance(when, DateOfAge):
        refuse_stale_date(when, status_in(await session.call(GetStatus())), datetime.now(UTC))
    return await cluster_date_us(session, when)


async def listing_for(session: AnySession, mistake: Mistake) -> ListChanges:
    """Return the query for the first part of the changes that an undo would select. Raises ClientError."""
    undo = await query_for(session, mistake)
    return ListChanges(undo.since, undo.since_is_date, undo.until, undo.until_is_date, undo.by, name=undo.name)


async def read_part(session: AnySession, query: ListChanges) -> Part:
    """Return the next part of a list. It can be empty without being the last. Raises ClientError."""
    pages = [expect(ChangePage, page) for page in expect(list, await session.call(query))]
    scope = pages[-1].scope
    assert scope is not None, "the last page has it"
    rest = replace(query, first=scope.next, last=scope.last) if scope.next else None
    return Part([change for page in pages for change in page.changes], scope.known_since, rest)


def change_as_json(change: ListedChange) -> str:
    """Return a change as the JSON object that ``log --json`` and ``GET /log`` show.

    This runs for each change of a list, and building a dictionary to encode would take three times as long.
    """
    version, kind, name, size, age_seconds, client, date_us, other_name = change
    rename = ""
    if other_name is not None:
        key = "renamed_to" if kind is EventKind.DELETE else "renamed_from"
        rename = f', "{key}": {_text_or_null(path_of(other_name))}'
    return (
        f'{{"version": {version}, "what": "{EVENT_WORDS[kind].decode()}", "name": {_text_or_null(name)}, '
        f'"path": {_text_or_null(path_of(name))}, "size": {size}, "age": {age_seconds}, '
        f'"client": {_text_or_null(client)}, "date": {encode_date(date_us)}{rename}}}'
    )


def _text_or_null(text: bytes) -> str:
    return encode_basestring(text.decode(errors="replace")) if text else "null"


def describe_beginning(known_since: Instant) -> str:
    """Return the warning for a list that lacks changes."""
    version, date_us = known_since
    date = datetime.fromtimestamp(max(date_us, 0) // MICROSECONDS, UTC).astimezone()
    when = f" ({date.isoformat(' ')})" if date_us > 0 else ""
    return (
        f"the log is complete only from version {version}{when} on: changes before version {version} have left the "
        "history, and no retention rule has kept all of them"
    )
