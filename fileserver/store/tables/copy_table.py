"""The records of the prefixes that were copied to this cluster (:mod:`fileserver.model.copies.copy_records`).

A change counts in every record that covers its file. After a failover or a restore, all of production's writes are
foreign changes. The record then soon overflows, and once a copied file has changed, each batch only updates its ticks.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from itertools import islice
from operator import itemgetter, methodcaller
from typing import Final

import attrs

from fileserver.model.copies.copy_records import CopyRecord, ForeignChange
from fileserver.model.files import NO_FILE, Name, version_in
from fileserver.store.tables.files.file_map import FileMap

RECORD_NAMES_BYTES_MAX: Final = 256 << 10
"""Enough for about 2,000 changed files."""
ALL_NAMES_BYTES_MAX: Final = 1 << 20
NAMES_MIN: Final = 10
"""Each record may name this many files whatever the others use, and keeps them as examples when it overflows."""
_BYTES_PER_CHANGE: Final = 100


@attrs.define(eq=False)
class _Entry:
    head: CopyRecord
    """The record without its changes."""
    changes: dict[Name, ForeignChange] = attrs.field(factory=dict)
    names_bytes: int = 0


class CopyTable:
    """All records of one store."""

    def __init__(self) -> None:
        self.by_prefix: Final[dict[Name, _Entry]] = {}
        self.last_tick = 0
        self.names_bytes = 0
        self._prefix_lengths: list[int] = []

    # Whole records

    def get(self, prefix: Name) -> CopyRecord | None:
        """Return the record of exactly this prefix."""
        entry = self.by_prefix.get(prefix)
        if entry is None:
            return None
        return entry.head._replace(changes=tuple(entry.changes.values()))

    def overlapping(self, prefix: Name = b"") -> list[CopyRecord]:
        """Return the records that cover any file with a prefix, sorted by their own."""
        prefixes = sorted(each for each in self.by_prefix if each.startswith(prefix) or prefix.startswith(each))
        return [record for each in prefixes if (record := self.get(each))]

    def put(self, record: CopyRecord) -> None:
        """Add or replace a record."""
        replaced = self.by_prefix.get(record.prefix)
        if replaced is None:
            self._prefix_lengths = sorted({*self._prefix_lengths, len(record.prefix)})
        else:
            self.names_bytes -= replaced.names_bytes
        entry = _Entry(record._replace(changes=()))
        for change in record.changes:
            self._add_change(entry, change)
        self.by_prefix[record.prefix] = entry
        self.last_tick = max(self.last_tick, record.tick)

    def remove(self, prefixes: Sequence[Name]) -> None:
        """Remove some records."""
        for prefix in prefixes:
            self.names_bytes -= self.by_prefix.pop(prefix).names_bytes
        self._prefix_lengths = sorted({*map(len, self.by_prefix)})
        self.last_tick = max((entry.head.tick for entry in self.by_prefix.values()), default=0)

    # Changes of files

    def next_tick(self, date_us: int) -> int:
        """Return the tick for a change at this date."""
        return max(date_us, self.last_tick + 1)

    def note_changes(self, names: Sequence[Name], date_us: int, files: FileMap, source_id: bytes | None = None) -> None:
        """Record changes before they reach ``files``. ``source_id`` is set if they come from a copy of that cluster."""
        entries = [*self._covering(names)]
        if not entries:
            return
        # Each change gets its own tick, so that it doesn't matter how the changes are grouped into calls.
        prefixes = tuple(entry.head.prefix for entry in entries)
        covered = names if b"" in prefixes else [*filter(methodcaller("startswith", prefixes), names)]
        first_tick = self.next_tick(date_us)
        self.last_tick = first_tick + len(covered) - 1
        foreign = [entry for entry in entries if source_id is None or not entry.head.admits(source_id)]
        if not all(entry.head.overflow_tick for entry in foreign):
            for tick, name in enumerate(covered, first_tick):
                for entry in foreign:
                    self._name(entry, name, tick, files)
        for entry in entries:
            head = entry.head
            if head.are_copies_intact and (entry not in foreign or _includes_copy(covered, head, files)):
                head = head._replace(are_copies_intact=False)
            later_changes = next(at for at, name in enumerate(reversed(covered)) if name.startswith(head.prefix))
            tick = self.last_tick - later_changes
            is_unnamed = head.overflow_tick and entry in foreign
            entry.head = head._replace(tick=tick, overflow_tick=tick if is_unnamed else head.overflow_tick)

    def note_replaced(self, names: Sequence[Name], source_id: bytes) -> None:
        """Forget the foreign changes of files that a copy has overwritten or deleted."""
        for entry in self._covering(names):
            if entry.changes and entry.head.admits(source_id):
                for name in entry.changes.keys() & names:
                    self._remove_change(entry, name)

    def _covering(self, names: Sequence[Name]) -> Iterator[_Entry]:
        """Yield the entries that cover any of these names, in the same order on all servers."""
        for length in self._prefix_lengths:
            beginnings = map(itemgetter(slice(length)), names)
            for prefix in sorted(self.by_prefix.keys() & beginnings):
                if len(prefix) == length:
                    yield self.by_prefix[prefix]

    def _name(self, entry: _Entry, name: Name, tick: int, files: Container[Name]) -> None:
        """Add a foreign change to an entry that covers it, or let the entry overflow."""
        if entry.head.overflow_tick or not name.startswith(entry.head.prefix):
            return
        if earlier := entry.changes.get(name):
            entry.changes[name] = ForeignChange(earlier.name, tick, earlier.is_new)
        elif self._is_full(entry):
            for dropped in [*islice(entry.changes, NAMES_MIN, None)]:
                self._remove_change(entry, dropped)
            entry.head = entry.head._replace(overflow_tick=tick)
        else:
            self._add_change(entry, ForeignChange(name, tick, is_new=name not in files))

    def _is_full(self, entry: _Entry) -> bool:
        is_over_budget = entry.names_bytes >= RECORD_NAMES_BYTES_MAX or self.names_bytes >= ALL_NAMES_BYTES_MAX
        return is_over_budget and len(entry.changes) >= NAMES_MIN

    def _add_change(self, entry: _Entry, change: ForeignChange) -> None:
        entry.changes[change.name] = change
        entry.names_bytes += _cost_of(change.name)
        self.names_bytes += _cost_of(change.name)

    def _remove_change(self, entry: _Entry, name: Name) -> None:
        del entry.changes[name]
        entry.names_bytes -= _cost_of(name)
        self.names_bytes -= _cost_of(name)


def _includes_copy(names: Sequence[Name], record: CopyRecord, files: FileMap) -> bool:
    """Return whether any of these files precedes a record's foreign changes."""
    covered = [*filter(methodcaller("startswith", record.prefix), names)]
    versions = map(version_in, files.get_all(covered, NO_FILE))
    oldest = min(filter(None, versions), default=None)
    return oldest is not None and oldest <= record.clean_version


def _cost_of(name: Name) -> int:
    return len(name) + _BYTES_PER_CHANGE
