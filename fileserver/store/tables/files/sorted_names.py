"""Names in their own order."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence

from sortedcontainers import SortedList

from fileserver.model.files import Name


class SortedNames(SortedList):  # type: ignore[misc]
    """A sorted list that can be loaded in steps. `update` either sorts everything again or adds names one by one."""

    def load(self, names: Sequence[Name]) -> None:
        """Append some hundred names, which are in order and come after all others."""
        if not self._lists:
            self.update(names)
            return
        self._lists[-1] += names
        self._maxes[-1] = names[-1]
        self._len += len(names)
        self._index.clear()
        self._expand(len(self._lists) - 1)

    def remove(self, name: Name) -> None:
        """Remove a name, which must be there. Skip the inherited bookkeeping if it would change nothing."""
        number = bisect_left(self._maxes, name)
        sublist = self._lists[number]
        at = bisect_left(sublist, name)
        remaining = len(sublist) - 1
        if self._index or at == remaining or remaining <= self._load // 2:
            self._delete(number, at)
        else:
            del sublist[at]
            self._len -= 1
