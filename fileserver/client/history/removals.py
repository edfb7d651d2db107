"""Finds out whether files were deleted or have expired since an earlier version.

Since cluster version 7, the tombstone says so. For older tombstones only the history does, as far as it reaches.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from fileserver.client.errors import GoneError
from fileserver.client.history.past import AnySession
from fileserver.client.session import expect, versions_in
from fileserver.model.answers import EventPage
from fileserver.model.events import EventKind
from fileserver.model.files import VERSION_MAX, Name
from fileserver.model.keeping.kept import Version
from fileserver.model.keeping.tombstones import EXPIRED_MARK, recorded_ttl
from fileserver.model.names import path_of
from fileserver.model.queries import ListAllVersions, Log

_PAGE_VERSIONS: Final = 1000


class Removals(NamedTuple):
    """How some files were removed."""

    expired: set[Name]
    with_ttl: set[Name]
    """The files whose expiry the store has recorded."""


async def find_removals(session: AnySession, prefix: Name, versions: Mapping[Name, int]) -> Removals:
    """Look up the first removal of each file after one of its kept versions."""
    removals = Removals(expired=set(), with_ttl=set())
    doubtful = {}
    for name, tombstone in (await _tombstones(session, prefix, versions)).items():
        attributes = tombstone.file.attributes
        if EXPIRED_MARK in attributes:
            removals.expired.add(name)
        if recorded_ttl(attributes):
            removals.with_ttl.add(name)
        elif not tombstone.client:  # An expiry has no author.
            doubtful[tombstone.id] = name
    if doubtful:
        for version in await _expiries_among(session, prefix, doubtful):
            removals.expired.add(doubtful[version])
    return removals


async def _tombstones(session: AnySession, prefix: Name, versions: Mapping[Name, int]) -> dict[Name, Version]:
    """Page through the versions of a folder, skipping the stretches between the wanted files."""
    tombstones = {}
    pending = sorted(versions, key=path_of, reverse=True)
    before = VERSION_MAX
    while pending:
        query = ListAllVersions(_PAGE_VERSIONS, prefix=prefix, start=pending[-1], before=before)
        page = versions_in(await session.call(query))
        for each in page:
            if each.is_deletion and each.id > versions.get(each.name, VERSION_MAX):
                tombstones[each.name] = each  # The oldest comes last.
        if len(page) < _PAGE_VERSIONS:
            break
        last = page[-1]
        while pending and path_of(pending[-1]) < path_of(last.name):
            pending.pop()
        before = VERSION_MAX
        if last.id > versions.get(last.name, VERSION_MAX):
            before = last.id
        elif last.name in versions:  # Its remaining versions are older than the wanted one.
            pending.pop()
    return tombstones


async def _expiries_among(session: AnySession, prefix: Name, versions: Collection[int]) -> list[int]:
    for first in (min(versions), 0):  # 0 stands for the oldest change that is left.
        with suppress(GoneError):
            pages = expect(list, await session.call(Log(first, max(versions), prefix)))
            events = (event for page in pages for event in expect(EventPage, page).events)
            return [it.version for it in events if it.kind is EventKind.EXPIRE and it.version in versions]
    return []
