"""Stores consecutive changes in slots, and reads them by version.

Every version is one change, so there are no gaps, and a binary search finds a version's slot. The oldest slots are
*emptied*: they still say what happened to which file, but their content is gone::

    first_version            first_with_content                  next_version
    | emptied slots          | slots with content                |

Both boundaries lie between slots, and `trimming` moves them. A change in the right part can lack its content too: if
that was too large to hold, if its lineage was trimmed, or if it was erased.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from copy import copy
from itertools import pairwise, starmap
from operator import itemgetter
from typing import Self

import attrs

from fileserver.model.content.contents import Content
from fileserver.model.events import Event
from fileserver.model.files import File, Name
from fileserver.store.tables.history.lineages import LineageTable
from fileserver.store.tables.history.slots import OneChange, Slot, StoredSlot, as_slot


@attrs.define(eq=False, repr=False)
class ChangeLog:
    """The changes of a `History`. Outside this package, the attributes are for reading only."""

    first_version: int = attrs.field(default=1, init=False)
    """The oldest change that is known."""
    first_with_content: int = attrs.field(default=1, init=False)
    next_version: int = attrs.field(default=1, init=False)
    stored_slots: list[StoredSlot] = attrs.field(factory=list, init=False)
    """Oldest first. A slot's index in this list is its *place*."""
    starts: list[int] = attrs.field(factory=list, init=False)
    """The first version of each slot."""
    emptied_slots: int = attrs.field(default=0, init=False)
    """How many slots are emptied, which is also the place of the oldest slot with content."""
    slots_bytes: int = attrs.field(default=0, init=False)
    """The cost of the slots with content, without their lineages."""
    lineages: LineageTable = attrs.field(factory=LineageTable, init=False)

    # Slots

    def place_of(self, version: int) -> int:
        """Return the place of the slot that contains a version; -1 if the version is older than all slots."""
        return bisect_right(self.starts, version) - 1

    def start_of(self, place: int) -> int:
        """Return the first version of a slot, or `next_version` for the place after the last slot."""
        return self.starts[place] if place < len(self.starts) else self.next_version

    def slot_of(self, version: int) -> tuple[Slot, int]:
        """Return the slot of a change, and the position of the change in the slot."""
        place = self.place_of(version)
        return as_slot(self.stored_slots[place]), version - self.starts[place]

    def slots(self) -> Iterator[Slot]:
        """Return all slots."""
        return map(as_slot, self.stored_slots)

    def versions_by_slot(self) -> Iterator[range]:
        """Return the versions in each slot."""
        return starmap(range, pairwise([*self.starts, self.next_version]))

    # Changes

    def change(self, version: int) -> Event:
        """Return a change, which must be in the history."""
        slot, at = self.slot_of(version)
        return slot.event(version, at, self.lineages)

    def changes(self, start: int, end: int) -> Iterator[Event]:
        """Yield the changes from version ``start`` to before ``end``, as far as they are known."""
        start = max(start, self.first_version)
        end = min(end, self.next_version)
        place = self.place_of(start)
        while start < end:
            slot = as_slot(self.stored_slots[place])
            slot_start = self.starts[place]
            slot_end = self.start_of(place + 1)
            for version in range(start, min(slot_end, end)):
                yield slot.event(version, version - slot_start, self.lineages)
            start = slot_end
            place += 1

    def names(self, versions: range) -> list[Name]:
        """Return the name of each of these changes, which must be in the history."""
        first = self.place_of(versions.start)
        last = self.place_of(versions.stop - 1)
        names: list[Name] = []
        # A slot's first field is its name, or the names of a run. Calling `as_slot` would take much longer.
        for field in map(itemgetter(0), self.stored_slots[first : last + 1]):
            names += field if type(field) is tuple else (field,)
        skipped = versions.start - self.starts[first]
        return names[skipped : skipped + len(versions)]

    def excerpt(self, versions: range) -> Self:
        """Return a copy of only some changes, without their lineages. The changes must be in the history."""
        places = slice(self.place_of(versions.start), self.place_of(versions.stop - 1) + 1)
        new = copy(self)
        new.stored_slots = self.stored_slots[places]
        new.starts = self.starts[places]
        new.lineages = LineageTable()
        new.first_version = versions.start
        new.next_version = versions.stop
        return new

    # Content

    def has_content(self, version: int) -> bool:
        """Return whether the history has the content of a change."""
        if not self.first_with_content <= version < self.next_version:
            return False
        slot, at = self.slot_of(version)
        return slot.has_content(at, self.lineages)

    def lineage_of(self, version: int) -> int:
        """Return the lineage that holds the content of a change; 0 if there is none."""
        if not self.has_content(version):
            return 0
        slot, _ = self.slot_of(version)
        return slot.lineage if isinstance(slot, OneChange) else 0

    def file(self, version: int) -> File | None:
        """Return a file as a change left it, without details; None if that is gone, or the change removed the file."""
        if (content := self.content(version)) is None:
            return None
        slot, at = self.slot_of(version)
        if isinstance(slot, OneChange):
            return File(version, slot.deadline_us, slot.end, content)
        return File(version, self.change(version).deadline_us, slot.sizes[at], content)

    def content(self, version: int) -> Content | None:
        """Return the content of what `file` returns."""
        if not self.first_with_content <= version < self.next_version:
            return None
        place = bisect_right(self.starts, version) - 1  # A snapshot asks for every change, so `slot_of` is inlined.
        return as_slot(self.stored_slots[place]).file_content(version - self.starts[place], self.lineages)
