"""The rules and the kept versions in a snapshot. A store without any has none of these chunks.

==========  ==========================================================================================================
``RULES``   the number of rows, their digest, the clock at the last date, and lines of
            :mod:`fileserver.model.rule_set`
``ROWS``    for each row in order an array of its fields, without the attributes, followed by ``[key, value]`` pairs.
            Content is as in ``FILES``: a number can stand for earlier content, `IN_PLAIN` or, in the first row,
            `IN_PIECES`
``PURGED``  after the history: a pair for each entry of :attr:`~fileserver.store.tables.history.history.History.purged`
==========  ==========================================================================================================
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

import cbor2

from fileserver.model.contents import PIECE_BYTES, content_of, group_up_to, pieces_of
from fileserver.model.files import attributes_bytes, fold_origin, unfold_origin
from fileserver.model.names import path_of
from fileserver.model.rule_set import RuleSet
from fileserver.store.formats.fields import are_attributes
from fileserver.store.formats.shared_content import PieceReader, PieceWriter, encode_plain
from fileserver.store.formats.short_values import ShortValues
from fileserver.store.formats.snapshot_chunks import (
    IN_PIECES,
    IN_PLAIN,
    PLAIN,
    ROWS,
    RULES,
    BadSnapshot,
    piece_chunks,
    require_numbers,
)
from fileserver.store.state import State
from fileserver.store.tables.files.file_table import FEW_ATTRIBUTES, shared_attribute
from fileserver.store.tables.kept.dump_view import is_complete
from fileserver.store.tables.kept.row import NUMBERS, Row
from fileserver.store.tables.kept.row_index import RowIndex

_ROW_BYTES: Final = 250
"""What a row counts besides its name, content and attributes. It also limits the work for one chunk."""
_ATTRIBUTE_BYTES: Final = 100
_CHUNK_BYTES: Final = PIECE_BYTES // 2
_CONTENT_AT: Final = NUMBERS.stop
_INT64_MAX: Final = 2**63 - 1


class KeptSnapshot:
    """The rules and rows of a store as they were when this object was created."""

    def __init__(self, state: State) -> None:
        self._rows: Final = state.kept.rows
        self._digest: Final = b"%x" % state.kept.digest
        self._dated_clock_us: Final = state.dated_clock_us
        self._rule_set: Final = state.rule_set()
        self._index = state.kept.index.copy()

    def close(self) -> None:
        """Release the rows."""
        self._index = RowIndex()

    def chunks(self, writer: PieceWriter) -> Iterator[bytes]:
        """Encode them."""
        head = RULES, self._rows, self._digest, self._dated_clock_us
        if self._rule_set:
            for lines in group_up_to(_CHUNK_BYTES, self._rule_set.lines()):
                yield cbor2.dumps((*head, b"".join(lines)))
        elif self._rows:  # While a backup is restored, there are rows without rules.
            yield cbor2.dumps((*head, b""))
        rows: list[Row] = []
        size = 0
        for row in self._index.all_rows():
            content = row.content
            is_in_pieces = type(content) is tuple and not writer.is_plain(content)
            if rows and (is_in_pieces or size >= _CHUNK_BYTES):
                yield from _row_chunks(rows, writer)
                rows = []
                size = 0
            if is_in_pieces:
                yield from piece_chunks(pieces_of(content), writer)
            rows.append(row)
            size += _ROW_BYTES + len(row.name) + (len(content) if type(content) is bytes else 0)
            if row.attributes:
                size += attributes_bytes(row.attributes) + _ATTRIBUTE_BYTES * len(row.attributes)
            if row.origin:
                size += _ATTRIBUTE_BYTES
        if rows:
            yield from _row_chunks(rows, writer)
        self.close()


def _row_chunks(rows: Sequence[Row], writer: PieceWriter) -> Iterator[bytes]:
    contents: list[Any] = [row.content for row in rows]
    if type(contents[0]) is tuple and not writer.is_plain(contents[0]):
        contents[0] = IN_PIECES
    if ropes := [each for each in contents if type(each) is tuple]:
        yield cbor2.dumps((PLAIN, *encode_plain(ropes)))
    encoded = writer.encode(IN_PLAIN if type(each) is tuple else each for each in contents)
    arrays = (
        (*row[:_CONTENT_AT], content, row.client, *fold_origin(row.attributes, row.origin))
        for row, content in zip(rows, encoded, strict=True)
    )
    yield cbor2.dumps((ROWS, *arrays))


class KeptReader:
    """Adds the chunks to a new state. The methods raise LookupError, OverflowError, TypeError or ValueError."""

    def __init__(self, state: State, reader: PieceReader, short: ShortValues) -> None:
        self._short: Final = short
        self._state: Final = state
        self._reader: Final = reader
        self._totals: tuple[int, bytes] = 0, b"0"
        self._last = Row(b"", 0, 0, 0, 0, 0)

    @property
    def is_complete(self) -> bool:
        """Whether all rows are there."""
        return self._totals == (self._state.kept.rows, b"%x" % self._state.kept.digest)

    def read_rules(self, rows: int, digest: bytes, dated_clock_us: int, lines: bytes) -> None:
        """Read the fields of ``RULES``."""
        require_numbers(rows, dated_clock_us)
        if type(lines) is not bytes:
            raise BadSnapshot("the rules aren't a byte string")
        self._totals = (rows, digest)
        self._state.dated_clock_us = dated_clock_us
        self._state.load_rules(RuleSet.parse(lines))

    def read_rows(self, fields: list[Any]) -> None:
        """Read the fields of ``ROWS``."""
        contents = self._reader.decode([each[_CONTENT_AT] for each in fields])
        if contents[0] == IN_PIECES:
            contents[0] = content_of(self._reader.take_rope())
        places = [place for place, content in enumerate(contents) if content == IN_PLAIN]
        for place, rope in zip(places, self._reader.take_plain(), strict=True):
            contents[place] = rope
        self._state.kept.put(*map(self._row, fields, self._short.share(contents)))

    def _row(self, fields: list[Any], content: Any) -> Row:
        last = self._last
        client, *pairs = fields[_CONTENT_AT + 1 :]
        attributes = tuple(map(tuple, pairs))
        if not are_attributes(attributes) or type(content) not in (bytes, tuple):
            raise BadSnapshot("the attributes or the content of a kept version are invalid")
        attributes, origin = unfold_origin(attributes)
        if len(attributes) <= FEW_ATTRIBUTES:
            attributes = tuple(map(shared_attribute, attributes))
        attributes = self._reader.share_attributes(attributes)
        # Reuse the previous row's objects where they are equal, to save memory.
        name = last.name if fields[0] == last.name else fields[0]
        if client == last.client:
            client = last.client
        row = Row._make((name, *fields[1:_CONTENT_AT], content, attributes, client, origin))
        self._last = row
        if {type(name), type(client)} != {bytes} or {*map(type, row[1:_CONTENT_AT])} != {int} or not is_complete(row):
            raise BadSnapshot("a field of a kept version is invalid")
        if max(map(abs, fields[NUMBERS])) > _INT64_MAX:
            raise BadSnapshot("a number of a kept version is out of range")
        if (path_of(name), name, row.id) <= (path_of(last.name), last.name, last.id):
            raise BadSnapshot("the kept versions are out of order")
        return row
