"""Files in the order in which they expire."""

from __future__ import annotations

from itertools import islice

from sortedcontainers import SortedList

from fileserver.model.files import Name


class Deadlines(SortedList):  # type: ignore[misc]
    """A sorted list that gives up its first entries at once. Deleting a slice would search for each of them."""

    def first(self, count: int) -> list[tuple[int, int, Name]]:
        """Return up to ``count`` entries. A slice may rebuild the positional index, which `pop_first` discards."""
        return [*islice(self, count)]

    def pop_first(self, count: int) -> list[tuple[int, int, Name]]:
        """Remove and return the first entries. There must be that many."""
        entries: list[tuple[int, int, Name]] = []
        while len(entries) < count:
            missing = count - len(entries)
            sublist = self._lists[0]
            entries += sublist[:missing]
            del sublist[:missing]
            if not sublist:
                del self._lists[0]
                del self._maxes[0]
        self._len -= count
        self._index.clear()
        return entries
