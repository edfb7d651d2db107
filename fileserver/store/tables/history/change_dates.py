"""The dates of the changes in the history, by batch.

A change itself records only the cluster clock, which stands still while the cluster is down. Snapshots don't contain
these dates, so those of older changes are estimated from the snapshot's last date.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right

import attrs

from fileserver.store.tables.date_table import DateTable


@attrs.define(eq=False)
class ChangeDates:
    """The first version and the date of each batch that this server has applied since it started."""

    _versions: array[int] = attrs.field(factory=lambda: array("Q"))
    _dates_us: array[int] = attrs.field(factory=lambda: array("Q"))
    of_snapshot: DateTable = attrs.Factory(DateTable)
    """The store's dates when its snapshot was taken."""

    def add(self, next_version: int, date_us: int) -> None:
        """Record the date of the next changes."""
        if self._versions and self._versions[-1] >= next_version:  # The last batch has changed no file.
            self._dates_us[-1] = date_us
        else:
            self._versions.append(next_version)
            self._dates_us.append(date_us)

    def recorded_us(self, version: int) -> int:
        """Return the date of a change; 0 if it is older than the snapshot."""
        place = bisect_right(self._versions, version)
        return self._dates_us[place - 1] if place else 0

    def estimated_us(self, clock_us: int) -> int:
        """Return the date at a time before the snapshot. Outages of a few seconds make the result too late."""
        table = self.of_snapshot
        outages_us = sum(leap.size_us for leap in table.leaps if leap.clock_us > clock_us)
        return table.date_us - (table.clock_us - clock_us) - outages_us

    def drop_before(self, version: int) -> None:
        """Forget the batches that end before a version."""
        count = max(bisect_right(self._versions, version) - 1, 0)
        del self._versions[:count]
        del self._dates_us[:count]
