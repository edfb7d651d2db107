"""The most recent changes with their contents, the same on every server.

Theory of operation
    Every version is one change, so the history is a row without gaps, and a version tells a change's place in it.

    The history shares contents with the files. A written content is one ``bytes`` object or rope in both. Appends to a
    file make a *run*: the run has the file's latest content, and each append knows which part of it is its own. So a
    log file that grows line by line is kept once, not once per line, and what it looked like after any of these appends
    is a beginning of it.

    Most changes are plain writes that come in batches. They are kept by batch, as a :data:`Writes`, which costs hardly
    more than not forgetting them. Every other change is a row of its own.

    Old contents go when all of them together take more than the limit, and old changes with them, except that the last
    `changes_min` are always known. The contents of a run that a file no longer has are counted as a whole, those
    of a current run only as far as it was appended. This follows from the log alone, so it is the same on every server.

Invariants
    ``first_version <= first_with_content``. The changes from ``first_version`` on are kept, and from
    ``first_with_content`` on also their contents. Both are the first versions of rows.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple, TypeAlias

import attrs

from fileserver.store.commands import APPEND, DELETE, WRITE, Name
from fileserver.store.contents import PART_BYTES, Content, part_of
from fileserver.store.records import Record

EXPIRE: Final = 0
"""A change that no command makes: a file's time was up. The others are `WRITE`, `APPEND` and `DELETE`."""
HISTORY_BYTES_DEFAULT: Final = 64 << 20
CHANGES_MIN: Final = 1000
CHANGE_BYTES: Final = 150
"""What a change takes besides its content, about."""
WRITES_MAX: Final = 256
"""The most changes in one row."""
ROWS_DROPPED: Final = 256
"""Old rows are dropped together, because that moves all others."""
WRITES_FIELDS: Final = 4
"""The length of a `Writes`, which tells it from a `StoredChange`."""

StoredChange: TypeAlias = tuple[int, Name, Content | int | None, int, int, int, int, bytes]
"""What, name, content, start, end, deadline, clock, client.

The content of an append is the number of its run, and its own part is from start to end. It is None when it is gone.
These are plain tuples for the same reason as :data:`fileserver.store.records.StoredRecord`.
"""
Writes: TypeAlias = tuple[tuple[Name, ...], tuple[Content, ...] | None, tuple[int, ...], int]
"""Names, contents, sizes and the clock of consecutive writes by unknown clients, to files that never expire."""
Row: TypeAlias = StoredChange | Writes


class Change(NamedTuple):
    """One change of a file."""

    version: int
    what: int
    """`WRITE`, `APPEND`, `DELETE` or `EXPIRE`."""
    name: Name
    size: int
    """How many bytes were written or appended."""
    deadline_us: int
    """When the file was to expire; 0 if never."""
    clock_us: int
    """When the change was made."""
    client: bytes
    """Who made it; empty if that isn't known."""


class Run(NamedTuple):
    """Appends to one file, without another change in between."""

    content: Content
    start: int
    """Where the oldest append begins whose content is kept."""
    end: int
    last_version: int
    is_current: bool
    """Whether the file still has this content."""

    @property
    def cost(self) -> int:
        """What it takes in addition to the files."""
        return self.end - self.start if self.is_current else self.end


@attrs.define(eq=False, repr=False)
class History:
    """The changes of one store. The attributes are for reading only."""

    limit_bytes: int = HISTORY_BYTES_DEFAULT
    """How much memory the contents may take; 0 to keep no history."""
    changes_min: int = CHANGES_MIN
    """How many of the last changes are known in any case."""
    first_version: int = attrs.field(default=1, init=False)
    """The oldest change that is known."""
    first_with_content: int = attrs.field(default=1, init=False)
    next_version: int = attrs.field(default=1, init=False)
    kept_bytes: int = attrs.field(default=0, init=False)
    rows: list[Row] = attrs.field(factory=list, init=False)
    _starts: list[int] = attrs.field(factory=list, init=False)
    """The first version of each row."""
    _gone: int = attrs.field(default=0, init=False)
    """How many of the first rows have no content any more."""
    runs: dict[int, Run] = attrs.field(factory=dict, init=False)
    """By the version of the first append."""
    run_of: dict[Name, int] = attrs.field(factory=dict, init=False)
    """The current run of each file that has one."""

    # Recording. Each method gives the change the next version.

    def restart(self, version: int) -> None:
        """Forget everything; the next change has this version."""
        self.rows.clear()
        self._starts.clear()
        self._gone = 0
        self.runs.clear()
        self.run_of.clear()
        self.kept_bytes = 0
        self.first_version = self.first_with_content = self.next_version = version

    def add_writes(
        self, names: Sequence[Name], contents: Sequence[Content], sizes: Sequence[int], clock_us: int
    ) -> None:
        """Add writes by unknown clients to files that never expire."""
        size = sum(sizes)
        if size > PART_BYTES or len(names) > WRITES_MAX:
            for name, content, content_size in zip(names, contents, sizes, strict=True):
                self.add_write(name, content, content_size, 0, clock_us, b"")
            return
        if self.run_of:
            for name in names:
                self._end_run(name)
        self._add((tuple(names), tuple(contents), tuple(sizes), clock_us), len(names), size)

    def add_write(
        self, name: Name, content: Content, size: int, deadline_us: int, clock_us: int, client: bytes
    ) -> None:
        """Add a change that gives a file new content."""
        self._end_run(name)
        self._add((WRITE, name, content, 0, size, deadline_us, clock_us, client), 1, size)

    def add_append(
        self, name: Name, content: Content, start: int, end: int, deadline_us: int, clock_us: int, client: bytes
    ) -> None:
        """Add an append, which led to this content; its own part goes from ``start`` to ``end``."""
        if not self.limit_bytes:
            self.next_version += 1
            return
        number = self.run_of.setdefault(name, self.next_version)
        run = self.runs.get(number)
        run_start = start if run is None else run.start
        self.runs[number] = Run(content, run_start, end, self.next_version, is_current=True)
        self._add((APPEND, name, number, start, end, deadline_us, clock_us, client), 1, end - start)

    def add_removal(self, what: int, name: Name, clock_us: int, client: bytes = b"") -> None:
        """Add a `DELETE` or an `EXPIRE`."""
        self._end_run(name)
        self._add((what, name, b"", 0, 0, 0, clock_us, client), 1, 0)

    def _add(self, row: Row, changes: int, size: int) -> None:
        if self.limit_bytes:
            self.rows.append(row)
            self._starts.append(self.next_version)
            self.kept_bytes += size + CHANGE_BYTES * changes
        self.next_version += changes

    def _end_run(self, name: Name) -> None:
        number = self.run_of.pop(name, None)
        if number is not None:
            self._replace_run(number, self.runs[number]._replace(is_current=False))

    def _replace_run(self, number: int, run: Run) -> None:
        self.kept_bytes += run.cost - self.runs[number].cost
        self.runs[number] = run

    def trim(self) -> None:
        """Drop what exceeds the limits. To be called after every batch."""
        if not self.limit_bytes:
            self.restart(self.next_version)  # A snapshot may have brought changes from before, or from another server.
            return
        while self.kept_bytes > self.limit_bytes:
            self._drop_content(self._gone)
            self._gone += 1
            self.first_with_content = self._start(self._gone)
        known = min(self._gone, bisect_right(self._starts, self.next_version - self.changes_min) - 1)
        if known >= ROWS_DROPPED:
            del self.rows[:known], self._starts[:known]
            self._gone -= known
            self.first_version = self._start(0)

    def _start(self, row: int) -> int:
        return self._starts[row] if row < len(self._starts) else self.next_version

    def _drop_content(self, place: int) -> None:
        row = self.rows[place]
        if len(row) == WRITES_FIELDS:
            names, _, sizes, clock_us = row
            self.kept_bytes -= sum(sizes) + CHANGE_BYTES * len(sizes)
            self.rows[place] = names, None, sizes, clock_us
            return
        what, name, content, start, end, *others = row
        self.kept_bytes -= CHANGE_BYTES
        if isinstance(content, int):
            run = self.runs[content]
            if run.last_version > self._starts[place]:
                self._replace_run(content, run._replace(start=end))
            else:
                self.kept_bytes -= run.cost
                del self.runs[content]
                if run.is_current:
                    del self.run_of[name]
        else:
            self.kept_bytes -= end - start
        self.rows[place] = (what, name, None, start, end, *others)  # type: ignore[assignment]  # same fields

    # Reading

    def changes(self, start: int, end: int) -> Iterator[tuple[Change, Content | None]]:
        """Yield the changes from version ``start`` to before ``end``, with what they wrote or appended.

        The content is None if it is gone. ``start`` must not be before `first_version`.
        """
        for place in range(max(bisect_right(self._starts, start) - 1, 0), len(self.rows)):
            row, version = self.rows[place], self._starts[place]
            if version >= end:
                return
            if len(row) == WRITES_FIELDS:
                names, contents, sizes, clock_us = row
                for offset in range(max(start - version, 0), min(end - version, len(names))):
                    change = Change(version + offset, WRITE, names[offset], sizes[offset], 0, clock_us, b"")
                    yield change, None if contents is None else contents[offset]
            elif version >= start:
                what, name, content, begin, until, deadline_us, clock_us, client = row
                if isinstance(content, int):
                    content = part_of(self.runs[content].content, begin, until)
                yield Change(version, what, name, until - begin, deadline_us, clock_us, client), content

    def file(self, version: int) -> Record | None:
        """Return the file as a change from `first_with_content` on has left it; None if it has removed it."""
        row = self.rows[bisect_right(self._starts, version) - 1]
        if len(row) != WRITES_FIELDS and isinstance(row[2], int):
            return Record(version, row[5], row[4], part_of(self.runs[row[2]].content, 0, row[4]))
        ((change, content),) = self.changes(version, version + 1)
        if change.what in (DELETE, EXPIRE):
            return None
        assert content is not None, "its content is kept"
        return Record(version, change.deadline_us, change.size, content)

    # Snapshots

    def copy(self) -> History:
        """Return a copy, which takes some milliseconds at most."""
        copy = History(self.limit_bytes, self.changes_min)
        copy.begin_loading(self.next_version, self.first_version, self.first_with_content)
        copy.rows, copy._starts, copy._gone = self.rows.copy(), self._starts.copy(), self._gone
        copy.runs, copy.run_of = self.runs.copy(), self.run_of.copy()
        copy.kept_bytes = self.kept_bytes
        return copy

    def numbered_rows(self) -> Iterator[tuple[int, Row]]:
        """Return all rows with their first versions."""
        return zip(self._starts, self.rows, strict=True)

    def begin_loading(self, next_version: int, first_version: int, first_with_content: int) -> None:
        """Set the versions of a history whose changes come from a snapshot."""
        self.next_version, self.first_version, self.first_with_content = next_version, first_version, first_with_content

    def load_run(self, number: int, run: Run, name: Name | None) -> None:
        """Add a run; with the name of the file that still has its content."""
        if name is not None:
            run = run._replace(is_current=True)
            self.run_of[name] = number
        self.runs[number] = run
        self.kept_bytes += run.cost

    def load_row(self, row: Row) -> None:
        """Add the next row. Its run is there already if it needs one."""
        version = self.first_version
        if self.rows:
            last = self.rows[-1]
            version = self._starts[-1] + (len(last[0]) if len(last) == WRITES_FIELDS else 1)
        self.rows.append(row)
        self._starts.append(version)
        if len(row) == WRITES_FIELDS:
            if row[1] is not None:
                self.kept_bytes += sum(row[2]) + CHANGE_BYTES * len(row[2])
        elif row[2] is not None:
            self.kept_bytes += CHANGE_BYTES + (0 if isinstance(row[2], int) else row[4] - row[3])
        self._gone += version < self.first_with_content

    def check_loaded(self) -> None:
        """Raise ValueError unless all changes are there, with their runs."""
        numbers = {row[2] for row in self.rows if len(row) != WRITES_FIELDS and isinstance(row[2], int)}
        changes = sum(len(row[0]) if len(row) == WRITES_FIELDS else 1 for row in self.rows)
        if changes != self.next_version - self.first_version or not numbers <= self.runs.keys():
            raise ValueError("the history is incomplete")
