"""Sizes the reserve (:mod:`raftnode.storage.reserve`) from measurements.

The next snapshot is taken to be the last one plus what the state has gained since. The log measures that gain, unless
its entries are compressed, or copy or expire data. So the application's totals measure it too, and the larger figure
counts. Neither depends on how a snapshot is encoded, and neither has to be exact: the allowance absorbs an error, and
each snapshot starts again from a real size.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

import attrs

from raftnode.storage.storage import Storage

_LOG_SEGMENTS: Final = 3
"""The log of a full disk needs this many: one that a snapshot replaces, one in use, and the next."""


class StateTotals(NamedTuple):
    """The application's figures for the size of its state."""

    by_content: Sequence[int] = ()
    """The sizes of some parts that share no data, where content counts as part of the files."""
    by_history: Sequence[int] = ()
    """The same, but content counts as part of the changes. Of the two, the one that has grown most applies."""
    attachments: int = 0
    """How many files may have to be created before the next snapshot."""

    def growth_since(self, earlier: StateTotals) -> int:
        """Add up the parts that have grown. What has left another part may have been stored more compactly there."""
        return max(_growth(earlier.by_content, self.by_content), _growth(earlier.by_history, self.by_history))

    def net_growth_since(self, earlier: StateTotals) -> int:
        """Return about how many bytes the state has gained; a negative number if it has shrunk."""
        return self.growth_since(earlier) - earlier.growth_since(self)


def _growth(earlier: Sequence[int], later: Sequence[int]) -> int:
    return sum(max(now - then, 0) for then, now in zip(earlier, later, strict=True))


@attrs.define(eq=False)
class ReserveSizer:
    """Tells one server's reserve what to hold."""

    _storage: Storage
    measure: Callable[[], StateTotals] = attrs.field(default=StateTotals, init=False)
    covered: StateTotals = attrs.field(factory=StateTotals, init=False)
    """The totals of the newest snapshot."""
    unsaved_bytes: int = attrs.field(default=0, init=False)
    """The size of a later snapshot that hasn't been saved, perhaps because it didn't fit."""
    _circulating_bytes: int = attrs.field(default=0, init=False)
    grown_bytes: int = attrs.field(default=0, init=False)
    """How much the totals had grown since the newest snapshot, at the last `resize`."""

    def note_snapshot(self, size_bytes: int, totals: StateTotals) -> None:
        """Start again from a snapshot that has been saved."""
        self._storage.reserve.saved_snapshot_bytes = size_bytes
        self.covered = totals
        self.unsaved_bytes = 0

    def resize(self, logged_bytes: int, *, is_snapshot_running: bool) -> None:
        """Update the size of the reserve and what is left of the allowance, given the log since the newest snapshot."""
        reserve = self._storage.reserve
        totals = self.measure()
        self.grown_bytes = totals.growth_since(self.covered)
        replaced_bytes = reserve.saved_snapshot_bytes + logged_bytes
        next_bytes = max(replaced_bytes, reserve.saved_snapshot_bytes + self.grown_bytes, self.unsaved_bytes)
        # The files that the next snapshot replaces become the reserve for the one after it, so add what they lack.
        # Before the first snapshot, the reserve has a second file for that.
        lacking_bytes = next_bytes - replaced_bytes if reserve.saved_snapshot_bytes else 0
        reserve.inodes.wanted = totals.attachments
        reserve.expect_snapshot(next_bytes + lacking_bytes)

        # On a full disk, the same space circulates between the reserve, the log and the snapshots. While a snapshot
        # moves it around, the last total still holds.
        if not is_snapshot_running:
            self._circulating_bytes = reserve.size_bytes + replaced_bytes + self._storage.prepared_log_bytes
        needed_bytes = 2 * next_bytes + _LOG_SEGMENTS * reserve.segment_bytes + reserve.allowance_bytes // 2
        reserve.allowance_left_bytes = (self._circulating_bytes - needed_bytes) // 2
