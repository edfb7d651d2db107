"""The packed files in a snapshot, since cluster version 8.

===============  =====================================================================================================
``PAGES``        some pages (:mod:`fileserver.store.tables.files.packed.pages`)
``PAGE_TOTALS``  the `Totals` of the files in all pages, with the digest in hexadecimal. It follows the last file
===============  =====================================================================================================

Pages are copied as they are. The unpacked files are merged into them on the way, so a snapshot loads quickly and into
little memory, whatever the budget of the server that wrote it. Only files that can't be packed have other chunks.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Generator, Iterator, Sequence
from itertools import starmap
from operator import attrgetter
from typing import Any, Final

import cbor2

from fileserver.model.files import File, Name
from fileserver.store.formats.snapshot_chunks import PAGE_TOTALS, PAGES, require_numbers
from fileserver.store.tables.files.file_table import FileTable
from fileserver.store.tables.files.packed.entries import encode_entry
from fileserver.store.tables.files.totals import Totals

_PAGES_PER_CHUNK: Final = 8
_FULL_CHUNK_BYTES: Final = 64 << 10


class PageWriter:
    """Encodes the pages of a table as it was when this object was created."""

    def __init__(self, table: FileTable) -> None:
        self._packed: Final = table.files.packed.copy()
        self._written = 0
        """The number of the next page to write."""
        self._waiting: Final[list[bytes]] = []
        self._totals = table.totals()

    def merge(self, files: Sequence[tuple[Name, File]]) -> Generator[bytes, None, list[tuple[Name, File]]]:
        """Add the next unpacked files, and yield the pages before them. Return the files that can't be packed."""
        others = dict(files)
        entries = [*filter(None, starmap(encode_entry, files))]
        while entries:
            first_name = entries[0].name
            yield from self._pages_before(self._packed.number_of(first_name))
            end = self._packed.end_of_page(first_name)
            count = len(entries) if end is None else bisect_left(entries, end, key=attrgetter("name"))
            for entry in self._packed.insert(entries[:count]):
                del others[entry.name]
            del entries[:count]
        for name, file in others.items():
            self._totals = self._totals.without(name, file)
        return [*others.items()]

    def finish(self) -> Iterator[bytes]:
        """Yield the remaining pages and the totals."""
        yield from self._pages_before(len(self._packed.pages))
        if self._waiting:
            yield self._take_chunk()
        digest, *sizes = self._totals
        if self._packed.files:
            yield cbor2.dumps((PAGE_TOTALS, b"%x" % digest, *sizes))

    def _pages_before(self, end: int) -> Iterator[bytes]:
        while self._written < end:
            listed = self._packed.release(self._written)
            self._written += 1
            self._waiting.append(listed.for_snapshot())
            if len(self._waiting) == _PAGES_PER_CHUNK or sum(map(len, self._waiting)) >= _FULL_CHUNK_BYTES:
                yield self._take_chunk()

    def _take_chunk(self) -> bytes:
        chunk = cbor2.dumps([PAGES, *self._waiting])
        self._waiting.clear()
        return chunk


def pages_in(fields: Sequence[Any]) -> Sequence[bytes]:
    """Read the fields of ``PAGES``. Raises TypeError."""
    if {*map(type, fields)} != {bytes}:
        raise TypeError("a page isn't a byte string")
    return fields


def totals_in(fields: Sequence[Any]) -> Totals:
    """Read the fields of ``PAGE_TOTALS``. Raises OverflowError, TypeError or ValueError."""
    digest, *sizes = fields
    require_numbers(*sizes)
    return Totals(int(digest, 16), *sizes)
