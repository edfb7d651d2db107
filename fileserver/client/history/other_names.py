"""Finds the other names under which renames have left versions of the files that are about to be purged.

Editors, rsync and ``sed -i`` write a temporary file and rename it, or rename the old file away. The content then stays
readable under a name that the user has never seen. A file keeps its identity through renames, so that links the names.
The history doesn't record identities, but a rename also preserves the date and the size.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from itertools import pairwise

from fileserver.client.errors import DeniedError, NoSuchFileError
from fileserver.client.session import Session, expect, rule_set_in, run, versions_in
from fileserver.model.answers import EventPage
from fileserver.model.events import EventKind
from fileserver.model.files import Name
from fileserver.model.keeping.kept import Version, VersionKind
from fileserver.model.names import is_too_long
from fileserver.model.queries import ListAllVersions, ListRules, ListVersions, Log
from fileserver.model.values import replace

_PAGE_VERSIONS = 5000
_EARLIER = (VersionKind.KEPT, VersionKind.RECENT)
_WITH_CONTENT = (VersionKind.CURRENT, *_EARLIER)


def other_names(session: Session, name: Name, *, recursive: bool, version: int | None = None) -> list[Name]:
    """Return the names that the user can see, and that have earlier versions of this file or of this folder's files."""
    folder = name.removesuffix(b"/") + b"/"

    def is_purged(candidate: Name) -> bool:
        return candidate == name or (recursive and candidate.startswith(folder))

    neighbours = _recent_renames(session)
    starts = {name, *filter(is_purged, neighbours)}
    own = [each for start in starts for each in _versions_of(session, start)]
    if recursive and not is_too_long(folder):
        own += _lasting_versions(session, folder)
    purged = [each.file for each in own if each.kind in _WITH_CONTENT and version in (None, each.id, each.file.version)]
    identities = {file.identity for file in purged}
    dates_and_sizes = {(file.modified_us, file.size) for file in purged}
    found = set()
    may_be_renamed = any(each.file.renamed_us or each.kind not in _WITH_CONTENT for each in own)
    if may_be_renamed:  # This search can be long.
        kept = (each for each in _versions_under_rules(session) if each.kind is VersionKind.KEPT)
        found = {each.name for each in kept if each.file.identity in identities}
    seen = starts | found
    pending = [*seen]
    while pending:
        for neighbour in neighbours[pending.pop()] - seen:
            seen.add(neighbour)
            earlier = [each.file for each in _versions_of(session, neighbour) if each.kind in _EARLIER]
            if any((file.modified_us, file.size) in dates_and_sizes for file in earlier):
                found.add(neighbour)
                pending.append(neighbour)
    return sorted(each for each in found if not is_purged(each))


def _recent_renames(session: Session) -> defaultdict[Name, set[Name]]:
    """Link the names that may be the two ends of a rename, which the history shows as a write and a deletion."""
    neighbours = defaultdict[Name, set[Name]](set)
    with suppress(DeniedError):
        pages = expect(list, run(session.call(Log(0, 0, b""))))
        events = (event for page in pages for event in expect(EventPage, page).events)
        for first, second in pairwise(events):
            if first.kind == EventKind.WRITE and second.kind == EventKind.DELETE:
                neighbours[first.name].add(second.name)
                neighbours[second.name].add(first.name)
    return neighbours


def _versions_of(session: Session, name: Name) -> Iterator[Version]:
    with suppress(NoSuchFileError, DeniedError):
        yield from versions_in(run(session.call(ListVersions(name))))


def _versions_under_rules(session: Session) -> Iterator[Version]:
    searched: tuple[Name, ...] = ()
    with suppress(DeniedError):
        rules = rule_set_in(run(session.call(ListRules(b"")))).rules
        for prefix in sorted(rule.prefix for rule in rules):
            if not prefix.startswith(searched):
                searched += (prefix,)
                yield from _lasting_versions(session, prefix)


def _lasting_versions(session: Session, prefix: Name) -> Iterator[Version]:
    query = ListAllVersions(_PAGE_VERSIONS, prefix=prefix)
    with suppress(DeniedError):
        while page := versions_in(run(session.call(query))):
            yield from page
            query = replace(query, start=page[-1].name, before=page[-1].id)
