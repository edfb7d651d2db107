"""Finds the other names under which renames have left versions of the files that are about to be purged.

Editors, rsync and ``sed -i`` write a temporary file and rename it, or rename the old file away. The content then stays
readable under a name that the user has never seen. A file keeps its identity through renames, so that links the names.
The history doesn't record identities, but a rename also preserves the date and the size.

The result is only a hint, and a purge is the way out of a full disk. So the search starts from the purged versions, has
a budget, and never fails. It reports whether it has seen everything.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import pairwise, product, starmap
from typing import Final, NamedTuple, TypeVar

from fileserver.client.errors import ClientError, DeniedError, NoSuchFileError
from fileserver.client.history.changes import read_part
from fileserver.client.history.former_names import has_earlier_versions
from fileserver.client.history.log import events_between, newest_events, truncated_at
from fileserver.client.session import Session, rule_set_in, run, versions_in
from fileserver.model.events import Event, EventKind
from fileserver.model.files import VERSION_MAX, File, Name
from fileserver.model.keeping.kept import Version, VersionKind
from fileserver.model.keeping.undo import UNKNOWN_SOURCE
from fileserver.model.names import is_too_long
from fileserver.model.queries import ListAllVersions, ListChanges, ListRules, ListVersions

BUDGET: Final = 10_000
"""How many versions and changes the search may fetch."""
LISTED_MAX: Final = 2000
"""How many it takes from one file or folder."""
_REQUEST_COST: Final = 10
"""A request costs about as much as this many more versions or changes."""
_NAMED_MAX: Final = 100
_EARLIER: Final = (VersionKind.KEPT, VersionKind.RECENT)
_T = TypeVar("_T")


class OtherNames(NamedTuple):
    """The result of the search."""

    names: list[Name]
    is_complete: bool


def other_names(session: Session, name: Name, *, recursive: bool, version: int | None = None) -> OtherNames:
    """Return the names that the user can see, and that have earlier versions of this file or of this folder's files."""
    folder = name.removesuffix(b"/") + b"/"
    search = _Search(session, name, folder if recursive and not is_too_long(folder) else None)
    try:
        search.run(version)
    except (ClientError, _BudgetError):
        search.is_complete = False
    return OtherNames(sorted(each for each in search.found if not search.is_purged(each)), search.is_complete)


def renamed_across(session: Session, name: Name, *, recursive: bool, version: int | None = None) -> OtherNames:
    """Complete a search that was cut short, from the renames among all known changes of a file or folder.

    This takes about as long as the purge itself, however many versions other folders have.
    """
    folder = name.removesuffix(b"/") + b"/"
    subjects = [name, folder] if recursive and not is_too_long(folder) else [name]
    found: list[Name] = []
    seen = {name, UNKNOWN_SOURCE}
    try:
        for other in _renames_of(session, dict.fromkeys(subjects)):
            if other in seen or (recursive and other.startswith(folder)):
                continue
            if len(found) == _NAMED_MAX:
                return OtherNames(sorted(found), is_complete=False)
            seen.add(other)
            if has_earlier_versions(session, other) and (version is None or _may_share(session, name, version, other)):
                found.append(other)
    except ClientError:
        return OtherNames(sorted(found), is_complete=False)
    return OtherNames(sorted(found), is_complete=True)


def _may_share(session: Session, name: Name, version: int, other: Name) -> bool:
    """Return whether one version of a file may also be an earlier version of another name."""
    own = versions_in(run(session.call(ListVersions(name, 1, min(version + 1, VERSION_MAX)))))
    theirs = versions_in(run(session.call(ListVersions(other, LISTED_MAX))))
    purged = [each.file for each in own if not each.is_deletion]
    earlier = [each.file for each in theirs if each.kind in _EARLIER]
    return len(theirs) == LISTED_MAX or any(starmap(_is_same_file, product(purged, earlier)))


def _is_same_file(one: File, other: File) -> bool:
    return one.identity == other.identity or (one.modified_us, one.size) == (other.modified_us, other.size)


def _renames_of(session: Session, subjects: Iterable[Name]) -> Iterator[Name]:
    """Yield the other name of each rename from or to some files or folders."""
    for subject in subjects:
        query: ListChanges | None = ListChanges(name=subject)
        while query is not None:
            changes, _, query = run(read_part(session, query))
            yield from (each.other_name for each in changes if each.other_name is not None)


class _BudgetError(Exception):
    """The search has used up its budget."""


class _Search:
    def __init__(self, session: Session, name: Name, folder: Name | None) -> None:
        self.found: set[Name] = set()
        self.is_complete = True
        self._session = session
        self._name = name
        self._folder = folder
        self._budget = BUDGET
        self._oldest = 1
        self._plain_deletions: set[int] = set()  # The history shows that these are no part of a rename.

    def is_purged(self, name: Name) -> bool:
        return name == self._name or (self._folder is not None and name.startswith(self._folder))

    def run(self, version: int | None) -> None:
        self._oldest = max(run(truncated_at(self._session, self._name)), 1)
        own = [*self._versions_of(self._name)]
        changes = {each.id for each in own}
        if self._folder is not None:
            own += self._versions_under(self._folder)
            events = self._limited(run(newest_events(self._session, self._folder, LISTED_MAX)))
            changes |= {event.version for event in events}
        linked = self._linked_names(changes)
        outside = {each for each in linked if not self.is_purged(each)}
        for name in sorted(linked - outside - {self._name}):
            own += self._versions_of(name)
        chosen = [each for each in own if version in (None, each.id, each.file.version)]
        purged = [each.file for each in chosen if not each.is_deletion]
        dates_and_sizes = {(file.modified_us, file.size) for file in purged}
        self._search_history(outside, dates_and_sizes)
        if any(map(self._may_be_rename, own)):
            in_history = set(self.found)
            self._search_kept({file.identity for file in purged})
            self._search_history(self.found - in_history, dates_and_sizes)

    def _may_be_rename(self, version: Version) -> bool:
        if version.is_deletion:
            return version.id not in self._plain_deletions
        return bool(version.file.renamed_us)

    def _search_history(self, candidates: set[Name], dates_and_sizes: set[tuple[int, int]]) -> None:
        """Find the candidates that have had a purged file, and follow their own renames."""
        seen = set(candidates)
        pending = sorted(candidates)
        while pending:
            name = pending.pop()
            versions = () if self.is_purged(name) else self._versions_of(name)
            earlier = [each.file for each in versions if each.kind in _EARLIER]
            if any((file.modified_us, file.size) in dates_and_sizes for file in earlier):
                self.found.add(name)
                further = self._linked_names(each.id for each in versions) - seen
                seen |= further
                pending += sorted(further)

    def _linked_names(self, changes: Iterable[int]) -> set[Name]:
        """Return both ends of the changes that may be renames, which the history shows as a write and a deletion."""
        wanted = {change for change in changes if change >= self._oldest}
        names: set[Name] = set()
        for first, second in self._adjacent_events(wanted):
            if first.clock_us != second.clock_us or second.kind is not EventKind.DELETE:
                self._plain_deletions.add(second.version)
            elif first.kind is EventKind.WRITE and wanted & {first.version, second.version}:
                ends = {first.name, second.name}
                if not all(map(self.is_purged, ends)):
                    names |= ends
        return names

    def _adjacent_events(self, changes: set[int]) -> Iterator[tuple[Event, Event]]:
        """Yield the pairs of events around the newest changes. Leave half of the budget for following them up."""
        reserved = self._budget // 2
        for first, last in reversed(_spans(sorted(changes))):
            if self._budget < reserved:
                self.is_complete = False
                return
            self._spend(last - first)
            yield from pairwise(run(events_between(self._session, b"", max(first - 1, self._oldest), last + 1)))

    def _search_kept(self, identities: set[int]) -> None:
        """Search the rules for files. If they have too many versions, also search where temporary files usually are."""
        rules = rule_set_in(run(self._session.call(ListRules(b"")))).rules
        outermost: list[Name] = []
        for prefix in sorted(rule.prefix for rule in rules):
            if not outermost or not prefix.startswith(outermost[-1]):
                outermost.append(prefix)
        parent, slash, base = self._name.removesuffix(b"/").rpartition(b"/")
        nearby = [parent + slash + start for start in (b"." + base, base, b"")]
        for prefix in sorted(outermost, key=self._name.startswith, reverse=True):
            if not self._search_under(prefix, identities):
                for each in nearby:
                    if each.startswith(prefix) and each != prefix and not is_too_long(each):
                        self._search_under(each, identities)

    def _search_under(self, prefix: Name, identities: set[int]) -> bool:
        """Return whether all versions with the prefix were searched."""
        versions = self._versions_under(prefix)
        self.found |= {it.name for it in versions if it.kind is VersionKind.KEPT and it.file.identity in identities}
        return len(versions) < LISTED_MAX

    def _versions_of(self, name: Name) -> Sequence[Version]:
        return self._listed(ListVersions(name, LISTED_MAX))

    def _versions_under(self, prefix: Name) -> Sequence[Version]:
        return self._listed(ListAllVersions(LISTED_MAX, prefix=prefix))

    def _listed(self, query: ListVersions | ListAllVersions) -> Sequence[Version]:
        versions: Sequence[Version] = ()
        with suppress(NoSuchFileError, DeniedError):
            versions = versions_in(run(self._session.call(query)))
        return self._limited(versions)

    def _limited(self, items: Sequence[_T]) -> Sequence[_T]:
        self._spend(len(items))
        if len(items) >= LISTED_MAX:
            self.is_complete = False
        return items

    def _spend(self, items: int) -> None:
        if self._budget <= 0:
            raise _BudgetError
        self._budget -= _REQUEST_COST + items


def _spans(versions: Sequence[int]) -> list[tuple[int, int]]:
    """Join ascending versions that are cheaper to fetch in one request. Return the first and last of each span."""
    spans: list[tuple[int, int]] = []
    for version in versions:
        if spans:
            first, last = spans[-1]
            if version - last <= _REQUEST_COST and version - first < LISTED_MAX:
                spans[-1] = first, version
                continue
        spans.append((version, version))
    return spans
