"""Finds the other names under which renames have left versions of the files that are about to be purged.

Editors, rsync and ``sed -i`` write a temporary file and rename it, or rename the old file away. The content then stays
readable under a name that the user has never seen. The list of changes has both names of a rename, so the search
follows each file from rename to rename: back to where it was written, and on to where it has ended.

Once a rename has left the history, the list knows it only from kept versions, which a file lacks under names that have
no rule or were purged. Its other kept versions still have its identity, so a limited scan for that closes those gaps.
The safety net is on almost everywhere, so its versions are scanned only if a file's trail has been lost.

A purge is the way out of a full disk, so the search never fails. It reports whether it has seen everything.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cache
from itertools import chain, filterfalse, islice
from operator import attrgetter
from typing import Final, TypeAlias

from fileserver.client.errors import ClientError, DeniedError
from fileserver.client.history.all_versions import PAGE_VERSIONS, folder_versions, readable_versions
from fileserver.client.history.changes import read_part
from fileserver.client.history.losses import active_net
from fileserver.client.session import Session, rule_set_in, run
from fileserver.model.events import EventKind
from fileserver.model.files import File, Name
from fileserver.model.keeping.kept import UNRECORDED, Version, VersionKind
from fileserver.model.keeping.undo import UNKNOWN_SOURCE, ListedChange
from fileserver.model.names import is_too_long
from fileserver.model.queries import ListChanges, ListRules

NAMES_MAX: Final = 1000
SCANNED_MAX: Final = PAGE_VERSIONS
"""How many kept versions are searched for an identity."""
_EARLIER: Final = (VersionKind.KEPT, VersionKind.RECENT)
_REMOVALS: Final = (EventKind.DELETE, EventKind.EXPIRE)
_Mark: TypeAlias = int | tuple[int, int]


class OtherNames:
    """A search for the purge of a file, of one of its versions, or of the folder with that name too."""

    def __init__(self, session: Session, name: Name, *, recursive: bool = False, version: int | None = None) -> None:
        self.found: Final[set[Name]] = set()
        """The names that have earlier versions of the purged files, as far as the user may read them."""
        self.is_finished = True
        """False if a request has failed, or if there are too many names."""
        self.has_unknown_source = False
        """Whether a file was renamed from a name that is forgotten, or that the user may not read."""
        self.has_unknown_target = False
        self.is_scan_cut_short = False
        self.has_untraced_version = False
        """Whether the scan may have missed the source of a version that doesn't say whether it was renamed."""
        folder = name.removesuffix(b"/") + b"/"
        self._session: Final = session
        self._name: Final = name
        self._folder: Final = folder if recursive and not is_too_long(folder) else None
        self._version: Final = version
        self._purged: Final[set[_Mark]] = set()
        self._listed_names: Final[set[Name]] = set()
        self._listed_dates: Final[set[int]] = set()
        self._turns_of: Final = cache(self._list_turns)
        self._earlier_of: Final = cache(self._list_earlier)
        self._note_purged_file: Final = cache(self._list_purged)

    def search(self) -> None:
        """Fill in the public attributes. Call this before the purge, which removes the traces of renames."""
        try:
            self._search()
        except ClientError:
            self.is_finished = False

    def _search(self) -> None:
        subjects = sorted({self._name, self._folder or self._name})
        renames = [each for subject in subjects for each in self._turns_of(subject) if each.other_name is not None]
        for rename in renames:
            if len(self.found) >= NAMES_MAX:
                self.is_finished = False
                return
            self._follow(rename)
        self._scan(renames)
        self._spread()

    def _is_purged(self, name: Name) -> bool:
        return name == self._name or (self._folder is not None and name.startswith(self._folder))

    def _follow(self, first: ListedChange) -> None:
        """Follow a file away from its purged name: forwards from a rename's deletion, and backwards from its write."""
        is_forwards = first.kind is EventKind.DELETE
        rename: ListedChange | None = first
        while rename is not None and rename.kind is first.kind and (other := rename.other_name) is not None:
            if other in (UNKNOWN_SOURCE, rename.name):  # The file may have come back from a forgotten name.
                self.has_unknown_source |= not is_forwards
                self.has_unknown_target |= is_forwards
                return
            if self._is_purged(other):
                return
            self._note_purged_file(first.name)
            oldest, marks = self._earlier_of(other)
            is_past = not is_forwards and self._version is None and 0 < oldest < rename.version
            if is_past or not marks.isdisjoint(self._purged):
                self.found.add(other)
            turns = self._turns_of(other)
            place = bisect_left(turns, rename.version, key=attrgetter("version"))
            before = turns[place - 1] if place else None
            after = turns[place] if place < len(turns) else None
            if is_forwards and (before is None or before.other_name != rename.name):
                self.has_unknown_target = True  # Beyond the history, the list may skip to a later name of the file.
            rename = after if is_forwards else before

    def _spread(self) -> None:
        """Check all renames of the found names. A swap deletes nothing, so `_follow` can't see a file leave."""
        pending = sorted(self.found)
        checked = set(pending)
        while pending and len(checked) < NAMES_MAX:
            others = {each.other_name for each in self._turns_of(pending.pop()) if each.other_name} - checked
            for other in sorted(filterfalse(self._is_purged, others))[:NAMES_MAX]:
                checked.add(other)
                _, marks = self._earlier_of(other)
                if not marks.isdisjoint(self._purged):
                    self.found.add(other)
                    pending.append(other)
        self.is_finished &= len(checked) < NAMES_MAX

    def _list_turns(self, subject: Name) -> list[ListedChange]:
        """Return the renames and deletions of a file or folder, oldest first. Between those, a name has one file."""
        turns: list[ListedChange] = []
        query: ListChanges | None = ListChanges(name=subject)
        with suppress(DeniedError):
            while query is not None:
                changes, _, query = run(read_part(self._session, query))
                turns += (each for each in changes if each.other_name is not None or each.kind in _REMOVALS)
                self._listed_names.update(each.name for each in changes)
                self._listed_dates.update(each.date_us for each in changes)
        # The name of a folder's marker selects the whole folder.
        return [each for each in turns if subject in (each.name, self._folder)]

    def _list_earlier(self, name: Name) -> tuple[int, set[_Mark]]:
        """Return the number of a file's oldest earlier version, or 0, and the marks of all earlier versions."""
        earlier = [each for each in readable_versions(self._session, name) if each.kind in _EARLIER]
        return min((each.id for each in earlier), default=0), {mark for each in earlier for mark in _marks(each.file)}

    def _list_purged(self, name: Name) -> list[Version]:
        return self._note_purged(readable_versions(self._session, name))

    def _note_purged(self, versions: Iterable[Version]) -> list[Version]:
        chosen = [it for it in versions if not it.is_deletion and self._version in (None, it.id, it.file.version)]
        self._purged.update(mark for each in chosen for mark in _marks(each.file))
        return chosen

    def _scan(self, renames: list[ListedChange]) -> None:
        """Search the kept versions for the purged files."""
        own = [*self._note_purged_file(self._name)]
        if self._folder is not None:
            own += self._note_purged(self._limited(folder_versions(self._session, self._folder)))
        arrived = {each.name for each in renames if each.kind is not EventKind.DELETE}
        self.has_unknown_source |= any(each.file.renamed_us and each.name not in arrived for each in own)
        ruled = self._ruled_prefixes()
        kept = self._limited(chain.from_iterable(folder_versions(self._session, prefix) for prefix in ruled))
        if self.is_scan_cut_short or any(each.is_moved for each in kept):
            self._note_recent(ruled, is_all_scanned=len(kept) < SCANNED_MAX)
        if self.is_scan_cut_short:
            kept += self._nearby(only_net=False)
        if self.has_unknown_source or self.has_unknown_target or any(map(_is_only_in_history, own)):
            kept += self._scan_net()
        for each in kept:
            identity, date_and_size = _marks(each.file)
            was_renamed = each.is_moved or each.file.renamed_us  # Files from one transaction share their date too.
            is_same = identity in self._purged or (was_renamed and date_and_size in self._purged)
            if is_same and each.kind in _EARLIER and not self._is_purged(each.name):
                self.found.add(each.name)

    def _scan_net(self) -> list[Version]:
        """Return some of the safety net's versions, and note those of a purged folder."""
        if run(active_net(self._session)) is None:
            return []
        if self._folder is not None:
            self._note_purged(self._limited(folder_versions(self._session, self._folder, only_net=True)))
        found = self._limited(folder_versions(self._session, b"", only_net=True))
        return found if len(found) < SCANNED_MAX else found + self._nearby(only_net=True)

    def _nearby(self, *, only_net: bool) -> list[Version]:
        """Return some versions beside the purged name. Temporary files are usually there, and often named after it."""
        parent, slash, base = self._name.removesuffix(b"/").rpartition(b"/")
        found = []
        for prefix in filterfalse(is_too_long, (parent + slash + start for start in (b"." + base, base, b""))):
            found += self._limited(folder_versions(self._session, prefix, only_net=only_net))
        return found

    def _note_recent(self, ruled: tuple[Name, ...], *, is_all_scanned: bool) -> None:
        """Note the purged versions that only the history has. They show no rename, and a folder's list omits them."""
        names = sorted(name for name in self._listed_names if self._is_purged(name) and not name.startswith(ruled))
        self.has_untraced_version = len(names) > NAMES_MAX
        for name in names[:NAMES_MAX]:
            dates = {each.file.modified_us for each in self._note_purged_file(name) if _is_only_in_history(each)}
            was_seen_written = dates <= self._listed_dates
            self.has_untraced_version |= not (was_seen_written or is_all_scanned)

    def _ruled_prefixes(self) -> tuple[Name, ...]:
        """Return the outermost prefixes with a rule, beginning with that of the purged name."""
        rules = rule_set_in(run(self._session.call(ListRules(b"")))).rules
        outermost: list[Name] = []
        for prefix in sorted(rule.prefix for rule in rules):
            if not outermost or not prefix.startswith(outermost[-1]):
                outermost.append(prefix)
        return tuple(sorted(outermost, key=self._name.startswith, reverse=True))

    def _limited(self, versions: Iterator[Version]) -> list[Version]:
        some: list[Version] = []
        with suppress(DeniedError):
            some += islice(versions, SCANNED_MAX)
        self.is_scan_cut_short |= len(some) == SCANNED_MAX
        return some


def _is_only_in_history(version: Version) -> bool:
    """The safety net's versions have the same kind, but record their TTL, and whether they were renamed."""
    return version.kind is VersionKind.RECENT and version.ttl_seconds == UNRECORDED


def _marks(file: File) -> tuple[int, tuple[int, int]]:
    """Return what a rename preserves. The history doesn't record identities, so there only the date and size help."""
    return file.identity, (file.modified_us, file.size)
