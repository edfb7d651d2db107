"""Names in order of path.

Theory of operation
    A `SortedKeyList` would keep the path next to each name with an escape, which doubles its memory, and it can't be
    loaded in steps. This index keeps only names, in leaves, and computes the few paths that a binary search looks at.

    Until a name has a ``%``, both orders are the same, so there are no leaves and the sorted names are used instead.
    Many names have leaves anyway, since making them all at once would stall the server.

Invariants
    The paths in leaf ``n`` are from ``_bounds[n - 1]`` to ``_bounds[n]``. Only a sole leaf can be empty.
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

LEAF_NAMES_MAX: Final = 1024
WITHOUT_LEAVES_MAX: Final = 250_000
_PERCENT: Final = ord("%")


@attrs.define(eq=False, repr=False)
class PathIndex:
    """A set of names, sorted by path."""

    _names: SortedList
    """The same names in their own order. The owner adds a name there after it has added it here."""
    _leaves: list[list[Name]] = attrs.field(factory=list, init=False)
    _bounds: list[bytes] = attrs.field(factory=list, init=False)
    _has_escapes: list[bool] = attrs.field(factory=list, init=False)
    """For each leaf; if not, its names are their own paths, and searching it is faster."""
    _count: int = attrs.field(default=0, init=False)
    """How many names there are while there are no leaves. Asking `_names` takes longer."""

    def add(self, name: Name) -> None:
        """Add a new name."""
        if not self._leaves:
            if _PERCENT not in name and self._count < WITHOUT_LEAVES_MAX:
                self._count += 1
                return
            self._make_leaves()
        path = path_of(name) if _PERCENT in name else name
        number = bisect_left(self._bounds, path)
        leaf = self._leaves[number]
        leaf.insert(self._place(number, path), name)
        if path != name:
            self._has_escapes[number] = True
        if len(leaf) > LEAF_NAMES_MAX:
            self._split(number)

    def load(self, names: Iterable[Name]) -> None:
        """Add one or more new names, which is fast if few others lie between them. Call `finish_loading` at the end."""
        if not self._leaves:
            self._make_leaves()
        self._add_sorted(sorted(names, key=path_of))

    def finish_loading(self) -> None:
        """Drop the leaves if they aren't needed."""
        self._count = len(self._names)
        if self._count <= WITHOUT_LEAVES_MAX and not any(self._has_escapes):
            self._leaves = []
            self._bounds = []
            self._has_escapes = []

    def remove(self, name: Name) -> None:
        """Remove a name, which must be there."""
        if not self._leaves:
            self._count -= 1
            return
        number, place = self._locate(path_of(name))
        # Several names can spell the same path, and they may continue in the next leaf.
        while self._leaves[number][place : place + 1] != [name]:
            place += 1
            if place > len(self._leaves[number]):
                number += 1
                place = 0
        del self._leaves[number][place]
        if self._bounds and not self._leaves[number]:
            del self._leaves[number]
            del self._has_escapes[number]
            del self._bounds[max(number - 1, 0)]

    def between(self, start: bytes, end: bytes) -> Iterator[Name]:
        """Return the names with paths from ``start`` to before ``end``. The index must not change meanwhile."""
        if not self._leaves:
            names: Iterator[Name] = self._names.irange(start, end, inclusive=(True, False))
            return names
        return chain.from_iterable(self._slices(start, end))

    def _make_leaves(self) -> None:
        names = iter(self._names)
        self._leaves = [[*islice(names, LEAF_NAMES_MAX)]]
        while leaf := [*islice(names, LEAF_NAMES_MAX)]:
            self._leaves.append(leaf)
        self._bounds = [leaf[-1] for leaf in self._leaves[:-1]]
        self._has_escapes = [False] * len(self._leaves)

    def _slices(self, start: bytes, end: bytes) -> Iterator[Iterator[Name]]:
        first, place = self._locate(start)
        for number in range(first, bisect_left(self._bounds, end) + 1):
            leaf = self._leaves[number]
            stop = len(leaf) if leaf and path_of(leaf[-1]) < end else self._place(number, end)
            yield map(leaf.__getitem__, range(place, stop))
            place = 0

    def _locate(self, path: bytes) -> tuple[int, int]:
        """Return the leaf and the place in it before which all paths are lower."""
        number = bisect_left(self._bounds, path)
        return number, self._place(number, path)

    def _place(self, number: int, path: bytes) -> int:
        leaf = self._leaves[number]
        return bisect_left(leaf, path, key=path_of) if self._has_escapes[number] else bisect_left(leaf, path)

    def _add_sorted(self, names: list[Name]) -> None:
        number, place = self._locate(path_of(names[0]))
        if len(names) > 1 and (number, place) != self._locate(path_of(names[-1])):
            self._add_sorted(names[: len(names) // 2])
            self._add_sorted(names[len(names) // 2 :])
            return
        self._leaves[number][place:place] = names
        self._has_escapes[number] |= _PERCENT in b"".join(names)
        self._split(number)

    def _split(self, number: int) -> None:
        """Halve a leaf until no part is too large."""
        leaf = self._leaves[number]
        if len(leaf) > LEAF_NAMES_MAX:
            halves = leaf[: len(leaf) // 2], leaf[len(leaf) // 2 :]
            self._leaves[number : number + 1] = halves
            self._has_escapes[number : number + 1] = [_PERCENT in b"".join(half) for half in halves]
            self._bounds.insert(number, path_of(halves[0][-1]))
            self._split(number + 1)
            self._split(number)
