"""Reads the history, and finds out whether it still begins with the cluster's first change."""

from __future__ import annotations

import logging
from contextlib import suppress
from typing import Final

from fileserver.client.core.messages import expect, status_in
from fileserver.client.errors import GoneError
from fileserver.client.history.past import AnySession
from fileserver.client.results import LoggedChange, logged
from fileserver.model.answers import EventPage
from fileserver.model.events import Event
from fileserver.model.files import Name
from fileserver.model.queries import GetStatus, Log

_TIMESTAMP_MIN: Final = 10**9
_WINDOW_VERSIONS: Final = 5000


async def read_log(session: AnySession, prefix: Name, since: int = 0, until: int = 0) -> tuple[LoggedChange, ...]:
    """Return the changes with a prefix that the history has, oldest first."""
    return tuple(map(logged, await events_between(session, prefix, since, until)))


async def events_between(session: AnySession, prefix: Name, first: int, last: int) -> list[Event]:
    """Return the events with a prefix from one version to another. 0 stands for that end of the history."""
    pages = expect(list, await session.call(Log(first, last, prefix)))
    return [event for page in pages for event in expect(EventPage, page).events]


async def newest_events(session: AnySession, prefix: Name, limit: int) -> list[Event]:
    """Return the last events with a prefix, newest first. ``log`` has no limit, so this asks for ranges of versions."""
    oldest = await truncated_at(session, prefix)
    last = status_in(await session.call(GetStatus())).version
    events: list[Event] = []
    with suppress(GoneError):  # The history has moved on meanwhile.
        while last >= max(oldest, 1) and len(events) < limit:
            first = last - _WINDOW_VERSIONS + 1
            events += reversed(await events_between(session, prefix, first if first > oldest else 0, last))
            last = first - 1
    return events[:limit]


async def truncated_at(session: AnySession, prefix: Name) -> int:
    """Return the oldest version in the history if earlier changes have left it, and otherwise 0."""
    try:
        await session.call(Log(1, 1, prefix))
    except GoneError as error:
        return error.version
    return 0


def describe_truncation(oldest: int) -> str:
    """Return the warning for a log that was meant to begin with the first change."""
    return (
        f"the log may be incomplete: changes before version {oldest} have left the history; "
        "the command log also lists those that a retention rule keeps"
    )


async def warn_if_truncated(session: AnySession, prefix: Name) -> None:
    """Tell the user of a Python client that the log lacks its beginning, if it does."""
    oldest = await truncated_at(session, prefix)
    if oldest:
        logging.getLogger("fileserver.client").warning("%s", describe_truncation(oldest))


async def describe_timestamp(session: AnySession, bound: int, alternative: str) -> str:
    """Return an error message if a bound of the log is a Unix time instead of a version, and otherwise nothing."""
    if bound < _TIMESTAMP_MIN:
        return ""
    latest = status_in(await session.call(GetStatus())).version
    if bound <= latest + 1:
        return ""
    return f"{bound} looks like a Unix timestamp, but the latest version is {latest}: pass a version, or {alternative}"
