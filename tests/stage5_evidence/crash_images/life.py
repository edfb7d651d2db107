"""A server's storage whose every change to the disk is recorded."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from random import Random

import pytest

from lab.simulation.cluster.simulated_disk import SimulatedCrash, SimulatedDisk, Survival
from raftnode.storage import segments, snapshots
from raftnode.storage.errors import DiskFull
from tests.stage3_raftnode.storage.storage_tools import Change, Workload, small_segments
from tests.stage5_evidence.crash_images.recorder import Promise, Recorder

SEGMENT_BYTES = 4096


@contextmanager
def small_pieces() -> Iterator[None]:
    """Make segments and other pieces so small that little data crosses all boundaries."""
    with pytest.MonkeyPatch.context() as monkeypatch:
        small_segments(monkeypatch, SEGMENT_BYTES)
        monkeypatch.setattr(segments, "_FILL_BYTES", SEGMENT_BYTES // 2)
        monkeypatch.setattr(snapshots, "_BUFFERED_BYTES_MAX", 1500)
        yield


class Life(Workload):
    """A workload that records every change to the disk, and what may be found after it."""

    def __init__(self, seed: int = 0) -> None:
        self.disk = SimulatedDisk(seed)
        self.recorder = Recorder(self.disk, self.promise)
        super().__init__(self.recorder)

    def promise(self) -> Promise:
        """Return what may be found after a crash at this moment."""
        return Promise(self.allowed(), frozenset(self.clocks_us))

    def do(self, action: Callable[[], object], change: Change | None = None, *, is_save: bool = False) -> None:
        """See Workload."""
        super().do(action, change, is_save=is_save)
        self.recorder.returned()

    def prepare_next(self) -> None:
        """Prepare the next segment."""
        self.do(self.storage.prepare_next)

    def compact(self, first_index_kept: int) -> None:
        """Remove whole segments before this entry."""
        self.do(lambda: self.storage.compact(first_index_kept))

    def close(self) -> None:
        """Close storage cleanly."""
        self.do(self.storage.close)

    def cut_in(self, calls: int, seed: int, step: Callable[[], object], survival: Survival = Survival.RANDOM) -> None:
        """Cut the power during a step's nth call, or after the step if it makes fewer calls."""
        self._crash_in(calls, step)
        self.recorder.power_cut(Random(seed), survival)

    def kill_in(self, calls: int, step: Callable[[], object]) -> None:
        """Kill the process during a step's nth call. Its writes stay in the page cache."""
        self._crash_in(calls, step)
        self.recorder.process_killed()

    def _crash_in(self, calls: int, step: Callable[[], object]) -> None:
        self.disk.crash_at_call = self.disk.call_count + calls
        with contextlib.suppress(SimulatedCrash):
            step()

    def refused(self, step: Callable[[], object]) -> None:
        """Run a step for which there is no room."""
        with pytest.raises(DiskFull):
            step()
        self.recorder.returned()
