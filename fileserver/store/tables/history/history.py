"""The most recent changes with their contents, the same on every server.

Theory of operation
    Every version is one change, so the history is a row without gaps, and a version tells a change's place in it.

    The history shares content with the files. Small content that a change has written is one ``bytes`` object in both.
    Appends, copies, renames and large content are in *runs* (:mod:`fileserver.store.tables.history.runs`).

    Most changes are plain writes that come in batches. They are kept by batch, as a :data:`WritesRow`, which costs
    next to nothing. Every other change is a row of its own.

    There are two budgets, each of `limit_bytes`, so that large content never displaces small content:

    * Changes and their small content. The oldest changes go first, except that the last `changes_min` are always
      known.
    * Large content that no file has any more. The run that has ended first goes first, and its changes stay.

    What patches have replaced has a third, smaller budget, so that a busy database displaces neither.

    Content that exceeds a budget by itself isn't kept at all. All of this follows from the log alone, so it is the same
    on every server.

    Each row also has the content that its changes have replaced or removed, so a version stays readable after its own
    change has gone. Nearly every write replaces something, and hardly any of that is ever read. So there is no index to
    maintain: the replaced versions are packed into one byte string, which a read searches.

    Replaced content stays as long as its row, unless it is large and its run goes earlier. Small replaced content may
    exceed the content of the changes, much of which it shares, by the limit. Beyond that, changes go too, but only
    after `GRACE_US`: otherwise watchers would miss a large deletion.

    Before `separate_large`, which comes with cluster version 3, only appends make runs, and all content is small.

Invariants
    ``first_version <= first_with_content``. The changes from ``first_version`` on are kept. None before
    ``first_with_content`` has its content; a later one lacks it only for the reasons above, or after `forget_deleted`
    or a purge. Both are the first versions of rows. No run outlasts the last change that refers to it.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice, repeat, takewhile
from struct import Struct
from typing import Final, TypeAlias

import attrs

from fileserver.model.contents import PIECE_BYTES, Content, pieces_of, size_of
from fileserver.model.events import Event, EventKind
from fileserver.model.files import SHORT_NAME_BYTES_MAX, File, Name
from fileserver.store.tables.files.stored_file import StoredFile
from fileserver.store.tables.history.runs import PIECE_BYTES_MIN, Run, RunTable
from fileserver.store.tables.history.transaction_spans import TransactionSpans

HISTORY_BYTES_DEFAULT: Final = 64 << 20
CHANGES_MIN: Final = 1000
CHANGE_BYTES: Final = 150
"""What a change takes besides its content, about."""
GRACE_US: Final = 5_000_000
EDITED_SHARE: Final = 8
"""The budget for what patches have replaced is this part of the limit."""
WRITES_MAX: Final = 256
"""The most changes in one row."""
ROWS_DROPPED: Final = 256
"""Old rows are dropped together, because that moves all others."""
WRITES_FIELDS: Final = 6
"""The length of a `WritesRow`, which tells it from a `ChangeRow`."""
_NAMES_PER_ROW: Final = 10
"""Looking at a row takes as long as comparing this many names."""
_NAMES_PER_STEP: Final = 1000
_KINDS: Final = {int(kind): kind for kind in EventKind}
_VERSIONS: Final = tuple(Struct(f">{count}Q") for count in range(WRITES_MAX + 1))
"""The packed form of each number of versions. Big-endian, because a search is fastest if the last byte varies most."""
_VERSION_BYTES: Final = _VERSIONS[1].size

ChangeRow: TypeAlias = tuple[int, Name, Content | int | None, int, int, int, int, bytes]
"""Kind, name, content, start, end, deadline, clock, client.

The content may be the number of a run, of which the change's own slice is from start to end. It is None when it is
gone. Rows are plain tuples for the same reason as :data:`fileserver.store.tables.files.stored_file.StoredFile`.
"""
WritesRow: TypeAlias = tuple[
    tuple[Name, ...], tuple[Content | None, ...] | None, tuple[int, ...], int, tuple[int, ...], tuple[bytes, ...]
]
"""Names, content, sizes, clock, deadlines and clients of consecutive writes. The last two may be empty if all are."""
Row: TypeAlias = ChangeRow | WritesRow
_Replaced: TypeAlias = tuple[tuple[Content, ...], int]
"""The content that each change of a row has replaced, and the sum of its sizes."""
_NOTHING: Final[_Replaced] = (), 0


def _changes_in(row: Row) -> int:
    return len(row[0]) if len(row) == WRITES_FIELDS else 1


def _cost_of(row: ChangeRow) -> int:
    """Return what a change takes, without its run. Names in a `WritesRow` are short, and part of `CHANGE_BYTES`."""
    _, name, content, start, end, _, _, _ = row
    own_bytes = 0 if content is None or isinstance(content, int) else end - start
    return CHANGE_BYTES + max(len(name) - SHORT_NAME_BYTES_MAX, 0) + own_bytes


def _writes_in(row: WritesRow, first_version: int, start: int = 0, end: int = WRITES_MAX) -> Iterator[Event]:
    """Yield the changes of a row from the offset ``start`` to before ``end``."""
    names, contents, sizes, clock_us, deadlines, clients = row
    for offset in range(start, min(end, len(names))):
        yield Event(
            first_version + offset,
            EventKind.WRITE,
            names[offset],
            sizes[offset],
            deadlines[offset] if deadlines else 0,
            clock_us,
            clients[offset] if clients else b"",
            None if contents is None else contents[offset],
        )


@attrs.define(eq=False, repr=False)
class History:
    """The changes of one store. The attributes are for reading only."""

    limit_bytes: int = HISTORY_BYTES_DEFAULT
    """How much small content is kept, and also how much large content; 0 to keep no history."""
    changes_min: int = CHANGES_MIN
    """How many of the last changes are known in any case."""
    first_version: int = attrs.field(default=1, init=False)
    """The oldest change that is known."""
    first_with_content: int = attrs.field(default=1, init=False)
    next_version: int = attrs.field(default=1, init=False)
    _rows_bytes: int = attrs.field(default=0, init=False)
    """What the changes from `first_with_content` on take, without their runs."""
    rows: list[Row] = attrs.field(factory=list, init=False)
    _starts: list[int] = attrs.field(factory=list, init=False)
    """The first version of each row."""
    _replaced: list[_Replaced] = attrs.field(factory=list, init=False)
    """What each row has replaced."""
    _replaced_versions: bytearray = attrs.field(factory=bytearray, init=False)
    """The version that each change from `first_version` on has replaced; 0 for none."""
    replaced_bytes: int = attrs.field(default=0, init=False)
    """The size of the replaced content, without runs."""
    _gone: int = attrs.field(default=0, init=False)
    """How many of the first rows have no content any more."""
    runs: RunTable = attrs.field(factory=RunTable, init=False)
    replaced_runs: dict[int, tuple[int, int]] = attrs.field(factory=dict, init=False)
    """By change: the run and the size of what it has replaced, if its row has empty content instead."""
    transactions: TransactionSpans | None = attrs.field(default=None, init=False)
    """None until `record_transactions`."""
    keeps_replaced: bool = attrs.field(default=False, init=False)
    purged: dict[int, int] = attrs.field(factory=dict, init=False)
    """Versions that an admin has removed, which mustn't be read from here either; each with the next change then."""

    @property
    def kept_bytes(self) -> int:
        """What the changes and their small content take."""
        return self._rows_bytes + self.runs.small_bytes

    @property
    def size_bytes(self) -> int:
        """About what the whole history takes. Replaced content is mostly that of earlier changes."""
        return max(self.kept_bytes, self.replaced_bytes) + self.runs.large_bytes + self.runs.edited_bytes

    # Recording. Each method gives the change the next version.

    def restart(self, version: int) -> None:
        """Forget everything; the next change has this version."""
        self.rows.clear()
        self._starts.clear()
        self._replaced.clear()
        self._replaced_versions.clear()
        self._gone = 0
        self.runs = RunTable(self.runs.separates_large, self.runs.last_number)
        self.replaced_runs.clear()
        self.purged.clear()
        self._rows_bytes = self.replaced_bytes = 0
        self.first_version = self.first_with_content = self.next_version = version
        self._trim_transactions()

    def record_transactions(self) -> None:
        """Record transactions from now on, unless that is done already. All earlier changes count as one."""
        if self.transactions is None:
            self.transactions = TransactionSpans()
            self.transactions.add(self.first_version, self.next_version - 1)

    def keep_replaced(self) -> None:
        """Keep replaced content from now on."""
        self.keeps_replaced = True

    def separate_large(self, version_of: Callable[[Name], int]) -> None:
        """Give large content its own budget, unless it has one. ``version_of`` returns 0 if there is no such file."""
        if self.runs.separates_large:
            return
        earlier = self.runs
        runs = self.runs = RunTable(separates_large=True, last_number=earlier.last_number)
        for number, run in earlier.by_number.items():
            runs.add(run, number)
        for place, row in enumerate(islice(self.rows, self._gone, None), self._gone):
            if len(row) != WRITES_FIELDS and isinstance(row[2], tuple):
                version, name, size = self._starts[place], row[1], row[4]
                owner = name if version_of(name) == version else None
                number = runs.add(Run(row[2], size, size, version, owner))
                self.rows[place] = (*row[:2], number, *row[3:])
                self._rows_bytes -= size
        ropes = [
            (change, content)
            for first, (contents, _) in zip(self._starts, self._replaced, strict=True)
            if tuple in map(type, contents)
            for change, content in enumerate(contents, first)
            if isinstance(content, tuple)
        ]
        for change, content in ropes:
            version, size = self._take_replaced(change), size_of(content)
            number = self._run_with(version) or runs.add(Run(content, size, size, change, None))
            runs.replace(number, runs.by_number[number]._replace(last_version=change))
            self.replaced_runs[change] = number, size

    def add_replaced(self, name: Name, old: StoredFile, run: int = 0) -> None:
        """Note that the next change replaces or removes a file. ``run`` is from `detach`, if its content has moved."""
        version, _, size, content, _, _ = old
        if not self.keeps_replaced or not self.limit_bytes or not (run or self._fits(size)):
            return
        if not run and self.runs.is_large(content):
            run = self.runs.of_file(name, content, size, self.next_version)
        if run:
            self.runs.refer_to(run, self.next_version)
            self.replaced_runs[self.next_version] = run, size
            content, size = b"", 0
        self._replaced.append(((content,), size))
        self._replaced_versions += _VERSIONS[1].pack(version)
        self.replaced_bytes += size

    def add_writes(
        self, row: WritesRow, old_versions: Sequence[int], old_sizes: Sequence[int], old_contents: Sequence[Content]
    ) -> None:
        """Add writes of at most `PIECE_BYTES` each, with what they have replaced."""
        names, contents, sizes, clock_us, deadlines, clients = row
        size, count, version = sum(sizes), len(names), self.next_version
        if size > PIECE_BYTES or count > WRITES_MAX:  # A row has to fit into a chunk of a snapshot.
            assert contents is not None, "the writes are new"
            for half in (slice(count // 2), slice(count // 2, None)):
                row = names[half], contents[half], sizes[half], clock_us, deadlines[half], clients[half]
                self.add_writes(row, old_versions[half], old_sizes[half], old_contents[half])
            return
        charged_bytes, old_bytes = size + CHANGE_BYTES * count, sum(old_sizes)
        may_not_fit = charged_bytes + old_bytes > self.limit_bytes > 0
        if self.runs.separates_large and (may_not_fit or tuple in map(type, old_contents)):
            self._add_one_by_one(row, map(File, old_versions, repeat(0), old_sizes, old_contents))
            return
        if self.runs.current:
            for name in self.runs.current.keys() & names:
                self._end_run(name)
        self.next_version = version + count
        if self.limit_bytes:  # Every batch passes through here, so `_add` is inlined.
            self.rows.append(row)
            self._starts.append(version)
            self._rows_bytes += charged_bytes
            self._replaced_versions += _VERSIONS[count].pack(*old_versions)
            if self.keeps_replaced:
                self._replaced.append((tuple(old_contents), old_bytes))
                self.replaced_bytes += old_bytes
            else:
                self._replaced.append(_NOTHING)

    def _add_one_by_one(self, row: WritesRow, replaced: Iterable[File]) -> None:
        for event, old in zip(_writes_in(row, 0), replaced, strict=True):
            assert event.content is not None, "the writes are new"
            if old.version:
                self.add_replaced(event.name, old)
            file = File(self.next_version, event.deadline_us, event.size, event.content)
            self.add_write(event.name, file, event.clock_us, event.client)

    def add_write(self, name: Name, file: File, clock_us: int, client: bytes) -> None:
        """Add a change that has given a file new content."""
        content = file.content if self._fits(file.size) else None
        if content is not None and self.runs.is_large(content):
            self.add_link(name, file, clock_us, client)
            return
        self._end_run(name)
        self._add((int(EventKind.WRITE), name, content, 0, file.size, file.deadline_us, clock_us, client))

    def add_link(self, name: Name, file: File, clock_us: int, client: bytes, run: int = 0) -> None:
        """Add a write whose content costs nothing while the file has it. ``run`` is from `detach`, for a move."""
        self._end_run(name)
        if run:
            self.runs.refer_to(run, self.next_version, name)
        elif self.limit_bytes:
            run = self.runs.of_file(name, file.content, file.size, self.next_version)
        self._add((int(EventKind.WRITE), name, run, 0, file.size, file.deadline_us, clock_us, client))

    def detach(self, name: Name, file: File) -> int:
        """Take the run from a file whose content moves to another version, and return it for `add_link`."""
        if not self.limit_bytes:
            return 0
        self.runs.of_file(name, file.content, file.size, self.next_version)
        return self.runs.current.pop(name)

    def add_append(self, name: Name, file: File, start: int, clock_us: int, client: bytes) -> None:
        """Add an append that has led to this file, whose size was ``start`` before."""
        runs, number = self.runs, None
        if self.limit_bytes and self._fits(file.size - start):
            number = runs.of_file(name, file.content, start, self.next_version)
            runs.replace(number, Run(file.content, runs.by_number[number].start, file.size, self.next_version, name))
        elif (run := runs.current.get(name)) is not None:
            runs.replace(run, runs.by_number[run]._replace(content=file.content, start=file.size, end=file.size))
        self._add((int(EventKind.APPEND), name, number, start, file.size, file.deadline_us, clock_us, client))

    def add_edit(self, name: Name, old: File, new: File, own_bytes: int, clock_us: int, client: bytes) -> None:
        """Add a change that has kept some of a file's content. Only the old version holds ``own_bytes``."""
        own_bytes += PIECE_BYTES_MIN * len(pieces_of(old.content))
        if own_bytes > self.limit_bytes // EDITED_SHARE:
            self.add_replaced(name, old)
            self.add_write(name, new, clock_us, client)
            return
        runs, number = self.runs, self.detach(name, old)
        self.add_replaced(name, old, number)
        self.add_link(name, new, clock_us, client)
        ended = runs.by_number[number]._replace(name=None, successor=runs.current[name], own_bytes=own_bytes)
        runs.replace(number, ended)

    def note_compacted(self, name: Name, content: Content, freed_bytes: int) -> None:
        """Share a file's content again after it was replaced by equal content. Earlier versions hold what is freed."""
        runs = self.runs
        if (number := runs.current.get(name)) is not None:
            runs.replace(number, runs.by_number[number]._replace(content=content))
            if (earlier := runs.predecessors.get(number)) is not None:
                run = runs.by_number[earlier]
                runs.replace(earlier, run._replace(own_bytes=run.own_bytes + freed_bytes))

    def add_removal(self, kind: EventKind, name: Name, clock_us: int, client: bytes = b"") -> None:
        """Add a deletion or an expiry."""
        self._end_run(name)
        self._add((int(kind), name, b"", 0, 0, 0, clock_us, client))

    def share_content(self, name: Name, version: int, content: Content) -> None:
        """Share the content of a file with this version again, after it was replaced by equal content."""
        place = bisect_right(self._starts, version) - 1
        row = self.rows[place] if place >= self._gone else None
        if (number := self.runs.current.get(name)) is not None:
            self.runs.replace(number, self.runs.by_number[number]._replace(content=content))
        elif row is not None and len(row) != WRITES_FIELDS and isinstance(row[2], tuple):
            self.rows[place] = (*row[:2], content, *row[3:])

    def _add(self, row: ChangeRow) -> None:
        if self.limit_bytes:
            self._append(row, self.next_version)
            self._rows_bytes += _cost_of(row)
        self.next_version += 1

    def _append(self, row: Row, version: int) -> None:
        self.rows.append(row)
        self._starts.append(version)
        if len(self._replaced) < len(self.rows):  # Otherwise `add_replaced` has begun this row.
            self._replaced.append(_NOTHING)
            self._replaced_versions += bytes(_VERSION_BYTES * _changes_in(row))

    def _fits(self, size: int) -> bool:
        """Return whether content can be kept without displacing everything else, and then itself."""
        return size + CHANGE_BYTES <= self.limit_bytes or not self.runs.separates_large

    def _run_with(self, version: int) -> int:
        """Return the run that has the content of a change; 0 if there is none."""
        if version < self.first_with_content:
            return 0
        row = self.rows[bisect_right(self._starts, version) - 1]
        is_in_run = len(row) != WRITES_FIELDS and isinstance(row[2], int) and row[2] in self.runs.by_number
        return row[2] if is_in_run else 0  # type: ignore[return-value]

    def _end_run(self, name: Name) -> None:
        runs = self.runs
        if (number := runs.current.get(name)) is None:
            return
        run = runs.by_number[number]
        if self._fits(run.end):
            runs.replace(runs.current.pop(name), run._replace(name=None))
        else:
            runs.remove(number)

    # Forgetting

    def next_trim_us(self) -> int | None:
        """Return when `trim` has to be called even if nothing changes; None if never."""
        if self.replaced_bytes <= self.limit_bytes + self.kept_bytes:
            return None
        row = self.rows[self._gone]
        return (row[3] if len(row) == WRITES_FIELDS else row[6]) + GRACE_US

    def trim(self, clock_us: int, last_version: int = 0) -> None:
        """Drop what exceeds the limits at this time. Call this after every batch.

        Large content that was replaced or removed up to ``last_version`` goes in any case.
        """
        if not self.limit_bytes:
            self.restart(self.next_version)  # A snapshot may have brought changes from before, or from another server.
            return
        runs = self.runs
        if runs.large_bytes:
            runs.trim_large(self.limit_bytes, last_version)
        if runs.edited_bytes:
            runs.trim_edited(self.limit_bytes // EDITED_SHARE)
        rows, replaced = self.rows, self._replaced
        while (
            self._rows_bytes + runs.small_bytes > self.limit_bytes
            or (self.first_with_content <= last_version and not self.runs.separates_large)
            or (
                self.replaced_bytes > self.limit_bytes  # This saves a call for most batches.
                and (self.next_trim_us() or clock_us + 1) <= clock_us
            )
        ):
            row = rows[self._gone]
            if len(row) == WRITES_FIELDS:
                names, _, sizes, written_us, deadlines, clients = row
                rows[self._gone] = names, None, sizes, written_us, deadlines, clients
                self._rows_bytes -= sum(sizes) + CHANGE_BYTES * len(sizes)
                self.first_with_content += len(sizes)
                if self.replaced_runs:  # Writes from before `separate_large` may have some.
                    self._release_replaced(range(self.first_with_content - len(sizes), self.first_with_content))
            else:
                self._drop_content(self._gone, row)
                self.first_with_content += 1
            self.replaced_bytes -= replaced[self._gone][1]
            replaced[self._gone] = _NOTHING
            self._gone += 1
        if self._gone < ROWS_DROPPED:
            return
        known = min(self._gone, bisect_right(self._starts, self.next_version - self.changes_min) - 1)
        if known >= ROWS_DROPPED:
            del self.rows[:known], self._starts[:known], replaced[:known]
            del self._replaced_versions[: self._offset_of(self._start(0))]
            self._gone -= known
            self.first_version = self._start(0)
            self._trim_transactions()
            for version in [*takewhile(lambda each: self.purged[each] < self.first_version, self.purged)]:
                del self.purged[version]

    def _trim_transactions(self) -> None:
        if self.transactions is not None:
            self.transactions.drop_before(self.first_version)

    def _start(self, row: int) -> int:
        return self._starts[row] if row < len(self._starts) else self.next_version

    def _offset_of(self, change: int) -> int:
        return _VERSION_BYTES * (change - self.first_version)

    def _drop_content(self, place: int, row: ChangeRow) -> None:
        version = self._starts[place]
        self._rows_bytes -= _cost_of(row)
        if isinstance(row[2], int):
            self.runs.release(row[2], version, row[4])
        if version in self.replaced_runs:
            self._release_replaced((version,))
        self.rows[place] = (*row[:2], None, *row[3:])

    def _release_replaced(self, versions: Iterable[int]) -> None:
        for version in sorted(self.replaced_runs.keys() & versions):
            self.runs.release(self.replaced_runs.pop(version)[0], version)

    def purge(self, version: int, until: int) -> None:
        """Hide a version that the change ``until`` has replaced. Its content stays."""
        if self.limit_bytes and until >= self.first_with_content:
            self.purged[version] = self.next_version

    def drop_written(self, change: int, now: int) -> None:
        """Drop the content of a change for a purge at the version ``now``."""
        place = bisect_right(self._starts, change) - 1
        row = self.rows[place]
        if len(row) != WRITES_FIELDS and isinstance(row[2], int):
            self._drop_run(row[2], change, now)
        elif content := self.content(change):
            self._forget_write(change)
        elif content is not None:  # An empty file has no secret for which a watch would have to end.
            self.purged[change] = self.next_version

    def drop_replaced(self, change: int, now: int) -> None:
        """Drop what a change has replaced for a purge at the version ``now``."""
        version = self._take_replaced(change)
        _VERSIONS[1].pack_into(self._replaced_versions, self._offset_of(change), 0)
        if change in self.replaced_runs:
            self._drop_run(self.replaced_runs[change][0], version, now)

    def _drop_run(self, number: int, version: int, now: int) -> None:
        """Drop the run of a purged version. If a current file had the same bytes, only hide that version."""
        run = self.runs.by_number.get(number)
        if run is not None and run.name is None and run.last_version <= now:
            self.runs.remove(number)
        elif run is not None:
            self.purged[version] = self.next_version

    def deleted_bytes(self, change: int) -> int:
        """Return the size of the small content that is kept because a change has replaced or removed it."""
        return size_of(self._replaced_content(change) or b"")

    def forget_deleted(self, first_version: int, last_version: int) -> None:
        """Drop the small content that the deletions among these changes have removed."""
        for event in self.changes(max(first_version, self.first_with_content), last_version + 1):
            if event.kind is EventKind.DELETE and self.deleted_bytes(event.version):
                version = self._take_replaced(event.version)
                self.replaced_runs[event.version] = 0, 0  # No run has this number.
                if number := self._run_with(version):
                    self.runs.remove(number)
                elif version >= self.first_with_content:
                    self._forget_write(version)

    def _take_replaced(self, change: int) -> int:
        """Drop the content that a change has replaced, and return its version, which stays."""
        place, taken_bytes = bisect_right(self._starts, change) - 1, self.deleted_bytes(change)
        (contents, size), offset = self._replaced[place], change - self._starts[place]
        self._replaced[place] = (*contents[:offset], b"", *contents[offset + 1 :]), size - taken_bytes
        self.replaced_bytes -= taken_bytes
        return self.replaced_by(change)

    def _forget_write(self, version: int) -> None:
        place = bisect_right(self._starts, version) - 1
        row, offset = self.rows[place], version - self._starts[place]
        if len(row) != WRITES_FIELDS:
            self.rows[place] = emptied = (*row[:2], None, *row[3:])
            self._rows_bytes += _cost_of(emptied) - _cost_of(row)
        else:  # The row stays charged as a whole.
            assert row[1] is not None, "the change has its content"
            self.rows[place] = (row[0], (*row[1][:offset], None, *row[1][offset + 1 :]), *row[2:])

    # Reading

    def changes(self, start: int, end: int) -> Iterator[Event]:
        """Yield the changes from version ``start``, which must not be before `first_version`, to before ``end``."""
        for place in range(max(bisect_right(self._starts, start) - 1, 0), len(self.rows)):
            row, version = self.rows[place], self._starts[place]
            if version >= end:
                return
            if len(row) == WRITES_FIELDS:
                yield from _writes_in(row, version, max(start - version, 0), end - version)
            elif version >= start:
                kind, name, content, begin, until, deadline_us, clock_us, client = row
                if isinstance(content, int):
                    content = self.runs.slice(content, begin, until)
                yield Event(version, _KINDS[kind], name, until - begin, deadline_us, clock_us, client, content)

    def changes_of(self, name: Name) -> Iterator[tuple[int, Event | None]]:
        """Yield the changes of a file with their versions, newest first, and None now and then during the search."""
        searched = 0
        for version, row in zip(reversed(self._starts), reversed(self.rows), strict=True):
            names = row[0] if len(row) == WRITES_FIELDS else row[1:2]
            if name in names:
                for change in reversed([version + at for at, each in enumerate(names) if each == name]):
                    yield change, next(self.changes(change, change + 1))
            searched += _NAMES_PER_ROW + len(names)
            if searched >= _NAMES_PER_STEP:
                searched = 0
                yield version, None

    def names_backwards(self, versions: range) -> Iterator[tuple[int, tuple[Name, ...]]]:
        """Yield the first version and the names of each row with content that has any of these changes."""
        first = max(bisect_right(self._starts, versions[0]) - 1, self._gone) if versions else len(self.rows)
        for place in reversed(range(first, bisect_right(self._starts, versions.stop - 1))):
            row = self.rows[place]
            yield self._starts[place], row[0] if len(row) == WRITES_FIELDS else row[1:2]

    def has_content(self, version: int) -> bool:
        """Return whether the content of a change is kept."""
        if not self.first_with_content <= version < self.next_version:
            return False
        place = bisect_right(self._starts, version) - 1
        row = self.rows[place]
        if len(row) == WRITES_FIELDS:
            return row[1] is not None and row[1][version - self._starts[place]] is not None
        return row[2] in self.runs.by_number if isinstance(row[2], int) else row[2] is not None

    def file(self, version: int) -> File | None:
        """Return a file as a change left it, without attributes; None if that isn't kept, or if it removed the file."""
        content = self.content(version)
        if content is None:
            return None
        return File(version, next(self.changes(version, version + 1)).deadline_us, size_of(content), content)

    def content(self, version: int) -> Content | None:
        """Return the content of what `file` returns."""
        if not self.first_with_content <= version < self.next_version:
            return None
        place = bisect_right(self._starts, version) - 1
        row = self.rows[place]
        if len(row) == WRITES_FIELDS:
            return None if row[1] is None else row[1][version - self._starts[place]]
        if isinstance(row[2], int):
            return self.runs.slice(row[2], 0, row[4])
        return row[2] if row[0] == EventKind.WRITE else None

    def replaced_file(self, name: Name, version: int) -> File | None:
        """Return a version whose own change lacks its content, if a later one has replaced it; without attributes."""
        if not 0 < version < self.next_version or self.has_content(version):
            return None
        for change in self.changes_replacing(name, version):
            run, size = self.replaced_runs.get(change, (None, 0))
            content = self._replaced_content(change) if run is None else self.runs.slice(run, 0, size)
            if content is not None:
                return File(version, 0, size_of(content), content)
        return None

    def changes_replacing(self, name: Name, version: int) -> Iterator[int]:
        """Yield the changes with content that have replaced or removed a version of a file."""
        pattern, offset = _VERSIONS[1].pack(version), -1
        # A match can straddle two versions, and after imports several changes can have replaced the same version.
        while (offset := self._replaced_versions.find(pattern, offset + 1)) >= 0:
            if offset % _VERSION_BYTES == 0:
                change = self.first_version + offset // _VERSION_BYTES
                if self.replaced_by(change) and next(self.changes(change, change + 1)).name == name:
                    yield change

    def replaced_version(self, name: Name) -> int:
        """Return the version of a file that `replaced_file` finds; 0 if there is none. This searches all rows."""
        for place, row in enumerate(islice(self.rows, self._gone, None), self._gone):
            if name in row[0] if len(row) == WRITES_FIELDS else name == row[1]:
                offset = row[0].index(name) if len(row) == WRITES_FIELDS else 0
                version = self.replaced_by(self._starts[place] + offset)
                return version if version < self.first_with_content and self.replaced_file(name, version) else 0
        return 0

    def replaced_by(self, change: int) -> int:
        """Return the version that a change has replaced; 0 if none is kept."""
        if self._replaced_content(change) is None:
            return 0
        return int(_VERSIONS[1].unpack_from(self._replaced_versions, self._offset_of(change))[0])

    def _replaced_content(self, change: int) -> Content | None:
        if change < self.first_with_content or not self.rows:
            return None
        place = bisect_right(self._starts, change) - 1
        contents, offset = self._replaced[place][0], change - self._starts[place]
        return contents[offset] if offset < len(contents) else None

    # Snapshots

    def copy(self) -> History:
        """Return a copy, which takes some milliseconds at most."""
        copy = History(self.limit_bytes, self.changes_min)
        copy.begin_loading(self.next_version, self.first_version, self.first_with_content)
        copy.rows, copy._starts, copy._gone = self.rows.copy(), self._starts.copy(), self._gone
        copy.runs, copy.replaced_runs, copy._rows_bytes = self.runs.copy(), self.replaced_runs.copy(), self._rows_bytes
        copy.transactions = self.transactions and self.transactions.copy()
        copy.purged = self.purged.copy()
        copy._replaced, copy._replaced_versions = self._replaced.copy(), self._replaced_versions.copy()
        copy.keeps_replaced, copy.replaced_bytes = self.keeps_replaced, self.replaced_bytes
        return copy

    def numbered_rows(self) -> Iterator[tuple[int, Row]]:
        """Return all rows with their first versions."""
        return zip(self._starts, self.rows, strict=True)

    def replaced_rows(self) -> Iterator[tuple[int, Sequence[int], tuple[Content, ...]]]:
        """Yield the first change of each row that keeps replaced versions, with these versions and their content."""
        for first, (contents, _) in zip(self._starts, self._replaced, strict=True):
            if contents:
                versions = _VERSIONS[len(contents)].unpack_from(self._replaced_versions, self._offset_of(first))
                yield first, versions, contents

    def begin_loading(self, next_version: int, first_version: int, first_with_content: int) -> None:
        """Set the versions of a history whose changes come from a snapshot."""
        self.next_version, self.first_version, self.first_with_content = next_version, first_version, first_with_content

    def load_row(self, row: Row) -> None:
        """Add the next row. Its run is there already if it needs one."""
        version = self._starts[-1] + _changes_in(self.rows[-1]) if self.rows else self.first_version
        self._append(row, version)
        if len(row) == WRITES_FIELDS:
            if row[1] is not None:
                self._rows_bytes += sum(row[2]) + CHANGE_BYTES * len(row[2])
        elif version >= self.first_with_content:
            self._rows_bytes += _cost_of(row)
        self._gone += version < self.first_with_content

    def load_replaced(self, change: int, versions: Sequence[int], contents: tuple[Content, ...]) -> None:
        """Add what the next changes of a loaded row have replaced. Raise ValueError or IndexError if there are none."""
        place, size = bisect_right(self._starts, change) - 1, sum(map(size_of, contents))
        earlier, earlier_bytes = self._replaced[place]
        is_next = self.first_with_content <= change == self._starts[place] + len(earlier)
        if not is_next or not len(earlier) < len(earlier + contents) <= min(_changes_in(self.rows[place]), WRITES_MAX):
            raise ValueError("replaced content doesn't match a row of the history")
        _VERSIONS[len(versions)].pack_into(self._replaced_versions, self._offset_of(change), *versions)
        self._replaced[place] = earlier + contents, earlier_bytes + size
        self.replaced_bytes += size

    def check_loaded(self) -> None:
        """Raise ValueError unless all changes are there, with their runs."""
        numbers = {row[2] for row in self.rows if len(row) != WRITES_FIELDS and isinstance(row[2], int)}
        changes = sum(map(_changes_in, self.rows))
        runs = self.runs
        has_runs = max(numbers, default=0) <= runs.last_number if runs.separates_large else numbers <= {*runs.by_number}
        if changes != self.next_version - self.first_version or not has_runs:
            raise ValueError("the history is incomplete")
