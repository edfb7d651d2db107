"""The history in a store's snapshot. :mod:`fileserver.store.formats.snapshot` describes the order of all chunks.

Theory of operation
    The chunks are CBOR arrays like all others:

    ====================  ============================================================================================
    ``HISTORY``           the fields of `_Head`
    ``SPANS``             the first and last versions of transactions, in turn
    ``IN_LINEAGES``       for each change whose replaced content is in a lineage: its version, the lineage and the size
    ``LINEAGE``           number, start, end and last version of an ended lineage, whose content is in the pieces
                          before. An edited lineage also has its successor and its cost
    ``CURRENT_LINEAGES``  the lineages that files still have: the names, and the same four fields as columns. A
                          snapshot with pages adds the contents: `SHARED`, a few bytes, or `IN_PLAIN` after a ``PLAIN``
    ``WRITES``            slots. A `WriteRun` has its fields in order. `OneChange` has kind, name, content or lineage,
                          start, end, deadline, clock and client. Earlier releases also wrote slots as ``CHANGES``
    ``REPLACED``          for consecutive changes of one slot: the first change, and a column for each field of
                          `Replaced`. The dates are packed. The last two columns are left out if they are empty
    ``SMALL_ROPES``       the pieces of each content that is `IN_PLAIN` in the next ``WRITES`` or ``REPLACED``; since
                          cluster version 4
    ====================  ============================================================================================

    Content isn't repeated. A slot has `SHARED` instead of content that a file still has, and ``REPLACED`` has null
    instead of content that a slot has. The exception is the lineages of files that may be packed: they aren't in order
    of name, so a start would decompress a page for each.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Container, Iterator, Sequence
from contextlib import suppress
from itertools import chain, count, groupby, islice, pairwise
from typing import Any, Final, NamedTuple

import cbor2

from fileserver.model.content.contents import (
    PIECE_BYTES,
    SHARED_BYTES_MIN,
    Content,
    Rope,
    content_of,
    is_small,
    pieces_of,
    size_of,
)
from fileserver.model.events import EventKind
from fileserver.model.files import File, Name, as_file
from fileserver.store.formats import snapshot_chunks as chunks
from fileserver.store.formats.columns import pack_numbers, unpack_numbers
from fileserver.store.formats.released import history as released
from fileserver.store.formats.shared_content import PieceReader, PieceWriter, encode_plain, encode_small
from fileserver.store.formats.snapshot_chunks import IN_PIECES, IN_PLAIN, SHARED, BadSnapshot, require_numbers
from fileserver.store.state import State
from fileserver.store.tables.history.history import History
from fileserver.store.tables.history.lineages import Lineage, LineageTable
from fileserver.store.tables.history.replaced import LOST_VERSION, Replaced, unpack_attributes
from fileserver.store.tables.history.slots import OneChange, Slot, WriteRun

_BOUNDS_PER_CHUNK: Final = 4096
_IN_LINEAGES_PER_CHUNK: Final = 1024
_LINEAGES_PER_CHUNK: Final = 64
"""Few enough for the longest names."""
_REPEATED_BYTES_MAX: Final = 256
_CHANGE_BYTES: Final = 60
"""The most that a change takes besides its name and content."""
_NO_CONTENT: Final = -3
"""Stands for the replaced content of an append."""


class _Head(NamedTuple):
    """The bounds of a history, and the totals that reveal whether it is complete. Older releases wrote fewer."""

    next_version: int
    first_version: int
    first_with_content: int
    lineages: int
    transactions: int | None = None
    replaced_bytes: int = 0
    last_lineage: int = 0
    in_lineages: int = 0
    first_with_lost_marks: int | None = None
    """Since cluster version 10. Earlier snapshots have no such marks."""


class _Group(NamedTuple):
    """What consecutive changes of one slot have replaced, by column."""

    first_change: int
    versions: Sequence[int]
    fields: Sequence[Any]
    """The content, or what stands for it."""
    dates: Sequence[int]
    attributes: Sequence[bytes]
    """Empty if no replaced version has attributes."""


def history_chunks(
    history: History, current_versions: Container[int], writer: PieceWriter, *, has_pages: bool, has_lost_versions: bool
) -> Iterator[bytes]:
    """Encode a history. The changes with ``current_versions`` share their contents with files."""
    lineages = history.lineages
    replaced = history.replaced
    bounds = history.transactions.bounds
    head = _Head(
        next_version=history.next_version,
        first_version=history.first_version,
        first_with_content=history.first_with_content,
        lineages=len(lineages.by_number),
        transactions=len(bounds) // 2,
        replaced_bytes=replaced.size_bytes,
        last_lineage=lineages.last_number,
        in_lineages=len(replaced.in_lineages),
        first_with_lost_marks=history.first_with_lost_marks,
    )
    head_fields = head if has_lost_versions else head[: _Head._fields.index("first_with_lost_marks")]
    yield cbor2.dumps((chunks.HISTORY, *head_fields))
    yield from chunks.item_chunks(chunks.SPANS, bounds, _BOUNDS_PER_CHUNK)
    in_lineages = ((change, *place) for change, place in replaced.in_lineages.items())
    while some := [*islice(in_lineages, _IN_LINEAGES_PER_CHUNK)]:
        yield cbor2.dumps((chunks.IN_LINEAGES, *chain.from_iterable(some)))
    yield from _lineage_chunks(lineages, writer, has_pages=has_pages)
    yield from _slot_chunks(history, current_versions)
    yield from _replaced_chunks(history, writer, has_lost_versions=has_lost_versions)


def _lineage_chunks(lineages: LineageTable, writer: PieceWriter, *, has_pages: bool) -> Iterator[bytes]:
    for is_current, group in groupby(lineages.by_number.items(), lambda item: item[1].name is not None):
        if is_current:
            current = ((it.name, it.content, number, it.start, it.end, it.last_version) for number, it in group)
            while some := [*islice(current, _LINEAGES_PER_CHUNK)]:
                names, contents, *columns = zip(*some, strict=True)
                fields: list[Any] = [names, *map(pack_numbers, columns)]
                ropes: list[Any] = []
                if has_pages:
                    repeated = [each if _is_cheap_to_repeat(each, writer) else SHARED for each in contents]
                    fields.append(_without_ropes(repeated, ropes))
                if ropes:
                    yield cbor2.dumps((chunks.PLAIN, *encode_plain(ropes)))
                yield cbor2.dumps((chunks.CURRENT_LINEAGES, *fields))
        else:
            for number, ended in group:
                yield from chunks.piece_chunks(pieces_of(ended.content) if ended.content else (), writer)
                edited = (ended.successor, ended.own_bytes) if ended.successor else ()
                yield cbor2.dumps((chunks.LINEAGE, number, ended.start, ended.end, ended.last_version, *edited))


def _is_cheap_to_repeat(content: Content, writer: PieceWriter) -> bool:
    if isinstance(content, bytes):
        return len(content) <= _REPEATED_BYTES_MAX
    return writer.is_plain(content)


def _rope_bytes(rope: Rope) -> int:
    """Return the most that a rope takes in a chunk."""
    return sum([_CHANGE_BYTES + (len(piece) if type(piece) is bytes else 0) for piece in rope])


def _without_ropes(fields: Sequence[Any], ropes: list[Rope]) -> Sequence[Any]:
    """Return a column with `IN_PLAIN` for each rope, and add these to ``ropes``."""
    if tuple not in map(type, fields):
        return fields
    ropes += [each for each in fields if type(each) is tuple]
    return [IN_PLAIN if type(each) is tuple else each for each in fields]


def _after_ropes(ropes: list[Rope], chunk: bytes) -> Iterator[bytes]:
    """Yield a chunk after its ropes, and empty the list of these."""
    if ropes:
        yield cbor2.dumps((chunks.SMALL_ROPES, *map(encode_small, ropes)))
        ropes.clear()
    yield chunk


def _slot_chunks(history: History, current_versions: Container[int]) -> Iterator[bytes]:
    slots: list[Sequence[Any]] = []
    ropes: list[Rope] = []
    chunk_bytes = 0
    for versions, slot in zip(history.versions_by_slot(), history.slots(), strict=True):
        fields, size_bytes, own_ropes = _encode_slot(versions, slot, current_versions)
        if slots and chunk_bytes + size_bytes > PIECE_BYTES:
            yield from _after_ropes(ropes, cbor2.dumps((chunks.WRITES, *slots)))
            slots = []
            chunk_bytes = 0
        slots.append(fields)
        ropes += own_ropes
        chunk_bytes += size_bytes
    if slots:
        yield from _after_ropes(ropes, cbor2.dumps((chunks.WRITES, *slots)))


def _encode_slot(
    versions: range, slot: Slot, current_versions: Container[int]
) -> tuple[Sequence[Any], int, list[Rope]]:
    """Return a slot as it goes into a chunk, its size, and its ropes."""
    ropes: list[Rope] = []
    if isinstance(slot, WriteRun):
        names, contents, sizes, clock_us, deadlines, clients = slot
        optional = (deadlines, clients) if deadlines or clients else ()
        column: Sequence[Any] | None = contents
        if contents:
            by_version = enumerate(contents, versions.start)
            shared = [SHARED if version in current_versions else each for version, each in by_version]
            column = _without_ropes(shared, ropes)
        size_bytes = sum(sizes) + sum(map(len, names + clients)) + _CHANGE_BYTES * len(names)
        return (names, column, sizes, clock_us, *optional), size_bytes, ropes
    is_shared = slot.content is not None and versions.start in current_versions
    content = SHARED if is_shared else slot.lineage or slot.content
    size_bytes = len(slot.name) + _CHANGE_BYTES + (len(content) if isinstance(content, bytes) else 0)
    if type(content) is tuple:
        ropes = [content]
        size_bytes += _rope_bytes(content)
        content = IN_PLAIN
    fields = slot.kind, slot.name, content, slot.start, slot.end, slot.deadline_us, slot.clock_us, slot.client
    return fields, size_bytes, ropes


def _replaced_chunks(history: History, writer: PieceWriter, *, has_lost_versions: bool) -> Iterator[bytes]:
    groups: list[Sequence[Any]] = []
    ropes: list[Rope] = []
    chunk_bytes = 0
    for (first, versions, fields, dates, attributes), size_bytes in _replaced_groups(history, has_lost_versions):
        if chunk_bytes and chunk_bytes + size_bytes > PIECE_BYTES:
            # The chunk may be empty, so that a long search doesn't block the server.
            yield from _after_ropes(ropes, cbor2.dumps((chunks.REPLACED, *groups)))
            groups = []
            chunk_bytes = 0
        chunk_bytes += size_bytes
        if any(versions) or fields.count(_NO_CONTENT) < len(fields):
            group: list[Any] = [first, versions, writer.encode(_without_ropes(fields, ropes))]
            if attributes or any(dates):
                group.append(pack_numbers(dates))
            if attributes:
                group.append(attributes)
            groups.append(group)
    if groups:
        yield from _after_ropes(ropes, cbor2.dumps((chunks.REPLACED, *groups)))


def _replaced_groups(history: History, has_lost_versions: bool) -> Iterator[tuple[_Group, int]]:
    """Yield what each slot has replaced, with its size. This works by column, because every write passes through."""
    start = history.first_with_content
    in_runs: list[Content | None] = []  # By change, since asking the history for each takes most of a snapshot's time.
    for changes, slot in zip(history.versions_by_slot(), history.slots(), strict=True):
        if changes.start < start:
            continue
        if type(slot) is WriteRun and slot.contents:
            in_runs += slot.contents
        else:
            in_runs += [None] * len(changes)
        versions, contents, dates, attributes = history.replaced.columns(changes)
        if not has_lost_versions and LOST_VERSION in versions:
            versions = [0 if each == LOST_VERSION else each for each in versions]
        fields: list[Any] = [_NO_CONTENT if each is None else each for each in contents]
        for at, version in enumerate(versions):
            may_be_shared = start <= version < changes.stop and contents[at]
            if may_be_shared and (in_runs[version - start] or history.content(version)) == contents[at]:
                fields[at] = None
        yield from _fitted(_Group(changes.start, versions, fields, dates, attributes))


def _fitted(group: _Group) -> Iterator[tuple[_Group, int]]:
    """Yield a group with its size, in parts if it is too large for a chunk."""
    own = [each for each in group.fields if each and each != _NO_CONTENT]
    own_bytes = sum([_rope_bytes(each) if type(each) is tuple else len(each) for each in own])
    size_bytes = _CHANGE_BYTES * len(group.fields) + own_bytes + sum(map(len, group.attributes))
    if size_bytes <= PIECE_BYTES or len(group.fields) == 1:
        yield group, size_bytes
    else:
        first, *columns = group
        half = len(group.fields) // 2
        yield from _fitted(_Group(first, *(column[:half] for column in columns)))
        yield from _fitted(_Group(first + half, *(column[half:] for column in columns)))


class HistoryRestore:
    """Loads a history. Its methods can raise TypeError, ValueError and LookupError as well as BadSnapshot."""

    def __init__(self, state: State, reader: PieceReader, fields: Sequence[Any]) -> None:
        """Begin with the fields of the ``HISTORY``, after the files have been loaded."""
        require_numbers(*fields)
        self._history = state.history
        self._table = state.table
        self._reader = reader
        self._table_with = state.table_with
        head = _Head(*fields)
        self._head = head
        self._lineages = 0
        self._replaced_bytes = 0
        self._in_lineages = 0
        self._last_change = 0
        self._ropes: deque[Rope] = deque()
        if not 0 < head.first_version <= head.first_with_content <= head.next_version:
            raise BadSnapshot("the versions of the history are out of order")
        first_with_lost_marks = head.next_version if head.first_with_lost_marks is None else head.first_with_lost_marks
        self._history.begin_loading(head.first_version, head.first_with_content, first_with_lost_marks)
        self._history.lineages.last_number = head.last_lineage
        # Release 0.2.0 left changes behind when history_bytes became 0.
        self._is_stale = head.transactions is None and head.first_version == head.next_version

    def read(self, kind: int, fields: Sequence[Any]) -> None:
        """Load a chunk whose kind is among `READERS`."""
        if self._is_stale:
            self._reader.take_rope()
        else:
            self.READERS[kind](self, fields)

    def finish(self) -> None:
        """Check that all chunks were there."""
        history = self._history
        head = self._head
        spans = len(history.transactions.bounds) // 2
        found = history.next_version, self._lineages, spans, self._replaced_bytes, self._in_lineages
        announced = head.next_version, head.lineages, head.transactions or 0, head.replaced_bytes, head.in_lineages
        if (found != announced or self._ropes) and not self._is_stale:
            raise BadSnapshot("the history is incomplete")
        if head.transactions is None:  # Release 0.2.0 recorded none. One span may join some, but splits none.
            history.transactions.add(head.first_version, head.next_version - 1)

    def _read_spans(self, fields: Sequence[Any]) -> None:
        bounds = self._history.transactions.bounds
        require_numbers(*fields)
        if not self._head.transactions or len(fields) % 2:
            raise BadSnapshot("the history has unexpected or incomplete transactions")
        if any(a >= b for a, b in pairwise((*bounds[-1:], *fields, self._head.next_version))):
            raise BadSnapshot("the transactions of the history are out of order")
        bounds.extend(fields)

    def _read_in_lineages(self, fields: Sequence[Any]) -> None:
        require_numbers(*fields)
        for change, lineage, size in zip(fields[::3], fields[1::3], fields[2::3], strict=True):
            self._history.replaced.in_lineages[change] = lineage, size
            self._in_lineages += 1

    def _read_lineage(self, fields: Sequence[Any]) -> None:
        self._add_lineage(*released.name_and_numbers(fields))

    def _read_current_lineages(self, fields: Sequence[Any]) -> None:
        names, numbers, starts, ends, last_versions, *optional = fields
        columns = [unpack_numbers(column, len(names)) for column in (numbers, starts, ends, last_versions)]
        (contents,) = optional or [[SHARED] * len(names)]
        if {*map(type, names)} != {bytes}:
            raise BadSnapshot("a name in the history is not a byte string")
        self._ropes += self._reader.take_plain()
        for name, field, *row in zip(names, contents, *columns, strict=True):
            content = self._ropes.popleft() if field == IN_PLAIN else field
            self._add_lineage(name, row, content)

    def _add_lineage(self, name: Name | None, numbers: Sequence[int], content: Any = SHARED) -> None:
        require_numbers(*numbers)
        number, start, end, last_version, *edited = numbers
        if content == SHARED:
            content = self._take_pieces() if name is None else self._file(name).content
        lineage = Lineage(content, start, end, last_version, name, *edited)
        lineages = self._history.lineages
        _check_content(content, end)
        if not number or number in lineages.by_number or lineage.successor in lineages.predecessors:
            raise BadSnapshot("a lineage has no number of its own")
        lineages.add(lineage, number)
        self._lineages += 1

    def _read_small_ropes(self, fields: Sequence[Any]) -> None:
        self._ropes += map(self._reader.small_rope, fields)

    def _read_slots(self, fields: Sequence[Any]) -> None:
        for slot in fields:
            is_run = isinstance(slot[0], list)
            self._history.load(self._decode_run(WriteRun(*slot)) if is_run else self._decode_change(slot))

    def _decode_run(self, encoded: Sequence[Any]) -> WriteRun:
        names, contents, sizes, clock_us, deadlines, clients = encoded
        require_numbers(*sizes, clock_us, *deadlines)
        lengths = {len(names), len(sizes), len(deadlines or names), len(clients or names)}
        if {*map(type, names), *map(type, clients)} != {bytes} or len(lengths) > 1:
            raise BadSnapshot("the columns of a run of writes are damaged")
        if contents is not None:
            if self._ropes:
                contents = [self._ropes.popleft() if each == IN_PLAIN else each for each in contents]
            whole = [self._file(name).content if it == SHARED else it for name, it in zip(names, contents, strict=True)]
            _check_contents(whole, sizes)
            if max(sizes) >= SHARED_BYTES_MIN:
                whole = [*map(self._shared, names, count(self._history.next_version), whole)]
            # Release 0.4.0 let a run share the content of a compacted file, but a run holds only small content.
            contents = tuple([None if type(each) is tuple and not is_small(each) else each for each in whole])
        return WriteRun(tuple(names), contents, tuple(sizes), clock_us, tuple(deadlines), tuple(clients))

    def _decode_change(self, fields: Sequence[Any]) -> OneChange:
        kind, name, field, start, end, deadline_us, clock_us, client = fields
        require_numbers(kind, start, end, deadline_us, clock_us)
        if type(name) is not bytes or type(client) is not bytes:
            raise BadSnapshot("a name in the history is not a byte string")
        lineage = field if type(field) is int and 0 < field <= self._history.lineages.last_number else 0
        content: Content | None = None if lineage else field
        if field == SHARED:
            content = self._file(name).content
        elif field == IN_PIECES:
            content = self._take_pieces()
        elif field == IN_PLAIN:
            content = self._ropes.popleft()
        _check_content(content, end - start)
        if isinstance(content, tuple) and not is_small(content):
            lineage = released.adopt_written(self._history, name, content, end, is_shared=field == SHARED)
            content = None
        elif end - start >= SHARED_BYTES_MIN:
            content = self._shared(name, self._history.next_version, content)
        return OneChange(name, int(EventKind(kind)), clock_us, client, deadline_us, start, end, content, lineage)

    def _shared(self, name: Name, version: int, content: Content | None) -> Content | None:
        """Return the equal content of the kept version or the renamed file that a write has become, if any."""
        row = self._table_with(name, version).find(name, version)
        holder = row or self._unpacked_file(self._table.name_of(version) or name)
        return holder.content if holder and holder.content == content else content

    def _read_replaced(self, fields: Sequence[Any]) -> None:
        history = self._history
        for first, versions, encoded, *details in fields:
            dates = unpack_numbers(details[0] if details else 0, len(versions))
            (attributes,) = details[1:] or [[b""] * len(versions)]
            require_numbers(first, *versions)
            if not versions or first < history.first_with_content or first <= self._last_change:
                raise BadSnapshot("replaced content doesn't match a change of the history")
            if not (any(versions) or details) and encoded == [b""] * len(versions):
                # Writes that created their files, of which a growing store has hundreds of thousands.
                history.replaced.set_empty(range(first, first + len(versions)))
                self._last_change = first + len(versions) - 1
                continue
            columns = zip(versions, self._reader.decode(encoded), dates, attributes, strict=True)
            for change, (version, field, modified_us, packed) in enumerate(columns, first):
                _check_attributes(packed)
                content = None if field == _NO_CONTENT else self._replaced_content(change, version, field)
                history.replaced[change] = Replaced(version, content, modified_us, packed)
                self._replaced_bytes += len(packed)
                self._last_change = change

    def _replaced_content(self, change: int, version: int, field: Any) -> Content:
        history = self._history
        if field is None:
            content = history.content(version)
        elif field == IN_PLAIN:
            content = self._ropes.popleft()
        elif field == IN_PIECES:
            content = self._take_pieces()
        else:
            content = field
        if not isinstance(content, bytes | tuple):
            raise BadSnapshot("replaced content is damaged")
        self._replaced_bytes += size_of(content)
        if isinstance(content, bytes) or is_small(content):
            return content
        released.adopt_replaced(history, change, version, content)
        return b""

    def _read_purged(self, fields: Sequence[Any]) -> None:
        require_numbers(*chain(*fields))
        self._history.purged.update(fields)

    def _file(self, name: Name) -> File:
        if (file := self._table.files.get(name)) is None:
            raise BadSnapshot("the history refers to a file that doesn't exist")
        return as_file(file)

    def _unpacked_file(self, name: Name) -> File | None:
        file = self._table.files.unpacked.by_name.get(name)
        return None if file is None else as_file(file)

    def _take_pieces(self) -> Content:
        return content_of(self._reader.take_rope())

    READERS: Final = {
        chunks.SPANS: _read_spans,
        chunks.IN_LINEAGES: _read_in_lineages,
        chunks.LINEAGE: _read_lineage,
        chunks.CURRENT_LINEAGES: _read_current_lineages,
        chunks.SMALL_ROPES: _read_small_ropes,
        chunks.CHANGES: _read_slots,
        chunks.WRITES: _read_slots,
        chunks.REPLACED: _read_replaced,
        chunks.PURGED: _read_purged,
    }


def _check_contents(contents: list[Any], sizes: list[int]) -> None:
    if {*map(type, contents)} == {bytes} and [*map(len, contents)] == sizes:
        return  # The usual case, without a call for each.
    for content, size in zip(contents, sizes, strict=True):
        _check_content(content, size)


def _check_content(content: Any, size: int) -> None:
    if content is not None and (not isinstance(content, bytes | tuple) or size_of(content) != size):
        raise BadSnapshot("content in the history has another size")


def _check_attributes(packed: Any) -> None:
    with suppress(cbor2.CBORDecodeError):
        if packed == b"" or {*map(type, chain(*unpack_attributes(packed)))} == {str}:
            return
    raise BadSnapshot("attributes in the history are damaged")
