"""Sums up the changes of one file in constant memory, however many there are."""

from __future__ import annotations

from typing import Final

import attrs

from fileserver.model.files import Name
from fileserver.model.keeping.undo import NAMED_AUTHORS_MAX, UNKNOWN_SOURCE
from fileserver.store.queries.undo.period import FileStep, Period

SOURCES_MAX: Final = 8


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
    _builds_on_others: bool = False
    _oldest_to_stay: FileStep | None = None
    _oldest_removal: FileStep | None = None

    def add_earlier(self, step: FileStep, period: Period) -> None:
        """Add the change before the previous one."""
        if not step.before and not step.after:  # The work of a lock, or S3's delete marker for a missing file.
            return
        if self.takes_last_only and self.first is not None:
            return
        if self.newest is None:
            self.newest = step
        precedes_selected = self.first is not None and self.oldest is self.first
        self.oldest = step
        if not step.after:
            self._oldest_removal = step
        if period.selects(step):
            self._take_back(step)
        elif not step.is_expiry:
            self._oldest_to_stay = step
            self._builds_on_others |= precedes_selected and bool(step.after)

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
