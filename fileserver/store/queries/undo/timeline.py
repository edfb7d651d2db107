"""Sums up the changes of one file in constant memory, however many there are."""

from __future__ import annotations

from typing import Final, NamedTuple

import attrs

from fileserver.model.files import Name
from fileserver.model.keeping.undo import NAMED_AUTHORS_MAX, UNKNOWN_SOURCE
from fileserver.store.queries.undo.period import FileStep, Period

SOURCES_MAX: Final = 8
DETOURS_MAX: Final = 16


class Detour(NamedTuple):
    """Consecutive changes that have to stay, after one to take back. Expiries don't count."""

    departure: FileStep
    """The step after the change to take back, which may be an expiry."""
    first: FileStep
    last: FileStep
    following: FileStep | None
    """The step after `last`, if there is one."""


@attrs.define
class Timeline:
    """What has happened to a file since a period began. Its steps are added newest first."""

    takes_last_only: bool = False
    """Whether only the newest selected change counts."""
    newest: FileStep | None = None
    oldest: FileStep | None = None
    first: FileStep | None = None
    """The oldest change to take back."""
    conflict: FileStep | None = None
    """The first change after `first` that has to stay. Expiries don't count."""
    removal: FileStep | None = None
    """The first deletion or expiry from `first` on."""
    last_rename: FileStep | None = None
    """The newest change to take back that has moved a file here."""
    is_interleaved: bool = False
    """Whether a later change to take back has built on a version that has to stay."""
    changes: int = 0
    authors: tuple[bytes, ...] = ()
    sources: tuple[Name, ...] = ()
    detours: tuple[Detour, ...] = ()
    """All changes after `first` that have to stay, newest first. One more than `DETOURS_MAX` means too many."""
    _open_detour: tuple[FileStep, FileStep | None] | None = None
    """The `last` and `following` of a detour whose beginning is yet to come."""
    _builds_on_others: bool = False
    _oldest_to_stay: FileStep | None = None
    _oldest_removal: FileStep | None = None

    def add_earlier(self, step: FileStep, period: Period) -> None:
        """Add the change before the previous one."""
        if not step.is_change:
            return
        if self.takes_last_only and self.first is not None:
            return
        if self.newest is None:
            self.newest = step
        precedes_selected = self.first is not None and self.oldest is self.first
        later = self.oldest
        self.oldest = step
        if not step.after:
            self._oldest_removal = step
        if period.selects(step):
            self._close_detour(later)
            self._take_back(step)
        elif not step.is_expiry:
            self._open_detour = self._open_detour or (step, later)
            self._oldest_to_stay = step
            self._builds_on_others |= precedes_selected and bool(step.after)

    def _close_detour(self, departure: FileStep | None) -> None:
        if self._open_detour is not None and len(self.detours) <= DETOURS_MAX:
            assert departure is not None, "the detour has come after the selected change"
            assert self._oldest_to_stay is not None, "the detour has a change"
            self.detours += (Detour(departure, self._oldest_to_stay, *self._open_detour),)
        self._open_detour = None

    def _take_back(self, step: FileStep) -> None:
        self.is_interleaved = self._builds_on_others
        self.first = step
        self.conflict = self._oldest_to_stay
        self.removal = self._oldest_removal
        self.changes += 1
        if not step.is_expiry:
            self.authors = with_author(self.authors, step.author)
        if step.source is not None:
            self.last_rename = self.last_rename or step
            is_full = len(self.sources) >= SOURCES_MAX and step.source not in self.sources
            source = UNKNOWN_SOURCE if is_full else step.source
            if source not in self.sources:
                self.sources += (source,)


def with_author(authors: tuple[bytes, ...], author: bytes) -> tuple[bytes, ...]:
    """Add a name, unless it is there already or there are enough for a message."""
    if author in authors or len(authors) >= NAMED_AUTHORS_MAX:
        return authors
    return *authors, author
