"""A *page* is an immutable byte string with a few dozen entries, in order of name.

It consists of a CRC-32C, and an LZ4 block of the following. Numbers are little-endian.

1. the length of the names (4 bytes), and the names, separated by line feeds
2. four columns: the sizes (8 bytes each), the lengths of the blob ids and of the records (2 bytes each), and whether
   the files are indexed (1 byte each)
3. the blob ids of all entries, and then their records
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from functools import lru_cache, partial
from io import BytesIO
from typing import Final

import cramjam

from fileserver.model.blob_checksums import add_to_checksum
from fileserver.store.tables.files.packed.entries import NAME_SEPARATOR, Entry

_WORD: Final = struct.Struct("<I")
_OPEN_PAGES: Final = 256
"""A run of writes looks each of its names up several times."""
_as_entry: Final = partial(tuple.__new__, Entry)


class CorruptPage(ValueError):
    """A page doesn't match its checksum."""


def encode_page(entries: Sequence[Entry]) -> bytes:
    """Return the page with one or more sorted entries."""
    names, sizes, are_indexed, blob_ids, records = zip(*entries, strict=True)
    all_names = NAME_SEPARATOR.join(names)
    parts = blob_ids + records
    numbers = struct.pack(f"<{len(sizes)}Q{len(parts)}H", *sizes, *map(len, parts))
    plain = b"".join([_WORD.pack(len(all_names)), all_names, numbers, bytes(are_indexed), *parts])
    block = bytes(cramjam.lz4.compress_block(plain))
    return _WORD.pack(add_to_checksum(0, block)) + block


def verify_page(page: bytes) -> None:
    """Raise CorruptPage unless a page is intact. It may stay in memory for years, and is copied to other servers."""
    block = memoryview(page)[_WORD.size :]
    if not block or not page.startswith(_WORD.pack(add_to_checksum(0, block))):
        raise CorruptPage("a page of files doesn't match its checksum")


class OpenPage:
    """A decompressed page. An entry's *place* is its position among the `names`."""

    __slots__ = ("_lengths", "_parts", "are_indexed", "names", "sizes")

    def __init__(self, page: bytes) -> None:
        """Raises CorruptPage."""
        verify_page(page)
        read = BytesIO(cramjam.lz4.decompress_block(page[_WORD.size :])).read
        (names_bytes,) = _WORD.unpack(read(_WORD.size))
        self.names: Final = read(names_bytes).split(NAME_SEPARATOR)
        count = len(self.names)
        self.sizes: Final[Sequence[int]] = struct.unpack(f"<{count}Q", read(8 * count))
        self._lengths: Final[Sequence[int]] = struct.unpack(f"<{2 * count}H", read(4 * count))
        self.are_indexed: Final = read(count)
        self._parts: Final = read()

    @property
    def blob_ids(self) -> bytes:
        """The blob ids of all entries."""
        return self._parts[: sum(self._lengths[: len(self.names)])]

    def entry(self, place: int) -> Entry:
        """Return one entry."""
        blob_ids = self._part(place)
        record = self._part(len(self.names) + place)
        return _as_entry((self.names[place], self.sizes[place], self.are_indexed[place], blob_ids, record))

    def entries(self) -> list[Entry]:
        """Return all entries."""
        count = len(self.names)
        parts = [*map(BytesIO(self._parts).read, self._lengths)]
        rows = zip(self.names, self.sizes, self.are_indexed, parts[:count], parts[count:], strict=True)
        return [*map(_as_entry, rows)]

    def _part(self, number: int) -> bytes:
        start = sum(self._lengths[:number])
        return self._parts[start : start + self._lengths[number]]


open_page: Final = lru_cache(maxsize=_OPEN_PAGES)(OpenPage)
"""Decompress a page, unless that was done a moment ago."""
