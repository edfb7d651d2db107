"""Records the most recent changes, with their content and the versions that they replaced.

Theory of operation
    The changes are in a `change_log`, and what they replaced is in `replaced`. This module adds to both. `search` finds
    the changes of a name, `trimming` drops what exceeds the budgets, and `erasing` drops content on request.

    The history shares content with the files. Small content that a change wrote is one object in both, even after
    sealing. Appends, copies, renames, patches and large content are in `lineages`. Content that would exceed the limit
    by itself isn't held at all.

    All of this follows from the log and the limit, so servers with the same limit hold the same history.

Invariants
    No lineage outlasts the last change that refers to it. :mod:`fileserver.store.invariants.history` checks the totals.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from copy import copy
from itertools import repeat
from operator import itemgetter
from typing import Final, TypeAlias

import attrs

from fileserver.model.content.contents import PIECE_BYTES, Content, is_small, pieces_of
from fileserver.model.events import EventKind
from fileserver.model.files import VERSION_MAX, Attributes, File, Name, StoredFile
from fileserver.model.locks.lock_marks import shown_attributes
from fileserver.store.tables.history.change_dates import ChangeDates
from fileserver.store.tables.history.change_log import ChangeLog
from fileserver.store.tables.history.lineages import PIECE_BYTES_MIN, Lineage, LineageTable
from fileserver.store.tables.history.name_index import NameIndex
from fileserver.store.tables.history.replaced import LOST_VERSION, WRITES_MAX, ReplacedTable
from fileserver.store.tables.history.slots import CHANGE_BYTES, OneChange, Slot, StoredSlot, removal_slots
from fileserver.store.tables.history.transaction_bounds import TransactionBounds

HISTORY_BYTES_DEFAULT: Final = 64 << 20
CHANGES_MIN: Final = 1000
GRACE_US: Final = 5_000_000
"""How long a change is safe from being trimmed because of too much replaced content."""
EDITED_SHARE: Final = 8
"""The budget for what patches replaced is the limit divided by this."""
ALL_VERSIONS: Final = range(VERSION_MAX)
_WRITE: Final = int(EventKind.WRITE)
_APPEND: Final = int(EventKind.APPEND)
_Held: TypeAlias = tuple[int, Content | None, int, int, Attributes]
"""The version, content, size, date and attributes of a replaced file."""
_NOTHING_HELD: Final[_Held] = LOST_VERSION, None, 0, 0, ()
_NOTHING_REPLACED: Final[_Held] = 0, None, 0, 0, ()
_deadline_in: Final = itemgetter(File._fields.index("deadline_us"))


@attrs.define(eq=False, repr=False)
class History(ChangeLog):
    """The changes of one store. Outside this package, the attributes are for reading only."""

    limit_bytes: int = HISTORY_BYTES_DEFAULT
    """The budget for small content, and also that for large content; 0 to keep no history."""
    changes_min: int = CHANGES_MIN
    """How many of the latest changes stay known, even if their content is dropped."""
    index: NameIndex = attrs.field(factory=NameIndex, init=False)
    replaced: ReplacedTable = attrs.field(factory=ReplacedTable, init=False)
    transactions: TransactionBounds = attrs.field(factory=TransactionBounds, init=False)
    dates: ChangeDates = attrs.field(factory=ChangeDates, init=False)
    purged: dict[int, int] = attrs.field(factory=dict, init=False)
    """Purged versions, which readers must not see. Each maps to the `next_version` at the time of its purge."""
    first_with_lost_marks: int = attrs.field(default=0, init=False)
    """Earlier changes come from a snapshot without `LOST_VERSION`, so they may only seem to have replaced nothing."""
    charges_copied_tails: bool = attrs.field(default=False, init=False)
    remembers_whole_transactions: bool = attrs.field(default=False, init=False)

    @property
    def small_bytes(self) -> int:
        """What the changes and their small content take."""
        return self.slots_bytes + self.lineages.small_bytes

    @property
    def size_bytes(self) -> int:
        """About what the whole history takes. Replaced content is mostly that of earlier changes."""
        return max(self.small_bytes, self.replaced.size_bytes) + self.lineages.large_bytes + self.lineages.edited_bytes

    def restart(self, version: int) -> None:
        """Forget everything; the next change has this version."""
        self.stored_slots = []
        self.starts = []
        self.purged = {}
        self.index = NameIndex()
        self.emptied_slots = self.slots_bytes = self.first_with_lost_marks = 0
        self.lineages = LineageTable(self.lineages.last_number)
        self.replaced = ReplacedTable(version, self.replaced.records_details)
        self.first_version = self.first_with_content = self.next_version = version
        self.transactions.drop_before(version)

    # Recording. Each change gets the next version.

    def add_date(self, date_us: int) -> None:
        """Note the date of the next changes."""
        if self.limit_bytes:
            self.dates.add(self.next_version, date_us)

    def add_replaced(self, name: Name, old: File, lineage: int = 0) -> None:
        """Note that the next change replaces or removes a file. ``lineage`` is from `detach`, for a move."""
        if self.limit_bytes:
            version, content, size, modified_us, attributes = self._hold(name, old, self.next_version, lineage)
            self.replaced.add((version,), (content,), size, (modified_us,), (attributes,))

    def _hold(self, name: Name, old: StoredFile, change: int, lineage: int = 0) -> _Held:
        """Return what `replaced` records of the file that a change replaces. Large content goes into a lineage."""
        version, _, size, content, attributes, modified_us, origin = old
        if origin:  # The history has no origins, but a revert must still recognize a lock.
            attributes = shown_attributes(attributes, origin)
        if not lineage:
            if not self._fits(size):
                return _NOTHING_HELD
            if type(content) is bytes or is_small(content):
                return version, content, size, modified_us, attributes
            lineage = self.lineages.of_file(name, content, size, change)
        self.lineages.refer_to(lineage, change)
        self.replaced.in_lineages[change] = lineage, size
        return version, b"", 0, modified_us, attributes

    def add_writes(
        self,
        run: StoredSlot,
        old_versions: Sequence[int],
        old_sizes: Sequence[int],
        old_contents: Sequence[Content],
        old_dates: Sequence[int],
        old_attributes: Sequence[Attributes],
    ) -> None:
        """Add the fields of a `WriteRun`, with what the writes have replaced. Nearly every batch comes here."""
        names, contents, sizes, clock_us, deadlines, clients = run
        size = sum(sizes)
        count = len(names)
        version = self.next_version
        charged_bytes = size + CHANGE_BYTES * count
        old_bytes = sum(old_sizes)
        if not self.limit_bytes:
            self.next_version += count
            return
        if size > PIECE_BYTES or count > WRITES_MAX:  # A slot has to fit into a chunk of a snapshot.
            for half in (slice(count // 2), slice(count // 2, None)):
                run = names[half], contents[half], sizes[half], clock_us, deadlines[half], clients[half]
                self.add_writes(
                    run, old_versions[half], old_sizes[half], old_contents[half], old_dates[half], old_attributes[half]
                )
            return
        may_not_fit = charged_bytes + old_bytes > self.limit_bytes
        needs_lineage = tuple in map(type, old_contents) and not all(map(is_small, old_contents))
        if may_not_fit or needs_lineage:
            for at, name in enumerate(names):
                if old_versions[at]:
                    old = File(old_versions[at], 0, old_sizes[at], old_contents[at], old_attributes[at], old_dates[at])
                    self.add_replaced(name, old)
                deadline_us = deadlines[at] if deadlines else 0
                client = clients[at] if clients else b""
                self.add_write(name, File(version + at, deadline_us, sizes[at], contents[at]), clock_us, client)
        else:
            if self.lineages.current:
                for name in self.lineages.current.keys() & names:
                    self._end_lineage(name)
            self.stored_slots.append(run)
            self.starts.append(version)
            self.slots_bytes += charged_bytes
            self.replaced.add(old_versions, old_contents, old_bytes, old_dates, old_attributes)
            self.next_version += count

    def add_write(self, name: Name, file: File, clock_us: int, client: bytes) -> None:
        """Add a change that has given a file new content."""
        content = file.content if self._fits(file.size) else None
        if type(content) is tuple and not is_small(content):
            self.add_link(name, file, clock_us, client)
            return
        self._end_lineage(name)
        self._add(OneChange(name, _WRITE, clock_us, client, file.deadline_us, end=file.size, content=content))

    def add_link(self, name: Name, file: File, clock_us: int, client: bytes, lineage: int = 0) -> None:
        """Add a write whose content costs nothing while the file has it. ``lineage`` is from `detach`, for a move."""
        self._end_lineage(name)
        if lineage:
            self.lineages.refer_to(lineage, self.next_version, name)
        elif self.limit_bytes:
            lineage = self.lineages.of_file(name, file.content, file.size, self.next_version)
        self._add(OneChange(name, _WRITE, clock_us, client, file.deadline_us, end=file.size, lineage=lineage))

    def detach(self, name: Name, file: File) -> int:
        """Take the lineage from a file whose content moves to another version, and return it for `add_link`."""
        if not self.limit_bytes:
            return 0
        self.lineages.of_file(name, file.content, file.size, self.next_version)
        return self.lineages.current.pop(name)

    def add_append(self, name: Name, old: File | None, new: File, clock_us: int, client: bytes) -> None:
        """Add an append, which replaces no content, but the date and some attributes."""
        lineages = self.lineages
        number = 0
        start = old.size if old else 0
        if old and self.limit_bytes and self.replaced.records_details:
            attributes = shown_attributes(old.attributes, old.origin)
            self.replaced.add((old.version,), (None,), 0, (old.modified_us,), (attributes,))
        if lineages.predecessors and new.size > start:
            self._charge_copied_tail(name)
        if self._fits(new.size - start):
            number = lineages.of_file(name, new.content, start, self.next_version)
            charged_from = lineages.by_number[number].start
            lineages.replace(number, Lineage(new.content, charged_from, new.size, self.next_version, name))
        elif current := lineages.current.get(name):
            uncharged = lineages.by_number[current]._replace(content=new.content, start=new.size, end=new.size)
            lineages.replace(current, uncharged)
        self._add(OneChange(name, _APPEND, clock_us, client, new.deadline_us, start, new.size, lineage=number))

    def _charge_copied_tail(self, name: Name) -> None:
        """Charge the version before a file's last patch for their common last piece, which an append has copied."""
        lineages = self.lineages
        number = lineages.predecessors.get(lineages.current.get(name, 0))
        if number is None or not self.charges_copied_tails:
            return
        tail_bytes = lineages.shared_tail_bytes(number)
        if tail_bytes:
            edited = lineages.by_number[number]
            lineages.replace(number, edited._replace(own_bytes=edited.own_bytes + tail_bytes))

    def add_edit(self, name: Name, old: File, new: File, own_bytes: int, clock_us: int, client: bytes) -> None:
        """Add a change that has left some of a file's content. Only the old version holds ``own_bytes``."""
        own_bytes += PIECE_BYTES_MIN * len(pieces_of(old.content))
        if is_small(old.content):  # Unsealing copies what a patch would have copied.
            own_bytes = old.size + PIECE_BYTES_MIN
        if own_bytes > self.limit_bytes // EDITED_SHARE:
            self.add_replaced(name, old)
            self.add_write(name, new, clock_us, client)
            return
        lineages = self.lineages
        number = self.detach(name, old)
        self.add_replaced(name, old, number)
        self.add_link(name, new, clock_us, client)
        ended = lineages.by_number[number]._replace(name=None, successor=lineages.current[name], own_bytes=own_bytes)
        lineages.replace(number, ended)

    def add_deletions(self, deleted: Sequence[tuple[Name, File | None, int]], clock_us: int, client: bytes) -> None:
        """Add deletions, each with the file that it removes, if any, and for a move the lineage from `detach`."""
        for start in range(0, len(deleted), WRITES_MAX):
            names = []
            held = []
            for change, (name, old, lineage) in enumerate(deleted[start : start + WRITES_MAX], self.next_version):
                names.append(name)
                if old is None or not self.limit_bytes:
                    held.append(_NOTHING_REPLACED)
                else:
                    held.append(self._hold(name, old, change, lineage))
                    self.replaced.note_deadline(change, old.deadline_us)
            self._add_removals(EventKind.DELETE, names, held, repeat(clock_us, len(names)), client)

    def add_expiries(self, expired: Sequence[tuple[Name, StoredFile]]) -> None:
        """Add the expiries of different files, together with the versions that they remove."""
        for start in range(0, len(expired), WRITES_MAX):
            names, files = zip(*expired[start : start + WRITES_MAX], strict=True)
            changes = range(self.next_version, self.next_version + len(names))
            held = [*map(self._hold, names, files, changes)] if self.limit_bytes else []
            self._add_removals(EventKind.EXPIRE, names, held, map(_deadline_in, files), b"")

    def _add_removals(
        self, kind: EventKind, names: Sequence[Name], held: Sequence[_Held], clocks: Iterable[int], client: bytes
    ) -> None:
        for name in filter(self.lineages.current.__contains__, names):
            self._end_lineage(name)
        end = self.next_version + len(names)
        if self.limit_bytes:
            slots, charged_bytes = removal_slots(kind, names, clocks, client)
            self.stored_slots += slots
            self.starts += range(self.next_version, end)
            self.slots_bytes += charged_bytes
            versions, contents, sizes, dates, attributes = zip(*held, strict=True)
            self.replaced.add(versions, contents, sum(sizes), dates, attributes)
        self.next_version = end

    def _add(self, change: OneChange) -> None:
        if self.limit_bytes:
            self.stored_slots.append(tuple(change))
            self.starts.append(self.next_version)
            self.slots_bytes += change.charged_bytes()
            self.replaced.fill(self.next_version + 1)
        self.next_version += 1

    def _fits(self, size: int) -> bool:
        """Return whether content can be held without displacing everything else, and then itself."""
        return size + CHANGE_BYTES <= self.limit_bytes

    def _end_lineage(self, name: Name) -> None:
        lineages = self.lineages
        if (number := lineages.current.get(name)) is None:
            return
        lineage = lineages.by_number[number]
        if self._fits(lineage.end):
            lineages.replace(lineages.current.pop(name), lineage._replace(name=None))
        else:
            lineages.remove(number)

    # Sealing and compaction give a file equal content in another form.

    def share_content(self, name: Name, content: Content, freed_bytes: int = 0) -> None:
        """Share a file's content again after it was replaced by equal content. Earlier versions hold what is freed."""
        lineages = self.lineages
        if (number := lineages.current.get(name)) is not None:
            lineages.replace(number, lineages.by_number[number]._replace(content=content))
            if (earlier := lineages.predecessors.get(number)) is not None:
                lineage = lineages.by_number[earlier]
                lineages.replace(earlier, lineage._replace(own_bytes=lineage.own_bytes + freed_bytes))

    def share_version(self, file: File, content: Content, until: int = 0) -> None:
        """Share a version's small content again after sealing. ``until`` is the transaction that has replaced it."""
        if not (self.limit_bytes and is_small(file.content) and is_small(content)):
            return
        for version in dict.fromkeys((file.identity, file.version)):  # A renamed file was written under another name.
            if not self.first_with_content <= version < self.next_version:
                continue
            slot, at = self.slot_of(version)
            if isinstance(slot, OneChange) and slot.lineage:
                lineage = self.lineages.by_number.get(slot.lineage)
                if lineage is not None and lineage.name is None and lineage.content == file.content:
                    self.lineages.replace(slot.lineage, lineage._replace(content=content))
            elif slot.file_content(at, self.lineages) == file.content:
                self.stored_slots[self.place_of(version)] = slot.with_content(at, content)
        if until < self.first_with_content:
            return
        change = next(self.replaced.find(file.version, range(until, self.next_version)), 0)
        replaced = self.replaced[change]
        if replaced.content == file.content:
            self.replaced[change] = replaced._replace(content=content)

    # Snapshots

    def copy(self) -> History:
        """Return a copy, which takes some milliseconds at most."""
        new: History = copy(self)
        new.stored_slots = self.stored_slots.copy()
        new.starts = self.starts.copy()
        new.purged = self.purged.copy()
        new.lineages = self.lineages.copy()
        new.replaced = self.replaced.copy()
        new.transactions = self.transactions.copy()
        return new

    def begin_loading(self, first_version: int, first_with_content: int, first_with_lost_marks: int) -> None:
        """Prepare for the slots of a snapshot."""
        self.restart(first_version)
        self.first_with_content = first_with_content
        self.first_with_lost_marks = first_with_lost_marks
        self.dates = ChangeDates(of_snapshot=self.dates.of_snapshot)

    def load(self, slot: Slot) -> None:
        """Add the next slot of a snapshot."""
        self.stored_slots.append(tuple(slot))
        self.starts.append(self.next_version)
        if self.next_version < self.first_with_content:
            self.emptied_slots += 1
        else:
            self.slots_bytes += slot.charged_bytes()
        self.next_version += 1 if isinstance(slot, OneChange) else len(slot.names)
        self.replaced.fill(self.next_version)
