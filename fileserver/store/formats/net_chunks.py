"""The safety net in a snapshot, since cluster version 12. It comes after the rows of the retention rules.

=================  ===================================================================================================
``NET``            the age, whether the net is paused (0 or 1), the version and date at which it has settled, the
                   horizon of all files (likewise), the number of rows, and their digest (hexadecimal). All further
                   ``ROW_COLUMNS`` belong to the net
``NET_HORIZON``    whether it is a folder's, the name of the folder or file, a version and a date
``NET_CREATIONS``  the authors of some runs (array), and their starts, ends and transactions (columns)
=================  ===================================================================================================
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

import cbor2

from fileserver.model.keeping.kept import Instant
from fileserver.store.formats.columns import pack_numbers, unpack_numbers
from fileserver.store.formats.kept_chunks import RowReader, row_chunks
from fileserver.store.formats.record_encoding import RecordEncoding
from fileserver.store.formats.shared_content import PieceReader, PieceWriter
from fileserver.store.formats.short_values import ShortValues
from fileserver.store.formats.snapshot_chunks import NET, NET_CREATIONS, NET_HORIZON, BadSnapshot, require_numbers
from fileserver.store.tables.kept.row_index import RowIndex
from fileserver.store.tables.net.net import SafetyNet

_RUNS_PER_CHUNK: Final = 256


class NetSnapshot:
    """A net as it was when this object was created."""

    def __init__(self, net: SafetyNet, encoding: RecordEncoding) -> None:
        self._encoding: Final = encoding
        setting = net.setting_us, int(net.is_paused)
        self._head: Final = *setting, *net.settled, *net.horizons.of_all, net.rows.rows, b"%x" % net.rows.digest
        self._horizons: Final = net.horizons.copy()
        self._creations: Final = net.rows.creations.copy()
        self._index = net.rows.index.copy()

    def close(self) -> None:
        """Release the rows."""
        self._index = RowIndex()

    def chunks(self, writer: PieceWriter) -> Iterator[bytes]:
        """Encode the net."""
        yield cbor2.dumps((NET, *self._head))
        for is_folder, horizons in ((True, self._horizons.by_folder), (False, self._horizons.by_file)):
            for name, instant in horizons.items():
                yield cbor2.dumps((NET_HORIZON, is_folder, name, *instant))
        runs = self._creations
        for start in range(0, len(runs.authors), _RUNS_PER_CHUNK):
            part = slice(start, start + _RUNS_PER_CHUNK)
            columns = [pack_numbers(column[part]) for column in (runs.starts, runs.ends, runs.transactions)]
            yield cbor2.dumps((NET_CREATIONS, runs.authors[part], *columns))
        yield from row_chunks(self._index, writer, self._encoding)
        self.close()


class NetReader:
    """Fills a new net. The methods raise LookupError, OverflowError, TypeError or ValueError."""

    def __init__(self, net: SafetyNet, reader: PieceReader, short: ShortValues) -> None:
        self._net: Final = net
        self.rows: Final = RowReader(net.rows, reader, short)

    def read_head(self, fields: list[Any]) -> None:
        """Read ``NET``."""
        *numbers, digest = fields
        require_numbers(*numbers)
        age_us, is_paused, settled_version, settled_us, horizon_version, horizon_us, rows = numbers
        net = self._net
        if net.has_begun:
            raise BadSnapshot("the safety net begins twice")
        net.has_begun = True
        net.setting_us = age_us
        net.is_paused = bool(is_paused)
        net.age_us = 0 if is_paused else age_us
        net.settled = Instant(settled_version, settled_us)
        net.horizons.of_all = Instant(horizon_version, horizon_us)
        self.rows.expect(rows, digest)

    def read_horizon(self, fields: list[Any]) -> None:
        """Read ``NET_HORIZON``."""
        is_folder, name, version, date_us = fields
        require_numbers(version, date_us)
        if type(name) is not bytes:
            raise BadSnapshot("the name of a horizon isn't a byte string")
        horizons = self._net.horizons
        (horizons.by_folder if is_folder else horizons.by_file)[name] = Instant(version, date_us)

    def read_creations(self, fields: list[Any]) -> None:
        """Read ``NET_CREATIONS``."""
        authors, *columns = fields
        if {*map(type, authors)} != {bytes}:
            raise BadSnapshot("the author of a creation isn't a byte string")
        creations = self._net.rows.creations
        starts, ends, transactions = (unpack_numbers(column, len(authors)) for column in columns)
        for start, end, transaction, author in zip(starts, ends, transactions, authors, strict=True):
            if start >= end or (creations.ends and start < creations.ends[-1]):
                raise BadSnapshot("the creations are out of order")
            creations.add(start, end, transaction, author)
