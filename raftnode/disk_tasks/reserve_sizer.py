"""Sizes the reserve (:mod:`raftnode.storage.reserve`) from measurements.

The next snapshot is taken to be the last one plus what the state has gained since. The log measures that gain, unless
its entries are compressed, or copy or expire data. So the application's totals measure it too, and the larger figure
counts. Neither depends on how a snapshot is encoded, and neither has to be exact: the allowance absorbs an error, and
each snapshot starts again from a real size.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, NamedTuple, Protocol, Self

import attrs

from raftnode.storage.storage import Storage

_STEPS_PER_ALLOWANCE: Final = 256
"""Entries can be compressed about this much, so the state can't outgrow the allowance between two measurements."""
_LOG_SEGMENTS: Final = 3
"""The log of a full disk needs this many: one that a snapshot replaces, one in use, and the next."""


class Totals(Protocol):
    """The application's figures for the size of its state."""

    @property
    def attachments(self) -> int:
        """How many files may have to be created before the next snapshot."""

    def growth_since(self, earlier: Self, /) -> int:
        """Return about how many bytes were added, without subtracting those that were removed elsewhere."""


class _NoTotals:
    """For an application whose state grows no faster than its log."""

    attachments = 0

    def growth_since(self, _earlier: Self, /) -> int:
        return 0


class Reading(NamedTuple):
    """The measurements at one moment."""

    applied_bytes: int
    totals: Any

    def net_growth_since(self, earlier: Reading) -> int:
        """Return about how many bytes the state has gained; a negative number if it has shrunk."""
        added_bytes: int = self.totals.growth_since(earlier.totals)
        removed_bytes: int = earlier.totals.growth_since(self.totals)
        return added_bytes - removed_bytes


@attrs.define(eq=False)
class ReserveSizer:
    """Tells one server's reserve what to hold."""

    _storage: Storage
    _measure: Callable[[], Totals] = attrs.field(default=_NoTotals, init=False)
    _covered: Reading = attrs.field(default=Reading(0, _NoTotals()), init=False)
    """The reading for the newest snapshot."""
    _unsaved_bytes: int = attrs.field(default=0, init=False)
    """The size of a later snapshot that hasn't been saved."""
    _circulating_bytes: int = attrs.field(default=0, init=False)
    grown_bytes: int = attrs.field(default=0, init=False)
    """How much the totals had grown since the newest snapshot, at the last `resize`."""
    step_bytes: int = attrs.field(default=0, init=False)
    """After how much log to `resize` again."""

    def measure_with(self, measure: Callable[[], Totals]) -> None:
        """Use the application's totals. Call this before applying the log."""
        self._measure = measure
        self._covered = self.read(self._covered.applied_bytes)

    def read(self, applied_bytes: int) -> Reading:
        """Measure the state, to which this much log has been applied."""
        return Reading(applied_bytes, self._measure())

    def note_snapshot(self, size_bytes: int, reading: Reading) -> None:
        """Start again from a snapshot that has been saved."""
        self._storage.reserve.saved_snapshot_bytes = size_bytes
        self._covered = reading
        self._unsaved_bytes = 0

    def note_unsaved_snapshot(self, size_bytes: int) -> None:
        """Hold at least the size of a snapshot that isn't saved yet, and may not fit."""
        self._unsaved_bytes = size_bytes

    def count_freeable_bytes(self, now: Reading) -> int:
        """Return about how much smaller a new snapshot would be than the newest one and the log since."""
        logged_bytes = now.applied_bytes - self._covered.applied_bytes
        return logged_bytes - now.net_growth_since(self._covered)

    def resize(self, now: Reading, *, is_snapshot_running: bool) -> None:
        """Update the size of the reserve, and what is left of the allowance."""
        reserve = self._storage.reserve
        logged_bytes = now.applied_bytes - self._covered.applied_bytes
        self.grown_bytes = now.totals.growth_since(self._covered.totals)
        replaced_bytes = reserve.saved_snapshot_bytes + logged_bytes
        next_bytes = max(replaced_bytes, reserve.saved_snapshot_bytes + self.grown_bytes, self._unsaved_bytes)
        # The files that the next snapshot replaces become the reserve for the one after it, so add what they lack.
        # Before the first snapshot, the reserve has a second file for that.
        lacking_bytes = next_bytes - replaced_bytes if reserve.saved_snapshot_bytes else 0
        reserve.inodes.wanted = now.totals.attachments
        reserve.expect_snapshot(next_bytes + lacking_bytes)
        self.step_bytes = reserve.allowance_bytes // _STEPS_PER_ALLOWANCE

        # On a full disk, the same space circulates between the reserve, the log and the snapshots. While a snapshot
        # moves it around, the last total still holds.
        if not is_snapshot_running:
            self._circulating_bytes = reserve.size_bytes + replaced_bytes + self._storage.prepared_log_bytes
        needed_bytes = 2 * next_bytes + _LOG_SEGMENTS * reserve.segment_bytes + reserve.allowance_bytes // 2
        reserve.allowance_left_bytes = (self._circulating_bytes - needed_bytes) // 2
