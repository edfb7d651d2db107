"""Notices when a process has been busy, so that it can give back the memory that the work has left in its heap."""

from __future__ import annotations

import time
from collections.abc import Callable
from enum import Enum, auto
from typing import Final

_BUSY_SHARE: Final = 0.05
"""Timers and heartbeats alone take less of a core than this."""


class Load(Enum):
    """What a process has done since the last look."""

    IDLE = auto()
    BUSY = auto()
    BURST_ENDED = auto()
    """The process was idle, but busy before that."""


class Bursts:
    """Compares the CPU time of this process with the time that has passed."""

    def __init__(
        self, clock: Callable[[], float] = time.monotonic, cpu_clock: Callable[[], float] = time.process_time
    ) -> None:
        self._clock: Final = clock
        self._cpu_clock: Final = cpu_clock
        self._looked_at = clock()
        self._cpu_seconds = cpu_clock()
        self._was_busy = False

    def look(self) -> Load:
        """Return the load since the last call."""
        now = self._clock()
        cpu_seconds = self._cpu_clock()
        is_busy = cpu_seconds - self._cpu_seconds > _BUSY_SHARE * (now - self._looked_at)
        was_busy = self._was_busy
        self._looked_at = now
        self._cpu_seconds = cpu_seconds
        self._was_busy = is_busy
        if is_busy:
            return Load.BUSY
        return Load.BURST_ENDED if was_busy else Load.IDLE

    def skip(self) -> None:
        """Leave out the CPU time since the last `look`. Otherwise cleaning up after a burst would count as the next."""
        self._cpu_seconds = self._cpu_clock()
