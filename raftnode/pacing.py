"""Decides whether a round of changes, or a read barrier, may begin while earlier ones are in flight.

Holding requests back until the last round ends makes batches large, which saves work but costs half a round trip on
average. That only pays if the server's time goes into work. So **rounds overlap while the server mostly waits.**

* Work on the CPU has to be matched by as much idle time. Overlapping causes work itself, so rounds move apart
  and grow as the load rises. A saturated server never catches up on its idle time, and has one round in flight.
* A disk flushes one round at a time. If that is most of a round's duration, the next round would only queue there.

Only latency and throughput depend on these decisions, never safety.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

NEVER_US: Final = 1 << 62
ELAPSED_PER_WORK: Final = 2
"""Rounds overlap while the elapsed time is at least this multiple of the time spent working."""
MEMORY_US: Final = 50_000
"""How much idle time can be saved for a burst, and how much can be owed after one."""
CHARGE_INTERVAL_US: Final = 10_000
"""Measuring the work takes system calls, so it isn't done in every turn."""


class Pacer:
    """One server's balance of work and waiting. Times are on the server's own clock."""

    def __init__(self, now_us: Callable[[], int], busy_us: Callable[[], int]) -> None:
        """Take the clocks of a :class:`~raftnode.runtime.Runtime`."""
        self.now_us: Final = now_us
        self._busy_us = busy_us
        self._charged_us = busy_us()
        self.charge_at_us = 0
        """When to call :meth:`charge_work` again. An idle server needn't wake up for it."""
        self.rested_at_us = now_us() - MEMORY_US
        """From this time on, the server has been idle for long enough to overlap rounds."""
        self.is_disk_bound = False
        """Whether the latest round of changes spent most of its time flushing."""

    def charge_work(self, now_us: int) -> None:
        """Account for the work since the last call."""
        self.charge_at_us = now_us + CHARGE_INTERVAL_US
        busy_us = self._busy_us()
        cost_us = ELAPSED_PER_WORK * (busy_us - self._charged_us)
        self._charged_us = busy_us
        rested_at_us = max(self.rested_at_us + cost_us, now_us - MEMORY_US)
        self.rested_at_us = min(rested_at_us, now_us + MEMORY_US)

    def round_took(self, duration_us: int, flush_us: float) -> None:
        """Note how long a round of changes took to commit, and how long a flush takes."""
        waited_us = duration_us - flush_us
        self.is_disk_bound = flush_us > waited_us

    def may_overlap_changes(self) -> bool:
        """Return whether a round of changes may begin now, whatever is in flight."""
        return not self.is_disk_bound and self.now_us() >= self.rested_at_us

    @property
    def overlap_changes_at_us(self) -> int:
        """When that will be so, if the server stays idle."""
        return NEVER_US if self.is_disk_bound else self.rested_at_us
