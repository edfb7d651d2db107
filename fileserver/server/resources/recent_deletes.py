"""Counts the files on disk that were recently deleted under a retention rule, since an undo of those needs memory.

Older deletes don't count, or a store with months of ordinary ones would have to keep most of its memory free. Nothing
here is replicated or saved, so a restarted server counts from zero.
"""

from __future__ import annotations

from typing import Final

import attrs

_HOUR_US: Final = 3600_000_000
_HOURS: Final = 24


@attrs.define
class RecentDeletes:
    """Knows by how much the number of deleted files has grown within a day."""

    count: int = attrs.field(default=0, init=False)
    _fewest: dict[int, int] = attrs.field(factory=dict, init=False)
    """The lowest total of each hour."""

    def update(self, now_us: int, total: int) -> None:
        """Note how many deleted files the store has."""
        hour = now_us // _HOUR_US
        if hour not in self._fewest:
            self._fewest = {each: fewest for each, fewest in self._fewest.items() if each >= hour - _HOURS}
        self._fewest[hour] = min(self._fewest.get(hour, total), total)
        self.count = total - min(self._fewest.values())

    def reset(self) -> None:
        """Let the deletes up to the next update count as old."""
        self.count = 0
        self._fewest.clear()
