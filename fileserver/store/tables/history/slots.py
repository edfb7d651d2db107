"""The slots of the history. A slot holds one change, or a whole run of plain writes, which costs next to nothing.

The history stores slots as plain tuples, which the garbage collector soon ignores. `as_slot` gives the fields their
names back. Both kinds of slot have the same methods, in which ``at`` counts from the slot's first change.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final, NamedTuple, TypeAlias

from fileserver.model.content.contents import Content
from fileserver.model.events import Event, EventKind, as_event
from fileserver.model.files import SHORT_NAME_BYTES_MAX, Name
from fileserver.store.tables.history.lineages import LineageTable

CHANGE_BYTES: Final = 150
"""About what a change with a short name takes besides its content."""
_KINDS: Final = {int(kind): kind for kind in EventKind}


class OneChange(NamedTuple):
    """A change of any kind, which has written the bytes from `start` to `end` of its file."""

    name: Name
    kind: int
    """An `EventKind` as a plain number, because the garbage collector tracks the members of enumerations."""
    clock_us: int
    client: bytes
    deadline_us: int = 0
    start: int = 0
    end: int = 0
    content: Content | None = None
    """None if the content is gone, or is in a lineage."""
    lineage: int = 0

    def charged_bytes(self) -> int:
        """Return what the slot costs without its lineage."""
        own_bytes = 0 if self.content is None else self.end - self.start
        return CHANGE_BYTES + max(len(self.name) - SHORT_NAME_BYTES_MAX, 0) + own_bytes

    def event(self, version: int, _at: int, lineages: LineageTable) -> Event:
        """Return the change."""
        name, kind, clock_us, client, deadline_us, start, end, content, lineage = self
        written = lineages.slice(lineage, start, end) if lineage else content
        return as_event((version, _KINDS[kind], name, end - start, deadline_us, clock_us, client, written))

    def has_content(self, _at: int, lineages: LineageTable) -> bool:
        """Return whether the event has its content."""
        return self.content is not None or self.lineage in lineages.by_number

    def file_content(self, _at: int, lineages: LineageTable) -> Content | None:
        """Return the whole file after the change; None if the content is gone, or the change removed the file."""
        if self.lineage:
            return lineages.slice(self.lineage, 0, self.end)
        return self.content if self.kind == EventKind.WRITE else None

    def with_content(self, _at: int, content: Content) -> StoredSlot:
        """Return the slot with equal content in another form."""
        return tuple(self._replace(content=content))

    def without_content(self, _at: int | None = None) -> StoredSlot:
        """Return the slot without its content."""
        return self.name, self.kind, self.clock_us, self.client, self.deadline_us, self.start, self.end, None, 0


class WriteRun(NamedTuple):
    """Consecutive writes of small content under short names, by column."""

    names: tuple[Name, ...]
    contents: tuple[Content | None, ...] | None
    sizes: tuple[int, ...]
    clock_us: int
    deadlines: tuple[int, ...] = ()
    """Like `clients`, this column may be empty if no write has a value in it."""
    clients: tuple[bytes, ...] = ()

    def charged_bytes(self) -> int:
        """Return what the slot costs, even if some of its content was purged."""
        return sum(self.sizes) + CHANGE_BYTES * len(self.sizes)

    def event(self, version: int, at: int, _lineages: LineageTable) -> Event:
        """Return one of the writes."""
        names, contents, sizes, clock_us, deadlines, clients = self
        deadline_us = deadlines[at] if deadlines else 0
        client = clients[at] if clients else b""
        content = contents[at] if contents else None
        return as_event((version, EventKind.WRITE, names[at], sizes[at], deadline_us, clock_us, client, content))

    def has_content(self, at: int, lineages: LineageTable) -> bool:
        """Return whether an event has its content."""
        return self.file_content(at, lineages) is not None

    def file_content(self, at: int, _lineages: LineageTable) -> Content | None:
        """Return the content of a write; None if it is gone."""
        return self.contents[at] if self.contents else None

    def with_content(self, at: int, content: Content) -> StoredSlot:
        """Return the slot with equal content in another form."""
        contents = self.contents or ()
        return tuple(self._replace(contents=(*contents[:at], content, *contents[at + 1 :])))

    def without_content(self, at: int | None = None) -> StoredSlot:
        """Return the slot without the content of one write, or of all."""
        contents = self.contents
        if at is None or contents is None:
            return self.with_contents(None)
        return self.with_contents((*contents[:at], None, *contents[at + 1 :]))

    def with_contents(self, contents: tuple[Content | None, ...] | None) -> StoredSlot:
        """Return the slot with other contents."""
        return self.names, contents, self.sizes, self.clock_us, self.deadlines, self.clients


Slot: TypeAlias = OneChange | WriteRun
StoredSlot: TypeAlias = tuple[Any, ...]
"""The fields of a slot. The first is a name or a tuple of names, which tells the kinds apart."""


def as_slot(stored: StoredSlot) -> Slot:
    """Return a stored slot with named fields."""
    return tuple.__new__(WriteRun, stored) if type(stored[0]) is tuple else tuple.__new__(OneChange, stored)


def removal_slots(
    kind: EventKind, names: Sequence[Name], clocks: Iterable[int], client: bytes
) -> tuple[list[StoredSlot], int]:
    """Return a stored `OneChange` for each of some deletions or expiries, and what these slots cost together."""
    number = int(kind)
    slots: list[StoredSlot] = []
    charged_bytes = CHANGE_BYTES * len(names)
    for name, clock_us in zip(names, clocks, strict=True):
        slots.append((name, number, clock_us, client, 0, 0, 0, b"", 0))
        if len(name) > SHORT_NAME_BYTES_MAX:
            charged_bytes += len(name) - SHORT_NAME_BYTES_MAX
    return slots, charged_bytes
