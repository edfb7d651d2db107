"""A simulated disk whose flushes take time."""

from __future__ import annotations

from collections.abc import Sequence
from copy import deepcopy
from random import Random

from lab.simulation.cluster.simulated_disk import SimulatedDisk
from raftnode.buffers import Chunk


class TimedDisk(SimulatedDisk):
    """Adds up the time that flushes take. Its server then waits for that long."""

    def __init__(self, seed: int) -> None:
        """Begin empty and fast."""
        super().__init__(seed)
        self._rng = Random(f"disk {seed}")
        self.flush_us_min = 100
        self.flush_us_max = 1_000
        self.spent_us = 0
        """The time that flushes took since this was last set to 0."""

    def copy_to(self, empty: TimedDisk) -> TimedDisk:
        """Fill an empty disk with copies of all files, and return it."""
        empty._directories = deepcopy(self._directories)
        return empty

    def write(self, handle: int, buffers: Sequence[Chunk], offset: int, *, flush: bool) -> int:
        """See FileSystem."""
        if flush:
            self._spend()
        return super().write(handle, buffers, offset, flush=flush)

    def flush(self, handle: int) -> None:
        """See FileSystem."""
        self._spend()
        super().flush(handle)

    def _spend(self) -> None:
        self.spent_us += self._rng.randrange(self.flush_us_min, self.flush_us_max + 1)
