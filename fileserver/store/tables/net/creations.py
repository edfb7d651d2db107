"""Which versions have created a file in the safety net, and who made them.

A creation destroys nothing, so it gets no row. The file has the name and the date, and this table has the rest, in
*runs* of consecutive versions with one author. A version that is in no run counts as unrecorded, never as a creation.
So forgetting the oldest runs can only make an undo leave a file alone.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from typing import Final, NamedTuple

import attrs

RUNS_MAX: Final = 240_000
_FORGOTTEN_AT_ONCE: Final = 30_000
"""At least 200,000 runs always remain."""


class Creation(NamedTuple):
    """What a file doesn't know about the change that has created it."""

    since: int
    """The first version of its transaction."""
    author: bytes


@attrs.define(eq=False)
class Creations:
    """The runs by column, oldest first, in 32 bytes each. The attributes are for reading only."""

    starts: array[int] = attrs.Factory(lambda: array("q"))
    ends: array[int] = attrs.Factory(lambda: array("q"))
    transactions: array[int] = attrs.Factory(lambda: array("q"))
    """The first version of the run's transaction; 0 if each of its versions is a transaction."""
    authors: list[bytes] = attrs.Factory(list)
    _shared_authors: dict[bytes, bytes] = attrs.field(factory=dict, init=False)

    def add(self, start: int, end: int, transaction: int, author: bytes) -> None:
        """Add the versions from ``start`` to before ``end``, which come after all others."""
        ends = self.ends
        if ends and ends[-1] == start and self.transactions[-1] == transaction and self.authors[-1] == author:
            ends[-1] = end
            return
        if len(ends) >= RUNS_MAX:
            self._forget_oldest()
        self.starts.append(start)
        ends.append(end)
        self.transactions.append(transaction)
        self.authors.append(self._shared_authors.setdefault(author, author))

    def _forget_oldest(self) -> None:
        for column in (self.starts, self.ends, self.transactions, self.authors):
            del column[:_FORGOTTEN_AT_ONCE]
        self._shared_authors.clear()

    def has(self, version: int) -> bool:
        """Return whether `find` would succeed."""
        at = bisect_right(self.ends, version)
        return at < len(self.ends) and self.starts[at] <= version

    def find(self, version: int) -> Creation | None:
        """Return the creation with a version; None if that was another change, or has been forgotten."""
        at = bisect_right(self.starts, version) - 1
        if at < 0 or version >= self.ends[at]:
            return None
        return tuple.__new__(Creation, (self.transactions[at] or version, self.authors[at]))

    def start_of_transaction(self, version: int) -> int:
        """Return the first version of the transaction that contains a version, as far as the creations show it."""
        at = bisect_right(self.ends, version)
        transaction = self.transactions[at] if at < len(self.ends) else 0
        return transaction if 0 < transaction < version else version

    def copy(self) -> Creations:
        """Return a copy that later changes don't affect."""
        return Creations(self.starts[:], self.ends[:], self.transactions[:], self.authors[:])
