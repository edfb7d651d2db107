"""A change of a file as an undo sees it, and which changes an undo is asked to take back."""

from __future__ import annotations

from typing import NamedTuple

import attrs

from fileserver.model.access.users import is_within
from fileserver.model.files import Name
from fileserver.model.keeping.kept import Gap, Instant
from fileserver.model.queries import PreviewUndo


class FileStep(NamedTuple):
    """One change of one file. Locks aren't data, so a lock counts as no file."""

    began: Instant
    """The first version and the date of its transaction."""
    author: bytes
    before: int
    """The version that it replaced: 0 for no file, or `LOST_VERSION`."""
    after: int
    """The version that it left; 0 for no file."""
    is_expiry: bool = False
    source: Name | None = None
    """If it is a rename: the former name, or `UNKNOWN_SOURCE`."""
    change: int = 0
    """Its own version, if it was read from the history."""
    target: Name | None = None
    """If it is the deletion that a rename makes: the new name, or `UNKNOWN_SOURCE`."""

    @property
    def is_change(self) -> bool:
        """False for the work of a lock, and for S3's delete marker for a missing file."""
        return bool(self.before or self.after)


@attrs.frozen
class Period:
    """The changes that a query selects. A transaction lies within the period as a whole, or not at all."""

    query: PreviewUndo
    first_version: int
    """Unless the period begins at a date: the first version of its first transaction."""
    now: int
    """The store's version when the query arrived. Later changes never count, however long the search takes."""
    writable: tuple[Name, ...]
    """The prefixes for which the client may use the safety net."""

    def sees_net(self, name: Name) -> bool:
        """Return whether the client may use the safety net for a file, or for all files with a prefix."""
        return is_within(name, self.writable)

    def begins_after(self, instant: Instant) -> bool:
        """Return whether a transaction was too early."""
        if self.query.since_is_date:
            return instant.date_us < self.query.since
        return instant.version < self.first_version

    def ends_before(self, instant: Instant) -> bool:
        """Return whether a transaction was too late."""
        position = instant.date_us if self.query.until_is_date else instant.version
        return position > self.query.until or instant.version > self.now

    def contains(self, instant: Instant) -> bool:
        """Return whether a transaction lies within the period."""
        return not self.begins_after(instant) and not self.ends_before(instant)

    def is_obscured_by(self, gap: Gap) -> bool:
        """Return whether a gap may hide a change in the period, or the state just before it."""
        is_empty = not gap.end.version  # A rule that is as old as the cluster has missed nothing.
        return not (is_empty or self.begins_after(gap.end) or self.ends_before(gap.start))

    def includes(self, began: Instant, author: bytes) -> bool:
        """Return whether a transaction lies within the period, and has the right author."""
        return self.query.by in (None, author) and self.contains(began)

    def selects(self, step: FileStep) -> bool:
        """Return whether a change is to be taken back."""
        if step.is_expiry and (self.query.by is not None or self.query.only_deletes):
            return False
        is_rename = step.target is not None and not self.query.is_strict
        if self.query.only_deletes and (step.after or is_rename):
            return False
        return self.includes(step.began, step.author)
