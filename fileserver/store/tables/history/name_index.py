"""Finds the changes of a file or a prefix in the history, at no cost to writes.

The versions are divided into *chunks*. Once a chunk is complete, its names never change, not even by a purge, and can
be sorted. That happens in the background (:mod:`fileserver.server.resources.indexer`), or when a search gets there.
So the index is a cache: no result depends on it, snapshots lack it, and copies of the history share it.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from typing import Final, TypeAlias

import attrs

from fileserver.model.files import NAME_BYTES_MAX, Name

CHUNK_CHANGES: Final = 4096
"""Sorting this many names takes about 2 ms."""
NameRange: TypeAlias = tuple[Name, Name]
"""The lowest and the highest of the wanted names."""


def name_range(name: Name, *, is_prefix: bool = False) -> NameRange:
    """Return the range of one name, or of all names with a prefix."""
    if is_prefix:
        return name, name + b"\xff" * NAME_BYTES_MAX
    return name, name


def chunk_of(version: int) -> range:
    """Return the versions in the same chunk."""
    start = version - version % CHUNK_CHANGES
    return range(start, start + CHUNK_CHANGES)


@attrs.define(eq=False, repr=False)
class NameIndex:
    """The sorted chunks of one history. Each change takes 10 bytes."""

    _chunks: dict[int, tuple[tuple[Name, ...], array[int]]] = attrs.field(factory=dict)
    """By first version: the names in order, and the position of each in the chunk."""

    def first_missing(self, versions: range) -> range | None:
        """Return the first chunk that lies within these versions and isn't sorted."""
        starts = range(chunk_of(versions.start - 1).stop, chunk_of(versions.stop).start, CHUNK_CHANGES)
        return next((chunk_of(start) for start in starts if start not in self._chunks), None)

    def add(self, chunk: range, names: Sequence[Name]) -> None:
        """Sort the names of a chunk."""
        order = sorted(range(len(chunk)), key=names.__getitem__)
        self._chunks[chunk.start] = tuple(map(names.__getitem__, order)), array("H", order)

    def drop_before(self, version: int) -> None:
        """Forget the chunks that end before a version."""
        for start in [each for each in self._chunks if each + CHUNK_CHANGES <= version]:
            del self._chunks[start]

    def parts(self, wanted: NameRange, versions: range, *, reverse: bool = False) -> Iterator[range]:
        """Divide versions by chunk, and leave out the chunks that are known to lack the wanted names."""
        if not versions:
            return
        low, high = wanted
        starts = range(chunk_of(versions.start).start, versions.stop, CHUNK_CHANGES)
        if reverse:
            starts = starts[::-1]
        for start in starts:
            names, _ = self._chunks.get(start, ((), ()))
            if not names or (low <= names[-1] and names[bisect_left(names, low)] <= high):
                yield range(max(start, versions.start), min(start + CHUNK_CHANGES, versions.stop))

    def look_up(self, wanted: NameRange, part: range) -> dict[int, Name] | None:
        """Return the wanted names in a part of a chunk, by ascending version; None if the chunk isn't sorted."""
        start = chunk_of(part.start).start
        if start not in self._chunks:
            return None
        names, positions = self._chunks[start]
        low, high = wanted
        found = slice(bisect_left(names, low), bisect_right(names, high))
        pairs = sorted(zip(map(start.__add__, positions[found]), names[found], strict=True))
        return dict(pairs[bisect_left(pairs, (part.start,)) : bisect_left(pairs, (part.stop,))])
