"""A *page* is an immutable byte string with a few dozen entries, in order of name.

Numbers are little-endian. A page begins with the CRC-32C of the rest, the number of entries (1 byte), and a hash of
each name (2 bytes), which rules out most other names. An LZ4 block follows, with:

1. the length of the names (4 bytes), and the names, separated by line feeds
2. four columns: the sizes (8 bytes each), the lengths of the blob ids and of the records (2 bytes each), and whether
   the files are indexed (1 byte each)
3. the blob ids of all entries, and then their records
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence
from functools import lru_cache
from io import BytesIO
from itertools import accumulate
from typing import Final

import cramjam

from fileserver.model.content.blob_checksums import add_to_checksum
from fileserver.model.files import Name
from fileserver.model.names import path_of
from fileserver.store.tables.files.packed.entries import (
    HASH_BYTES,
    NAME_SEPARATOR,
    EntryFields,
    PageEntry,
    as_entry,
    attribute_bytes_in,
    hash_of,
)

_WORD: Final = struct.Struct("<I")
_COUNT_AT: Final = _WORD.size
_HASHES_AT: Final = _COUNT_AT + 1
_PERCENT: Final = ord("%")
_OPEN_PAGES: Final = 256
"""A run of writes looks each of its names up several times."""


class CorruptPage(ValueError):
    """A page doesn't match its checksum."""


def encode_page(entries: Sequence[PageEntry]) -> bytes:
    """Return the page with one or more sorted entries."""
    names, hashes, sizes, are_indexed, blob_ids, records = zip(*entries, strict=True)
    all_names = NAME_SEPARATOR.join(names)
    parts = blob_ids + records
    numbers = struct.pack(f"<{len(sizes)}Q{len(parts)}H", *sizes, *map(len, parts))
    plain = b"".join([_WORD.pack(len(all_names)), all_names, numbers, bytes(are_indexed), *parts])
    rest = b"".join([bytes([len(names)]), *hashes, bytes(cramjam.lz4.compress_block(plain))])
    return _WORD.pack(add_to_checksum(0, rest)) + rest


def may_contain(page: bytes, name: Name) -> bool:
    """Return whether a page may have a name. Creating a file thus rarely decompresses a page. Raises CorruptPage."""
    if page.find(hash_of(name), _HASHES_AT, _HASHES_AT + HASH_BYTES * page[_COUNT_AT]) >= 0:
        return True
    verify_page(page)  # A corrupt hash would make a file vanish.
    return False


def verify_page(page: bytes) -> None:
    """Raise CorruptPage unless a page is intact. It may stay in memory for years, and is copied to other servers."""
    rest = page[_WORD.size :]
    if not rest or not page.startswith(_WORD.pack(add_to_checksum(0, rest))):
        raise CorruptPage("a page of files doesn't match its checksum")


class OpenPage:
    """A decompressed page. An entry's *place* is its position among the `names`."""

    __slots__ = ("_hashes", "_lengths", "_offsets", "_parts", "_paths", "are_indexed", "names", "sizes")

    def __init__(self, page: bytes) -> None:
        """Raises CorruptPage."""
        verify_page(page)
        count = page[_COUNT_AT]
        block_at = _HASHES_AT + HASH_BYTES * count
        self._hashes: Final = page[_HASHES_AT:block_at]
        read = BytesIO(cramjam.lz4.decompress_block(page[block_at:])).read
        (names_bytes,) = _WORD.unpack(read(_WORD.size))
        all_names = read(names_bytes)
        self.names: Final = all_names.split(NAME_SEPARATOR)
        self._paths: Sequence[bytes] = () if _PERCENT in all_names else self.names
        self.sizes: Final[Sequence[int]] = struct.unpack(f"<{count}Q", read(8 * count))
        self._lengths: Final[Sequence[int]] = struct.unpack(f"<{2 * count}H", read(4 * count))
        self.are_indexed: Final = read(count)
        self._parts: Final = read()
        self._offsets: list[int] = []

    @property
    def paths(self) -> Sequence[bytes]:
        """The path of each name."""
        if not self._paths:
            self._paths = [*map(path_of, self.names)]
        return self._paths

    @property
    def blob_ids(self) -> bytes:
        """The blob ids of all entries."""
        return self._parts[: sum(self._lengths[: len(self.names)])]

    @property
    def metadata_bytes(self) -> int:
        """The total length of the names and attributes."""
        offsets = [0, *accumulate(self._lengths)]
        return sum(map(len, self.names)) + attribute_bytes_in(self._parts, offsets[len(self.names) : -1])

    def entry(self, place: int) -> PageEntry:
        """Return one entry."""
        if not self._offsets:
            self._offsets = [0, *accumulate(self._lengths)]
        offsets = self._offsets
        record_place = len(self.names) + place
        name_hash = self._hashes[HASH_BYTES * place : HASH_BYTES * (place + 1)]
        blob_ids = self._parts[offsets[place] : offsets[place + 1]]
        record = self._parts[offsets[record_place] : offsets[record_place + 1]]
        return as_entry((self.names[place], name_hash, self.sizes[place], self.are_indexed[place], blob_ids, record))

    def entries(self) -> list[PageEntry]:
        """Return all entries."""
        return [*map(as_entry, self.entries_at(range(len(self.names))))]

    def entries_at(self, places: range) -> Iterator[EntryFields]:
        """Iterate over consecutive entries, without a line of Python for each."""
        count = len(self.names)
        part = slice(places.start, places.stop)
        hashes = struct.unpack(f"{HASH_BYTES}s" * count, self._hashes)
        blob_ids = self._read_parts(places.start, places.stop)
        records = self._read_parts(count + places.start, count + places.stop)
        columns = self.names[part], hashes[part], self.sizes[part], self.are_indexed[part], blob_ids, records
        return zip(*columns, strict=True)

    def _read_parts(self, start: int, stop: int) -> Iterator[bytes]:
        stream = BytesIO(self._parts)
        stream.seek(sum(self._lengths[:start]))
        return map(stream.read, self._lengths[start:stop])


open_page: Final = lru_cache(maxsize=_OPEN_PAGES)(OpenPage)
"""Decompress a page, unless that was done a moment ago."""
