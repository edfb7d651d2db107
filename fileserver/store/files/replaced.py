"""The content that the changes in the history have replaced or removed.

Theory of operation
    Nearly every write replaces something, and hardly any of that is ever read. So there is no index to maintain: the
    content is in a queue, in groups of consecutive changes, and its versions are in one byte string with eight bytes
    for each change. A read searches that string.

Invariants
    The changes of a group are in the same row of the history, so groups leave as a whole.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections import deque
from collections.abc import Iterator, Sequence
from operator import itemgetter
from typing import Final, TypeAlias

import attrs

from fileserver.model.contents import Content, size_of

Group: TypeAlias = tuple[int, tuple[Content, ...], int]
"""The version of the first change, the content that each change has replaced, and the sum of its sizes."""
GROUP_CHANGES_MAX: Final = 256
_VERSION_BYTES: Final = 8
_PACKED_AT_ONCE: Final = 1024


def _swapped(versions: list[int] | bytearray) -> array[int]:
    """Reverse the bytes of each version. A search is fastest if the last byte varies most."""
    swapped = array("Q", versions)
    swapped.byteswap()
    return swapped


@attrs.define(eq=False, repr=False)
class ReplacedContent:
    """The replaced content of one history. The attributes are for reading only."""

    size_bytes: int = 0
    next_change: int = 0
    """The version after that of the last change that was added."""
    _groups: deque[Group] = attrs.field(factory=deque)
    _versions: bytearray = attrs.field(factory=bytearray)
    """What each change from `_first_packed` on has replaced; 0 for nothing."""
    _first_packed: int = 0
    _unpacked: list[int] = attrs.field(factory=list)
    """What the remaining changes up to `next_change` have replaced. Packing many at once is cheaper."""

    def add(self, change: int, versions: Sequence[int], contents: tuple[Content, ...], size: int) -> None:
        """Add a group, whose first change has the version ``change``."""
        if not self._groups:
            self._first_packed, self._versions, self._unpacked = change, bytearray(), []
        elif change != self.next_change:
            self._unpacked += [0] * (change - self.next_change)
        self._unpacked += versions
        self._groups.append((change, contents, size))
        self.next_change = change + len(versions)
        self.size_bytes += size
        if len(self._unpacked) >= _PACKED_AT_ONCE:
            self._pack()

    def drop_before(self, change: int) -> None:
        """Drop what earlier changes have replaced."""
        groups = self._groups
        while groups and groups[0][0] < change:
            self.size_bytes -= groups.popleft()[2]

    def _pack(self) -> None:
        """Leave exactly the versions from the first group on in `_versions`."""
        first = self._groups[0][0] if self._groups else self.next_change
        self._versions += _swapped(self._unpacked)
        del self._versions[: _VERSION_BYTES * (first - self._first_packed)]
        self._first_packed, self._unpacked = first, []

    def find(self, version: int) -> Iterator[tuple[int, Content]]:
        """Yield each change that has replaced a version, with its content. Only imports can lead to more than one."""
        self._pack()
        pattern, offset = _swapped([version]).tobytes(), -1
        while (offset := self._versions.find(pattern, offset + 1)) >= 0:
            if offset % _VERSION_BYTES == 0:
                change = self._first_packed + offset // _VERSION_BYTES
                first, contents, _ = self._groups[self._place_of(change)]
                yield change, contents[change - first]

    def _place_of(self, change: int) -> int:
        return bisect_right(self._groups, change, key=itemgetter(0)) - 1

    def size_of(self, change: int) -> int:
        """Return the size of what a change has replaced."""
        if not self.replaced_by(change):
            return 0
        first, contents, _ = self._groups[self._place_of(change)]
        return size_of(contents[change - first])

    def take(self, change: int) -> int:
        """Drop the content that a change has replaced, and return its version, which stays."""
        place, taken_bytes = self._place_of(change), self.size_of(change)
        first, contents, size = self._groups[place]
        emptied = (*contents[: change - first], b"", *contents[change - first + 1 :])
        self._groups[place] = first, emptied, size - taken_bytes
        self.size_bytes -= taken_bytes
        return self.replaced_by(change)

    def take_large(self) -> list[tuple[int, int, Content]]:
        """Drop all ropes, and return each with the change that has replaced it and its version."""
        ropes = [
            (change, content)
            for first, contents, _ in self._groups
            if tuple in map(type, contents)
            for change, content in enumerate(contents, first)
            if isinstance(content, tuple)
        ]
        return [(change, self.take(change), content) for change, content in ropes]

    def replaced_by(self, change: int) -> int:
        """Return the version that a change has replaced; 0 if none is kept."""
        self._pack()
        if not self._first_packed <= change < self.next_change:
            return 0
        offset = _VERSION_BYTES * (change - self._first_packed)
        return _swapped(self._versions[offset : offset + _VERSION_BYTES])[0]

    def groups(self) -> Iterator[tuple[int, Sequence[int], tuple[Content, ...]]]:
        """Yield the first change, the versions and the content of each group."""
        self._pack()
        for change, contents, _ in self._groups:
            offset = _VERSION_BYTES * (change - self._first_packed)
            yield change, _swapped(self._versions[offset : offset + _VERSION_BYTES * len(contents)]), contents

    def copy(self) -> ReplacedContent:
        """Return a copy that shares the content."""
        self._pack()
        return attrs.evolve(self, groups=self._groups.copy(), versions=self._versions.copy(), unpacked=[])
