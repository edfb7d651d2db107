"""Names in order of path.

Theory of operation
    A `SortedKeyList` would keep the path next to each name with an escape, which doubles its memory, and it can't be
    loaded in steps. This index keeps only names, in buckets, and computes the few paths that a binary search looks at.

    Until a name has a ``%``, both orders are the same, so there are no buckets and the sorted names are used instead.

Invariants
    The paths in bucket ``n`` are from ``_bounds[n - 1]`` to ``_bounds[n]``. Only a sole bucket can be empty.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from itertools import chain, islice
from typing import Final

import attrs
from sortedcontainers import SortedList

from fileserver.model.files import Name
from fileserver.model.names import path_of

BUCKET_NAMES_MAX: Final = 1024
_PERCENT: Final = ord("%")


@attrs.define(eq=False, repr=False)
class PathIndex:
    """A set of names, sorted by path."""

    _names: SortedList
    """The same names in their own order. The owner adds a name there after it has added it here."""
    _buckets: list[list[Name]] = attrs.field(factory=list, init=False)
    _bounds: list[bytes] = attrs.field(factory=list, init=False)
    _has_escapes: list[bool] = attrs.field(factory=list, init=False)
    """For each bucket; if not, its names are their own paths, and searching it is faster."""

    def add(self, name: Name) -> None:
        """Add a new name."""
        if not self._buckets:
            if _PERCENT not in name:
                return
            self._make_buckets()
        path = path_of(name)
        number, place = self._locate(path)
        bucket = self._buckets[number]
        bucket.insert(place, name)
        if path != name:
            self._has_escapes[number] = True
        if len(bucket) > BUCKET_NAMES_MAX:
            self._split(number)

    def load(self, names: Iterable[Name]) -> None:
        """Add one or more new names, which is fast if few others lie between them. Call `finish_loading` at the end."""
        if not self._buckets:
            self._make_buckets()
        self._add_sorted(sorted(names, key=path_of))

    def finish_loading(self) -> None:
        """Drop the buckets if they aren't needed."""
        if not any(self._has_escapes):
            self._buckets, self._bounds, self._has_escapes = [], [], []

    def remove(self, name: Name) -> None:
        """Remove a name, which must be there."""
        if not self._buckets:
            return
        number, place = self._locate(path_of(name))
        while self._buckets[number][place : place + 1] != [name]:
            number, place = (number, place + 1) if place < len(self._buckets[number]) else (number + 1, 0)
        del self._buckets[number][place]
        if self._bounds and not self._buckets[number]:
            del self._buckets[number], self._has_escapes[number], self._bounds[max(number - 1, 0)]

    def between(self, start: bytes, end: bytes) -> Iterator[Name]:
        """Return the names with paths from ``start`` to before ``end``. The index must not change meanwhile."""
        if not self._buckets:
            return iter(self._names.irange(start, end, inclusive=(True, False)))
        return chain.from_iterable(self._slices(start, end))

    def _make_buckets(self) -> None:
        names = iter(self._names)
        self._buckets = [*iter(lambda: [*islice(names, BUCKET_NAMES_MAX)], [])] or [[]]
        self._bounds = [bucket[-1] for bucket in self._buckets[:-1]]
        self._has_escapes = [False] * len(self._buckets)

    def _slices(self, start: bytes, end: bytes) -> Iterator[Iterator[Name]]:
        first, place = self._locate(start)
        for number in range(first, bisect_left(self._bounds, end) + 1):
            bucket = self._buckets[number]
            stop = len(bucket) if bucket and path_of(bucket[-1]) < end else self._place(number, end)
            yield map(bucket.__getitem__, range(place, stop))
            place = 0

    def _locate(self, path: bytes) -> tuple[int, int]:
        """Return the bucket and the place in it before which all paths are lower."""
        number = bisect_left(self._bounds, path)
        return number, self._place(number, path)

    def _place(self, number: int, path: bytes) -> int:
        bucket = self._buckets[number]
        return bisect_left(bucket, path, key=path_of) if self._has_escapes[number] else bisect_left(bucket, path)

    def _add_sorted(self, names: list[Name]) -> None:
        number, place = self._locate(path_of(names[0]))
        if len(names) > 1 and (number, place) != self._locate(path_of(names[-1])):
            self._add_sorted(names[: len(names) // 2])
            self._add_sorted(names[len(names) // 2 :])
            return
        self._buckets[number][place:place] = names
        self._has_escapes[number] |= _PERCENT in b"".join(names)
        self._split(number)

    def _split(self, number: int) -> None:
        """Halve a bucket until no part is too large."""
        bucket = self._buckets[number]
        if len(bucket) > BUCKET_NAMES_MAX:
            halves = bucket[: len(bucket) // 2], bucket[len(bucket) // 2 :]
            self._buckets[number : number + 1] = halves
            self._has_escapes[number : number + 1] = [_PERCENT in b"".join(half) for half in halves]
            self._bounds.insert(number, path_of(halves[0][-1]))
            self._split(number + 1)
            self._split(number)
