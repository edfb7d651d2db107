"""A mapping from names to files, which hides whether a file is packed.

Theory of operation
    A file is either *unpacked*, as a tuple in a dictionary, or *packed*, as an entry in a compressed page that takes a
    sixth of the memory. Only unpacked files change, so the table unpacks a file first, and the packer moves files back
    (:mod:`fileserver.store.tables.files.packer`). Reading moves nothing: a lookup decodes a copy, and a scan merges the
    names of both kinds.

Invariants
    No name is both packed and unpacked. `FileMap.pins` has one pin for each blob id in a packed file.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Mapping
from heapq import merge
from itertools import chain, islice, repeat
from typing import Final, TypeAlias
from zlib import crc32

from fileserver.model.content.contents import extents_of
from fileserver.model.files import NO_FILE, File, Name, StoredFile, as_file, size_in
from fileserver.model.names import end_of_prefix, path_of
from fileserver.store.content.blob_table import BlobTable, Pins
from fileserver.store.tables.files.packed.entries import decode_entry, encode_entry
from fileserver.store.tables.files.packed.page_list import Order, PageList, Run
from fileserver.store.tables.files.packed.pages import OpenPage
from fileserver.store.tables.files.packing_limits import PackingLimits
from fileserver.store.tables.files.unpacked_files import UnpackedFiles
from fileserver.store.tables.sharded_dict import SHARDS

_COMPACTED_AT_ONCE: Final = 32
_Item: TypeAlias = tuple[Name, File]


def path_of_item(item: tuple[Name, File]) -> bytes:
    """Return the key by which listings are sorted."""
    return path_of(item[0])


def _interleaved(
    unpacked: Iterator[_Item], runs: Iterable[Run], order: Order, blobs: BlobTable | None
) -> Iterator[Iterable[_Item]]:
    """Yield both kinds of file in order, in lazy groups. `merge` would take as long as decoding the packed ones."""
    item = next(unpacked, None)
    for keys, names, entries in runs:
        packed = zip(names, map(as_file, map(decode_entry, entries, repeat(blobs))), strict=True)
        passed = 0
        while item is not None:
            place = bisect_left(keys, item[0] if order is None else order(item[0]))
            if place == len(keys):
                break
            if place > passed:
                yield islice(packed, place - passed)
                passed = place
            yield (item,)
            item = next(unpacked, None)
        yield packed
    if item is not None:
        yield (item,)
        yield unpacked


class FileMap(Mapping[Name, StoredFile]):
    """All files of a table, in order of name. No file may change while an iterator is in use."""

    def __init__(self, blobs: BlobTable, limits: PackingLimits) -> None:
        self.limits: Final = limits
        self.unpacked: Final = UnpackedFiles()
        self.shards: Final = self.unpacked.by_name.shards
        """The unpacked files. Code that runs for every request saves calls by looking here first."""
        self.packed: Final = PageList(limits.page_files)
        self.pins: Final = Pins()
        self.reused = 0
        """How many files have been unpacked to change them, which estimates the working set."""
        self._blobs: Final = blobs
        self._cache: Final[dict[int, dict[Name, StoredFile]]] = {}
        """Copies of the packed files that were read recently, in shards."""

    def __len__(self) -> int:
        """Count the files."""
        return len(self.unpacked.names) + self.packed.files

    def __iter__(self) -> Iterator[Name]:
        """Iterate over all names."""
        return self.names_between(b"", end_of_prefix(b""))

    def __contains__(self, name: object) -> bool:
        """Return whether a file exists."""
        assert isinstance(name, bytes)
        return name in self.shards[hash(name) % SHARDS] or self.packed.get(name) is not None

    def __getitem__(self, name: Name) -> StoredFile:
        """Return a file without caching it."""
        file = self._find(name)
        if file is None:
            raise KeyError(name)
        return file

    def get_all(self, names: Iterable[Name], default: StoredFile) -> Iterator[StoredFile]:
        """Look up files lazily, without caching them."""
        if not self.packed.files:
            return self.unpacked.by_name.get_all(names, default)
        return (self._find(name) or default for name in names)

    def maybe_packed(self, names: Iterable[Name]) -> Iterator[Name]:
        """Filter out the names of unpacked files lazily, and all names if no file is packed."""
        if not self.packed.files:
            return iter(())
        return (name for name in names if name not in self.shards[hash(name) % SHARDS])

    def read_packed(self, name: Name) -> StoredFile | None:
        """Return a packed file, and cache it; None if no packed file has this name."""
        cached = self._cache_shard(name)
        if name in cached:
            return cached[name]
        entry = self.packed.get(name)
        if entry is None:
            return None
        if 2 * SHARDS * len(cached) >= self.limits.unpacked_max:
            cached.clear()  # Tracking the use of each file would cost more than decoding the busy ones again.
        file = cached[name] = decode_entry(entry, self._blobs)
        return file

    def _find(self, name: Name) -> StoredFile | None:
        file = self.shards[hash(name) % SHARDS].get(name)
        if file is not None:
            return file
        entry = self.packed.get(name)
        return None if entry is None else decode_entry(entry, self._blobs)

    def _cache_shard(self, name: Name) -> dict[Name, StoredFile]:
        return self._cache.setdefault(crc32(name) % SHARDS, {})  # With `hash`, a simulation wouldn't be repeatable.

    # Ranges, which include their start but not their end

    def names_between(self, start: Name, end: Name) -> Iterator[Name]:
        """Iterate over a range of names."""
        unpacked = self.unpacked.names_between(start, end)
        if not self.packed.files:
            return unpacked
        return merge(unpacked, self.packed.names(start, end))

    def items_between(self, start: Name, end: Name) -> Iterator[tuple[Name, File]]:
        """Iterate over the names of `names_between` with their files, without searching for each or caching it."""
        unpacked = self.unpacked.items_between(start, end)
        if not self.packed.files:
            return unpacked
        return chain.from_iterable(_interleaved(unpacked, self.packed.runs(start, end), None, self._blobs))

    def names_by_path(self, start: bytes, end: bytes) -> Iterator[Name]:
        """Iterate over the names in a range of paths, in order of path."""
        unpacked = self.unpacked.by_path.between(start, end)
        if not self.packed.files:
            return unpacked
        return merge(unpacked, self.packed.names(start, end, path_of), key=path_of)

    def items_by_path(self, start: bytes, end: bytes) -> Iterator[tuple[Name, File]]:
        """Iterate over the names of `names_by_path` with their files, which may lack their content."""
        unpacked = self.unpacked.items_by_path(start, end)
        if not self.packed.files:
            return unpacked
        return chain.from_iterable(_interleaved(unpacked, self.packed.runs(start, end, path_of), path_of, None))

    def sizes_between(self, start: Name, end: Name) -> Iterator[int]:
        """Iterate over the sizes of the files in a range of names, in no particular order."""
        unpacked = self.unpacked.get_all(self.unpacked.names_between(start, end), NO_FILE)
        return chain(map(size_in, unpacked), self.packed.sizes(start, end))

    def count_between(self, start: Name, end: Name, limit: int) -> int:
        """Count the files in a range of names. The limit bounds both the result and the work."""
        names = self.unpacked.names
        unpacked: int = names.bisect_left(end) - names.bisect_left(start)
        packed = self.packed.count(start, end, limit) if self.packed.files else 0
        return min(unpacked + packed, limit)

    # Changing the form of files

    def pack(self, names: Iterable[Name]) -> None:
        """Pack as many of some unpacked files as possible. Their names must be sorted, and belong to one page."""
        entries = [encode_entry(name, self.unpacked.by_name[name]) for name in names]
        for entry in self.packed.insert([*filter(None, entries)]):
            if entry.blob_ids:
                self._blobs.pin(self.pins, entry.blob_ids)
            self.unpacked.pop(entry.name)

    def unpack(self, name: Name) -> StoredFile:
        """Unpack a file, and return it; `NO_FILE` if no packed file has this name."""
        entry = self.packed.get(name)
        if entry is None:
            return NO_FILE
        file = self._cache_shard(name).get(name) or decode_entry(entry, self._blobs)
        self.remove_packed({name: file})
        self.unpacked.add(name, file)
        self.reused += 1
        return file

    def remove_packed(self, files: Mapping[Name, StoredFile]) -> None:
        """Remove packed files, which the caller has read with their content."""
        self.packed.remove_all(sorted(files))
        for name, (_, _, _, content, _, _, _) in files.items():
            if cached := self._cache.get(crc32(name) % SHARDS):
                cached.pop(name, None)
            if type(content) is tuple:
                self._blobs.unpin(self.pins, [extent.blob.id for extent in extents_of(content)])

    def shrink(self) -> bool:
        """Give up some memory that only saves time, and return whether that was all. This counts as a change."""
        self.reused = 0
        if self._cache:
            self._cache.popitem()
        return self.packed.compact(_COMPACTED_AT_ONCE) and not self._cache

    def load_page(self, data: bytes) -> OpenPage:
        """Add a page from a snapshot, and return it. Raises ValueError."""
        page = self.packed.append(data)
        self._blobs.pin(self.pins, page.blob_ids)
        return page
