"""Finds out which deadlines earlier versions had, and whether their files were deleted or have expired since.

Since cluster version 8, a kept version records its TTL. Since version 7, a tombstone says how its file ended. For older
tombstones only the history does, as far as it reaches.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Collection, Mapping
from contextlib import suppress
from typing import Final

import attrs

from fileserver.client.errors import GoneError
from fileserver.client.history.past import AnySession
from fileserver.client.session import expect, versions_in
from fileserver.model.answers import EventPage
from fileserver.model.attributes.metadata_table import Origin
from fileserver.model.events import EventKind
from fileserver.model.files import VERSION_MAX, Name
from fileserver.model.keeping.kept import FOREVER, UNRECORDED, Version, VersionKind
from fileserver.model.keeping.tombstones import EXPIRED_MARK, recorded_ttl
from fileserver.model.keeping.ttls import Chosen, began_permanent, lost_deadline_after, was_permanent
from fileserver.model.names import path_of
from fileserver.model.queries import ListAllVersions, Log
from fileserver.model.values import mutable

_PAGE_VERSIONS: Final = 1000


@mutable
class Removals:
    """What is known about the ends of some versions."""

    expired: set[Name] = attrs.Factory(set)
    """The files whose first removal after the version was an expiry."""
    unmarked: set[Name] = attrs.Factory(set)
    """The expired files that only the history shows as expired, so that the store would bring them back."""
    versions: dict[Name, Version] = attrs.Factory(dict)
    """The versions that are current or kept."""
    tombstones: dict[Name, Version] = attrs.Factory(dict)
    """The first after each version."""
    deleted_directly: set[Name] = attrs.Factory(set)
    """The files whose tombstone has ended the version itself, and not a later one."""

    def ttl_of(self, name: Name) -> int:
        """Return a version's TTL as :mod:`fileserver.model.keeping.ttls` has it."""
        version = self.versions.get(name)
        if version is None:
            return UNRECORDED
        if version.kind is VersionKind.CURRENT:
            return version.file.exptime(0) or FOREVER
        return version.ttl_seconds

    def was_permanent(self, name: Name, at: Chosen) -> bool:
        """Return whether a version is known to have had no deadline at an instant."""
        return name in self.versions and was_permanent(self.versions[name].file, self.ttl_of(name), at)

    def began_permanent(self, name: Name) -> bool:
        """Return whether a version is known to have been written without a deadline, so that it was no lock."""
        return name in self.versions and began_permanent(self.versions[name].file, self.ttl_of(name))

    def may_have_been_permanent(self, name: Name, at: Chosen) -> bool:
        """Return whether a deadline might be new to a version, as it was at an instant."""
        return self.ttl_of(name) == UNRECORDED or self.has_undated_deadline(name) or self.was_permanent(name, at)

    def has_undated_deadline(self, name: Name) -> bool:
        """Return whether a version has ended with a deadline, but doesn't know since when it had that."""
        return name in self.versions and Origin(*self.versions[name].file.origin).deadline_undated

    def lost_deadline_after(self, name: Name, at: Chosen) -> bool:
        """Return whether a touch has removed a version's deadline since an instant."""
        return name in self.versions and lost_deadline_after(self.versions[name].file, at)

    def had_ttl(self, name: Name, at: Chosen) -> bool:
        """Return whether a version had a deadline at an instant, as far as it or its own tombstone says."""
        if self.ttl_of(name) != UNRECORDED:
            return not self.was_permanent(name, at)
        return name in self.deleted_directly and self.was_removed_with_ttl(name)

    def may_have_had_ttl(self, name: Name, at: Chosen) -> bool:
        """Like `had_ttl`, but a version without a record is also judged by the tombstone of a later version."""
        if self.ttl_of(name) == UNRECORDED:
            return self.was_removed_with_ttl(name)
        return self.had_ttl(name, at)

    def was_removed_with_ttl(self, name: Name) -> bool:
        """Return whether the file had a deadline at its first removal, in whichever version."""
        return name in self.tombstones and recorded_ttl(self.tombstones[name].file.attributes) > 0

    def has_later_deadline(self, name: Name, at: Chosen) -> bool:
        """Return whether a version was permanent at an instant, but ended with a deadline that a touch had set."""
        return self.was_permanent(name, at) and self.ttl_of(name) != FOREVER


async def find_removals(session: AnySession, prefix: Name, versions: Mapping[Name, int]) -> Removals:
    """Look up one version of each file, and the first removal after it."""
    removals = Removals()
    newer = None
    async for each in _listed(session, prefix, versions):
        wanted = versions.get(each.name, VERSION_MAX)
        if each.is_deletion:
            if each.id > wanted:
                removals.tombstones[each.name] = each  # The oldest comes last.
        elif each.id <= wanted <= each.file.version:
            removals.versions[each.name] = each
            tombstone = removals.tombstones.get(each.name)
            if tombstone is not None and tombstone is newer and tombstone.file.modified_us == each.replaced_us:
                removals.deleted_directly.add(each.name)
        newer = each
    doubtful = {}
    for name, tombstone in removals.tombstones.items():
        if EXPIRED_MARK in tombstone.file.attributes:
            removals.expired.add(name)
        elif not tombstone.client and removals.ttl_of(name) == UNRECORDED and not removals.was_removed_with_ttl(name):
            doubtful[tombstone.id] = name  # An expiry has no author.
    if doubtful:
        for version in await _expiries_among(session, prefix, doubtful):
            removals.unmarked.add(doubtful[version])
    removals.expired |= removals.unmarked
    return removals


async def _listed(session: AnySession, prefix: Name, versions: Mapping[Name, int]) -> AsyncIterator[Version]:
    """Page through the versions of a folder, skipping the stretches between the wanted files."""
    pending = sorted(versions, key=path_of, reverse=True)
    before = VERSION_MAX
    while pending:
        query = ListAllVersions(_PAGE_VERSIONS, prefix=prefix, start=pending[-1], before=before)
        page = versions_in(await session.call(query))
        for each in page:
            yield each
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


async def _expiries_among(session: AnySession, prefix: Name, versions: Collection[int]) -> list[int]:
    for first in (min(versions), 0):  # 0 stands for the oldest change that is left.
        with suppress(GoneError):
            pages = expect(list, await session.call(Log(first, max(versions), prefix)))
            events = (event for page in pages for event in expect(EventPage, page).events)
            return [it.version for it in events if it.kind is EventKind.EXPIRE and it.version in versions]
    return []
