"""Which versions of the history were made at one instant: by a transaction, or by a command with several events.

Only transactions of two or more versions are recorded, so plain writes cost nothing. Each expiry stands alone.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left

import attrs


@attrs.define
class TransactionBounds:
    """The first and last versions of transactions."""

    bounds: array[int] = attrs.field(factory=lambda: array("Q"))
    """First, last, first, last and so on, in ascending order."""

    def add(self, first: int, last: int) -> None:
        """Record the latest transaction."""
        if first < last:
            self.bounds.extend((first, last))

    def start_of(self, version: int) -> int:
        """Return the first version of the transaction that a version belongs to."""
        place = bisect_left(self.bounds, version)
        return self.bounds[place - 1] if place % 2 else version

    def end_of(self, version: int) -> int:
        """Return the last version of the transaction that a version belongs to."""
        bounds = self.bounds
        place = bisect_left(bounds, version)
        first = place - place % 2
        if first < len(bounds) and bounds[first] <= version:
            return bounds[first + 1]
        return version

    def drop_before(self, version: int) -> None:
        """Forget the transactions that end before a version."""
        place = bisect_left(self.bounds, version)
        del self.bounds[: place - place % 2]

    def copy(self) -> TransactionBounds:
        """Return a copy."""
        return TransactionBounds(self.bounds[:])
