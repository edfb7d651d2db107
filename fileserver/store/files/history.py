"""The most recent changes with their contents, the same on every server.

Theory of operation
    Every version is one change, so the history is a row without gaps, and a version tells a change's place in it.

    The history shares contents with the files. A written content is one ``bytes`` object or rope in both. Appends to a
    file make a *run*: the run has the file's latest content, and each append knows which part of it is its own. So a
    log file that grows line by line is kept once, not once per line, and what it looked like after any of these appends
    is a beginning of it.

    Most changes are plain writes that come in batches. They are kept by batch, as a :data:`WritesRow`, which costs
    next to nothing. Every other change is a row of its own.

    Old contents go when all of them together take more than the limit, and old changes with them, except that the last
    `changes_min` are always known. The contents of a run that a file no longer has are counted as a whole, those
    of a current run only as far as it was appended. This follows from the log alone, so it is the same on every server.

    What a change has replaced stays as long as that change's own content (:mod:`fileserver.store.files.replaced`). It
    may exceed the content of the changes, much of which it shares, by the limit. Beyond that, changes go too, but only
    after `GRACE_US`: otherwise watchers would miss the deletion of a large file.

Invariants
    ``first_version <= first_with_content``. The changes from ``first_version`` on are kept, and from
    ``first_with_content`` on also their contents. Both are the first versions of rows.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final, NamedTuple, TypeAlias

import attrs

from fileserver.model.contents import PART_BYTES, Content, part_of, size_of
from fileserver.model.events import Event, EventKind
from fileserver.model.files import SHORT_NAME_BYTES_MAX, File, Name
from fileserver.store.files.replaced import GROUP_CHANGES_MAX, ReplacedContent
from fileserver.store.files.stored_file import StoredFile
from fileserver.store.files.transaction_spans import TransactionSpans

HISTORY_BYTES_DEFAULT: Final = 64 << 20
CHANGES_MIN: Final = 1000
CHANGE_BYTES: Final = 150
"""What a change takes besides its content, about."""
GRACE_US: Final = 5_000_000
WRITES_MAX: Final = GROUP_CHANGES_MAX
"""The most changes in one row."""
ROWS_DROPPED: Final = 256
"""Old rows are dropped together, because that moves all others."""
WRITES_FIELDS: Final = 6
"""The length of a `WritesRow`, which tells it from a `ChangeRow`."""
_KINDS: Final = {int(kind): kind for kind in EventKind}

ChangeRow: TypeAlias = tuple[int, Name, Content | int | None, int, int, int, int, bytes]
"""Kind, name, content, start, end, deadline, clock, client.

The content of an append is the number of its run, and its own part is from start to end. It is None when it is gone.
Rows are plain tuples for the same reason as :data:`fileserver.store.files.stored_file.StoredFile`.
"""
WritesRow: TypeAlias = tuple[
    tuple[Name, ...], tuple[Content, ...] | None, tuple[int, ...], int, tuple[int, ...], tuple[bytes, ...]
]
"""Names, content, sizes, clock, deadlines and clients of consecutive writes. The last two may be empty if all are."""
Row: TypeAlias = ChangeRow | WritesRow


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


def _extra_bytes(name: Name) -> int:
    """Return what a name takes beyond `CHANGE_BYTES`. Those in a `WritesRow` are short."""
    return max(len(name) - SHORT_NAME_BYTES_MAX, 0)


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
    transactions: TransactionSpans | None = attrs.field(default=None, init=False)
    """None until `record_transactions`."""
    replaced: ReplacedContent | None = attrs.field(default=None, init=False)
    """None until `keep_replaced`."""

    # Recording. Each method gives the change the next version.

    def restart(self, version: int) -> None:
        """Forget everything; the next change has this version."""
        self.rows.clear()
        self._starts.clear()
        self._gone = 0
        self.runs.clear()
        self.run_of.clear()
        self.kept_bytes = 0
        self.replaced = self.replaced and ReplacedContent()
        self.first_version = self.first_with_content = self.next_version = version
        self._trim_transactions()

    def record_transactions(self) -> None:
        """Record transactions from now on, unless that is done already. All earlier changes count as one."""
        if self.transactions is None:
            self.transactions = TransactionSpans()
            self.transactions.add(self.first_version, self.next_version - 1)

    def keep_replaced(self) -> None:
        """Keep replaced content from now on, unless that is done already."""
        self.replaced = self.replaced or ReplacedContent()

    def add_replaced(self, old: StoredFile) -> None:
        """Note that the next change replaces or removes a file."""
        version, _, size, content, _, _ = old
        if self.replaced is not None and self.limit_bytes:
            self.replaced.add(self.next_version, (version,), (content,), size)

    def add_writes(
        self, row: WritesRow, old_versions: Sequence[int], old_contents: Sequence[Content], growth_bytes: int
    ) -> None:
        """Add writes of at most `PART_BYTES` each, with what they have replaced and how much larger they are."""
        names, contents, sizes, clock_us, deadlines, clients = row
        size, count, version = sum(sizes), len(names), self.next_version
        if size > PART_BYTES or count > WRITES_MAX:  # A row has to fit into a chunk of a snapshot.
            assert contents is not None, "the writes are new"
            for half in (slice(count // 2), slice(count // 2, None)):
                row = names[half], contents[half], sizes[half], clock_us, deadlines[half], clients[half]
                growth_bytes = sum(sizes[half]) - sum(map(size_of, old_contents[half]))
                self.add_writes(row, old_versions[half], old_contents[half], growth_bytes)
            return
        if self.run_of:
            for name in self.run_of.keys() & names:
                self._end_run(name)
        self.next_version = version + count
        if self.limit_bytes:  # Every batch passes through here, so `_add` is inlined.
            self.rows.append(row)
            self._starts.append(version)
            self.kept_bytes += size + CHANGE_BYTES * count
            if self.replaced is not None:
                self.replaced.add(version, old_versions, tuple(old_contents), size - growth_bytes)

    def add_write(self, name: Name, file: File, clock_us: int, client: bytes) -> None:
        """Add a change that has given a file new content."""
        self._end_run(name)
        row = (int(EventKind.WRITE), name, file.content, 0, file.size, file.deadline_us, clock_us, client)
        self._add(row, file.size + _extra_bytes(name))

    def add_append(self, name: Name, file: File, start: int, clock_us: int, client: bytes) -> None:
        """Add an append that has led to this file, whose size was ``start`` before."""
        if not self.limit_bytes:
            self.next_version += 1
            return
        number = self.run_of.setdefault(name, self.next_version)
        run = self.runs.get(number)
        run_start = start if run is None else run.start
        self.runs[number] = Run(file.content, run_start, file.size, self.next_version, is_current=True)
        row = (int(EventKind.APPEND), name, number, start, file.size, file.deadline_us, clock_us, client)
        self._add(row, file.size - start + _extra_bytes(name))

    def add_removal(self, kind: EventKind, name: Name, clock_us: int, client: bytes = b"") -> None:
        """Add a deletion or an expiry."""
        self._end_run(name)
        self._add((int(kind), name, b"", 0, 0, 0, clock_us, client), _extra_bytes(name))

    def share_content(self, name: Name, version: int, content: Content) -> None:
        """Share the content of a file with this version again, after it was replaced by equal content."""
        place = bisect_right(self._starts, version) - 1
        row = self.rows[place] if place >= self._gone else None
        if (number := self.run_of.get(name)) is not None:
            self.runs[number] = self.runs[number]._replace(content=content)
        elif row is not None and len(row) != WRITES_FIELDS and isinstance(row[2], tuple):
            self.rows[place] = (*row[:2], content, *row[3:])

    def _add(self, row: ChangeRow, size: int) -> None:
        if self.limit_bytes:
            self.rows.append(row)
            self._starts.append(self.next_version)
            self.kept_bytes += size + CHANGE_BYTES
        self.next_version += 1

    def _end_run(self, name: Name) -> None:
        number = self.run_of.pop(name, None)
        if number is not None:
            self._replace_run(number, self.runs[number]._replace(is_current=False))

    def _replace_run(self, number: int, run: Run) -> None:
        self.kept_bytes += run.cost - self.runs[number].cost
        self.runs[number] = run

    def next_trim_us(self) -> int | None:
        """Return when `trim` has to be called even if nothing changes; None if never."""
        if self.replaced is None or self.replaced.size_bytes <= self.limit_bytes + self.kept_bytes:
            return None
        row = self.rows[self._gone]
        return (row[3] if len(row) == WRITES_FIELDS else row[6]) + GRACE_US

    def trim(self, clock_us: int, last_version: int = 0) -> None:
        """Drop what exceeds the limits at this time, and all content up to a version. Call this after every batch."""
        if not self.limit_bytes:
            self.restart(self.next_version)  # A snapshot may have brought changes from before, or from another server.
            return
        rows, replaced = self.rows, self.replaced
        while (
            self.kept_bytes > self.limit_bytes
            or self.first_with_content <= last_version
            or (
                replaced is not None
                and replaced.size_bytes > self.limit_bytes  # This saves a call for most batches.
                and (self.next_trim_us() or clock_us + 1) <= clock_us
            )
        ):
            row = rows[self._gone]
            if len(row) == WRITES_FIELDS:
                names, _, sizes, written_us, deadlines, clients = row
                rows[self._gone] = names, None, sizes, written_us, deadlines, clients
                self.kept_bytes -= sum(sizes) + CHANGE_BYTES * len(sizes)
                self.first_with_content += len(sizes)
            else:
                self._drop_content(self._gone, row)
                self.first_with_content += 1
            self._gone += 1
            if replaced is not None:
                replaced.drop_before(self.first_with_content)
        if self._gone < ROWS_DROPPED:
            return
        known = min(self._gone, bisect_right(self._starts, self.next_version - self.changes_min) - 1)
        if known >= ROWS_DROPPED:
            del self.rows[:known], self._starts[:known]
            self._gone -= known
            self.first_version = self._start(0)
            self._trim_transactions()

    def _trim_transactions(self) -> None:
        if self.transactions is not None:
            self.transactions.drop_before(self.first_version)

    def _start(self, row: int) -> int:
        return self._starts[row] if row < len(self._starts) else self.next_version

    def _drop_content(self, place: int, row: ChangeRow) -> None:
        what, name, content, start, end, *others = row
        self.kept_bytes -= CHANGE_BYTES + _extra_bytes(name)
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

    def changes(self, start: int, end: int) -> Iterator[Event]:
        """Yield the changes from version ``start``, which must not be before `first_version`, to before ``end``."""
        for place in range(max(bisect_right(self._starts, start) - 1, 0), len(self.rows)):
            row, version = self.rows[place], self._starts[place]
            if version >= end:
                return
            if len(row) == WRITES_FIELDS:
                names, contents, sizes, clock_us, deadlines, clients = row
                for offset in range(max(start - version, 0), min(end - version, len(names))):
                    yield Event(
                        version + offset,
                        EventKind.WRITE,
                        names[offset],
                        sizes[offset],
                        deadlines[offset] if deadlines else 0,
                        clock_us,
                        clients[offset] if clients else b"",
                        None if contents is None else contents[offset],
                    )
            elif version >= start:
                kind, name, content, begin, until, deadline_us, clock_us, client = row
                if isinstance(content, int):
                    content = part_of(self.runs[content].content, begin, until)
                yield Event(version, _KINDS[kind], name, until - begin, deadline_us, clock_us, client, content)

    def file(self, version: int) -> File | None:
        """Return a file as a change from `first_with_content` on left it, without attributes; None if it removed it."""
        row = self.rows[bisect_right(self._starts, version) - 1]
        if len(row) != WRITES_FIELDS and isinstance(row[2], int):
            return File(version, row[5], row[4], part_of(self.runs[row[2]].content, 0, row[4]))
        (event,) = self.changes(version, version + 1)
        if event.kind in (EventKind.DELETE, EventKind.EXPIRE):
            return None
        assert event.content is not None, "its content is kept"
        return File(version, event.deadline_us, event.size, event.content)

    def content(self, version: int) -> Content | None:
        """Return the content of a file as a change left it; None if that isn't kept, or if it removed the file."""
        if not self.first_with_content <= version < self.next_version:
            return None
        place = bisect_right(self._starts, version) - 1
        row = self.rows[place]
        if len(row) == WRITES_FIELDS and row[1] is not None:
            return row[1][version - self._starts[place]]
        file = self.file(version)
        return None if file is None else file.content

    def replaced_file(self, name: Name, version: int) -> File | None:
        """Return a version from before `first_with_content` if a later change has replaced it, without attributes."""
        if self.replaced is not None and 0 < version < self.first_with_content:
            for change, content in self.replaced.find(version):
                if next(self.changes(change, change + 1)).name == name:
                    return File(version, 0, size_of(content), content)
        return None

    def replaced_version(self, name: Name) -> int:
        """Return the version of a file that `replaced_file` finds; 0 if there is none. This searches all rows."""
        if self.replaced is not None:
            for place, row in enumerate(islice(self.rows, self._gone, None), self._gone):
                if name in row[0] if len(row) == WRITES_FIELDS else name == row[1]:
                    offset = row[0].index(name) if len(row) == WRITES_FIELDS else 0
                    version = self.replaced.replaced_by(self._starts[place] + offset)
                    return version if version < self.first_with_content else 0
        return 0

    # Snapshots

    def copy(self) -> History:
        """Return a copy, which takes some milliseconds at most."""
        copy = History(self.limit_bytes, self.changes_min)
        copy.begin_loading(self.next_version, self.first_version, self.first_with_content)
        copy.rows, copy._starts, copy._gone = self.rows.copy(), self._starts.copy(), self._gone
        copy.runs, copy.run_of = self.runs.copy(), self.run_of.copy()
        copy.kept_bytes = self.kept_bytes
        copy.transactions = self.transactions and self.transactions.copy()
        copy.replaced = self.replaced and self.replaced.copy()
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
            self.kept_bytes += CHANGE_BYTES + _extra_bytes(row[1]) + (0 if isinstance(row[2], int) else row[4] - row[3])
        self._gone += version < self.first_with_content

    def check_loaded(self) -> None:
        """Raise ValueError unless all changes are there, with their runs."""
        numbers = {row[2] for row in self.rows if len(row) != WRITES_FIELDS and isinstance(row[2], int)}
        changes = sum(len(row[0]) if len(row) == WRITES_FIELDS else 1 for row in self.rows)
        if changes != self.next_version - self.first_version or not numbers <= self.runs.keys():
            raise ValueError("the history is incomplete")
