"""The history in a store's snapshot. :mod:`fileserver.store.formats.snapshot` describes the order of all chunks.

Theory of operation
    The chunks are CBOR arrays like all others:

    ===========  =====================================================================================================
    ``HISTORY``  next version, first version, first version with content, number of runs; since cluster version 2
                 also the number of transactions and the size of the replaced content; since version 3 also the
                 number of the last run, and how many changes have replaced content that is in a run
    ``RUN``      number, start, end, last version; then the name of the file if it still has this content. Otherwise the
                 content is in the pieces before, and an edited run also has its successor and its cost
    ``CHANGES``  rows of the history (`Row`). A row of writes lacks its deadlines
                 and clients if both are empty
    ``WRITES``   the same, if any row of writes has all six fields; since cluster version 2
    ``SPANS``    the first and last versions of transactions, in turn
    ``IN_RUNS``  for each change whose replaced content is in a run: its version, the run and the size, in turn
    ===========  =====================================================================================================

    Since cluster version 3, the runs that files still have are in ``CURRENT_RUNS`` instead: the names (array), and
    the other fields of a ``RUN`` (columns).

    ``REPLACED`` comes last. Each row has the version of a change, the versions that it and the next changes of the same
    row of the history have replaced, and their content, or null where the history has that already.

    What the files have isn't repeated: instead of a content that a file still has there is `SHARED`. A content in
    pieces is in the chunks before; its row is the first of a chunk and has `IN_PIECES`.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from itertools import chain, count, groupby, islice, pairwise
from typing import Any, Final, NamedTuple, cast

import cbor2

from fileserver.model.contents import PIECE_BYTES, Content, Rope, pieces_of, size_of
from fileserver.model.events import EventKind
from fileserver.store.formats.columns import pack_numbers, unpack_numbers
from fileserver.store.formats.shared_content import PieceReader, PieceWriter
from fileserver.store.formats.snapshot_chunks import (
    CHANGES,
    CURRENT_RUNS,
    HISTORY,
    IN_PIECES,
    IN_RUNS,
    REPLACED,
    RUN,
    SHARED,
    SPANS,
    WRITES,
    BadSnapshot,
    piece_chunks,
    require_numbers,
)
from fileserver.store.tables.files.stored_file import StoredFile
from fileserver.store.tables.history.history import WRITES_FIELDS, History, Row
from fileserver.store.tables.history.runs import Run, RunTable
from fileserver.store.tables.history.transaction_spans import TransactionSpans

RUN_FIELDS: Final = 4
"""The number of fields of a ``RUN``, without the name."""
_BOUNDS_PER_CHUNK: Final = 4096
_IN_RUNS_PER_CHUNK: Final = 1024
_RUNS_PER_CHUNK: Final = 64
"""Few enough for the longest names."""
_ROW_BYTES: Final = 60
"""The most that a change takes besides its name and content."""


def history_chunks(history: History, current_versions: Container[int], writer: PieceWriter) -> Iterator[bytes]:
    """Encode a history. The changes with ``current_versions`` share their contents with files."""
    head = HISTORY, history.next_version, history.first_version, history.first_with_content, len(history.runs.by_number)
    if history.transactions is None:
        yield cbor2.dumps(head)
    else:
        bounds = history.transactions.bounds
        newest = (history.runs.last_number, len(history.replaced_runs)) if history.runs.separates_large else ()
        yield cbor2.dumps((*head, len(bounds) // 2, history.replaced_bytes, *newest))
        for start in range(0, len(bounds), _BOUNDS_PER_CHUNK):
            yield cbor2.dumps((SPANS, *bounds[start : start + _BOUNDS_PER_CHUNK]))
    in_runs = ((change, *place) for change, place in history.replaced_runs.items())
    while some := [*islice(in_runs, _IN_RUNS_PER_CHUNK)]:
        yield cbor2.dumps((IN_RUNS, *chain.from_iterable(some)))
    yield from _run_chunks(history.runs, writer)
    rows: list[Sequence[Any]] = []
    chunk_bytes = 0
    for version, row in history.numbered_rows():
        encoded, size_bytes, pieces = _encode_row(version, row, current_versions)
        if rows and (pieces or chunk_bytes + size_bytes > PIECE_BYTES):
            yield _rows_chunk(rows)
            rows, chunk_bytes = [], 0
        yield from piece_chunks(pieces, writer)
        rows.append(encoded)
        chunk_bytes += size_bytes
    if rows:
        yield _rows_chunk(rows)
    yield from _replaced_chunks(history, writer)


def _run_chunks(runs: RunTable, writer: PieceWriter) -> Iterator[bytes]:
    for is_current, group in groupby(runs.by_number.items(), lambda item: item[1].name is not None):
        if is_current and runs.separates_large:
            while some := [*islice(group, _RUNS_PER_CHUNK)]:
                numbers, some_runs = zip(*some, strict=True)
                _, *columns, names, _, _ = zip(*some_runs, strict=True)
                yield cbor2.dumps((CURRENT_RUNS, names, *map(pack_numbers, (numbers, *columns))))
            continue
        for number, run in group:
            if not is_current:
                yield from piece_chunks(pieces_of(run.content) if run.content else (), writer)
            optional = (run.name,) if is_current else (run.successor, run.own_bytes) if run.successor else ()
            yield cbor2.dumps((RUN, number, run.start, run.end, run.last_version, *optional))


def load_current_runs(history: History, fields: Sequence[Any], files: Mapping[bytes, StoredFile]) -> None:
    """Add the runs of a ``CURRENT_RUNS`` to a history."""
    names, *columns = fields
    runs = history.runs
    for name, number, start, end, last_version in zip(
        names, *(unpack_numbers(column, len(names)) for column in columns), strict=True
    ):
        _, _, size, content, _, _ = files[name]
        if size != end or not number or number in runs.by_number:
            raise BadSnapshot("a run has another size than its file, or no number of its own")
        runs.add(Run(content, start, end, last_version, name), number)


def _replaced_chunks(history: History, writer: PieceWriter) -> Iterator[bytes]:
    rows: list[tuple[int, list[int], list[Any]]] = []
    chunk_bytes = 0
    for first, versions, contents in history.replaced_rows():
        for change, version, content in zip(count(first), versions, contents):
            is_stored = not content or history.content(version) != content
            size_bytes = _ROW_BYTES + (size_of(content) if is_stored else 0)
            if rows and (chunk_bytes + size_bytes > PIECE_BYTES or (is_stored and isinstance(content, tuple))):
                yield cbor2.dumps((REPLACED, *rows))
                rows, chunk_bytes = [], 0
            if change == first or not rows:
                rows.append((change, [], []))
            rows[-1][1].append(version)
            chunk_bytes += size_bytes
            if not is_stored:
                rows[-1][2].append(None)
            elif isinstance(content, tuple):
                yield from piece_chunks(content, writer)
                rows[-1][2].append(IN_PIECES)
            else:
                rows[-1][2].extend(writer.encode([content]))
    if rows:
        yield cbor2.dumps((REPLACED, *rows))


def load_replaced(
    history: History, fields: Sequence[Any], reader: PieceReader, take_pieces: Callable[[], Content]
) -> None:
    """Add the rows of a ``REPLACED`` to a history."""
    if not history.keeps_replaced:
        raise BadSnapshot("a history of cluster version 1 has replaced content")
    for change, versions, encoded in fields:
        require_numbers(change, *versions)
        contents: tuple[Any, ...] = tuple(
            history.content(version) if field is None else take_pieces() if field == IN_PIECES else field
            for version, field in zip(versions, reader.decode(encoded), strict=True)
        )
        if not set(map(type, contents)) <= {bytes, tuple}:
            raise BadSnapshot("a row of replaced content is damaged")
        history.load_replaced(change, versions, contents)


def _rows_chunk(rows: Sequence[Sequence[Any]]) -> bytes:
    return cbor2.dumps((WRITES if WRITES_FIELDS in map(len, rows) else CHANGES, *rows))


def _encode_row(version: int, row: Row, current_versions: Container[int]) -> tuple[Sequence[Any], int, Rope]:
    """Return a row as it goes into a chunk, its size, and the pieces that have to come before it."""
    if len(row) == WRITES_FIELDS:
        names, contents, sizes, clock_us, deadlines, clients = row
        if contents is not None:
            contents = tuple(
                SHARED if version + place in current_versions else content  # type: ignore[misc]
                for place, content in enumerate(contents)
            )
        size_bytes = sum(sizes) + sum(map(len, names + clients)) + _ROW_BYTES * len(names)
        optional = (deadlines, clients) if deadlines or clients else ()
        return (names, contents, sizes, clock_us, *optional), size_bytes, ()
    what, name, content, *others = row
    pieces: Rope = ()
    field: Any = content
    if not isinstance(content, int | None):
        if version in current_versions:
            field = SHARED
        elif isinstance(content, tuple):
            field, pieces = IN_PIECES, content
    size_bytes = len(field) if isinstance(field, bytes) else 0
    return (what, name, field, *others), len(name) + size_bytes + _ROW_BYTES, pieces


class HistoryTotals(NamedTuple):
    """What reveals whether the history in a snapshot is complete."""

    runs: int = 0
    transactions: int = 0
    replaced_bytes: int = 0
    replaced_runs: int = 0

    @classmethod
    def of(cls, history: History) -> HistoryTotals:
        """Count what has been loaded."""
        transactions = len(history.transactions.bounds) // 2 if history.transactions else 0
        return cls(len(history.runs.by_number), transactions, history.replaced_bytes, len(history.replaced_runs))


def begin_history(history: History, fields: Sequence[Any]) -> HistoryTotals:
    """Decode a ``HISTORY`` for a new history, and return what is to come."""
    next_version, first_version, first_with_content, runs, *optional = fields
    transactions, replaced_bytes, *newest = optional or (0, 0)
    last_run, replaced_runs = newest or (0, 0)
    require_numbers(*fields)
    if not 0 < first_version <= first_with_content <= next_version:
        raise BadSnapshot("the versions of the history are out of order")
    history.begin_loading(next_version, first_version, first_with_content)
    history.runs = RunTable(bool(newest), last_run)
    if optional:
        history.transactions, history.keeps_replaced = TransactionSpans(), True
    return HistoryTotals(runs, transactions, replaced_bytes, replaced_runs)


def load_replaced_runs(history: History, fields: Sequence[Any]) -> None:
    """Add the changes of an ``IN_RUNS`` to a history."""
    require_numbers(*fields)
    if fields[0] in history.replaced_runs:
        raise BadSnapshot("replaced content is there twice")
    history.replaced_runs.update(zip(fields[::3], zip(fields[1::3], fields[2::3], strict=True), strict=True))


def load_spans(history: History, fields: Sequence[Any]) -> None:
    """Add the transactions of a ``SPANS`` to a history."""
    spans = history.transactions
    require_numbers(*fields)
    if spans is None or len(fields) % 2:
        raise BadSnapshot("the history has unexpected or incomplete transactions")
    if any(a >= b for a, b in pairwise((*spans.bounds[-1:], *fields, history.next_version))):
        raise BadSnapshot("the transactions of the history are out of order")
    spans.bounds.extend(fields)


def decode_run(fields: Sequence[Any], content: Content, name: bytes | None) -> tuple[int, Run]:
    """Decode the numbers of a ``RUN``."""
    require_numbers(*fields)
    number, start, end, last_version, *edited = fields
    return number, Run(content, start, end, last_version, name, *edited)


def decode_row(
    fields: Sequence[Any], content_of_file: Callable[[bytes], Content], take_pieces: Callable[[], Content]
) -> Row:
    """Decode a row of a ``CHANGES``. Can raise TypeError, ValueError and LookupError as well as BadSnapshot."""
    if len(fields) <= WRITES_FIELDS:
        names, contents, sizes, clock_us, *optional = fields
        deadlines, clients = optional or ((), ())
        require_numbers(*sizes, clock_us, *deadlines)
        lengths = {len(names), len(sizes), len(deadlines or names), len(clients or names)}
        if {*map(type, names), *map(type, clients)} != {bytes} or len(lengths) > 1:
            raise BadSnapshot("the columns of a row of writes are damaged")
        if contents is not None:
            whole = [
                content_of_file(name) if content == SHARED else content
                for name, content in zip(names, contents, strict=True)
            ]
            for content, size in zip(whole, sizes, strict=True):
                if content is not None:
                    _check_content(content, size)
            # Release 0.4.0 let a row share the content of a compacted file, but such a row can't hold blobs.
            contents = tuple([None if type(each) is tuple else each for each in whole])
        return tuple(names), contents, tuple(sizes), clock_us, tuple(deadlines), tuple(clients)
    what, name, content, start, end, deadline_us, clock_us, client = fields
    require_numbers(what, start, end, deadline_us, clock_us)
    if type(name) is not bytes or type(client) is not bytes:
        raise BadSnapshot("a name in the history is not a byte string")
    if type(content) is int and content in (SHARED, IN_PIECES):
        content = content_of_file(name) if content == SHARED else take_pieces()
    if not isinstance(content, int | None):
        _check_content(content, end - start)
    return int(EventKind(what)), name, cast("Content | int | None", content), start, end, deadline_us, clock_us, client


def _check_content(content: Any, size: int) -> None:
    if not isinstance(content, bytes | tuple) or size_of(content) != size:
        raise BadSnapshot("the content of a change has another size")
