"""Random lives of a server: any sequence of steps, with power cuts and kills anywhere."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from random import Random

from lab.simulation.cluster.simulated_disk import Survival
from raftnode.storage.errors import DiskFull
from statemachine.interface.events import HardState
from tests.stage3_raftnode.storage.storage_tools import stretch
from tests.stage5_evidence.crash_images.life import SEGMENT_BYTES, Life
from tests.stage5_evidence.crash_images.recorder import Kind

STEPS = 40
_SIZES_BYTES = (0, 1, 7, 60, 300, 900, 2_500, 6_000)


class RandomLife:
    """A random life. The same seed gives the same life."""

    def __init__(self, life: Life, seed: int) -> None:
        self._life = life
        self._rng = Random(f"life {seed}")
        self._term = 1

    def live(self) -> None:
        """Open storage and make a random sequence of steps."""
        self._life.open()
        steps: list[Callable[[], None]] = [
            *[self._save] * 8,
            *[self._life.prepare_next] * 3,
            *[self._take_snapshot] * 2,
            *[self._compact] * 2,
            self._install,
            self._vote,
            self._save_within_preparation,
            self._reopen,
            self._fill_up,
        ]
        for _ in range(STEPS):
            step = self._rng.choice(steps)
            if self._rng.random() < 0.15:
                self._crash_in(step)
            else:
                step()

    def _crash_in(self, step: Callable[[], None]) -> None:
        calls = self._rng.randrange(1, 12)
        if self._rng.random() < 0.5:
            self._life.kill_in(calls, step)
        else:
            self._life.cut_in(calls, self._rng.randrange(1 << 30), step, self._rng.choice(list(Survival)))
        self._life.disk.space_bytes = None
        if self._rng.random() < 0.3:
            self._life.cut_in(self._rng.randrange(1, 20), self._rng.randrange(1 << 30), self._life.open)
        self._life.open()
        self._term = max(self._term, self._life.model.hard_state.current_term)

    def _last_index(self) -> int:
        model = self._life.model
        return max(model.entries, default=model.snapshot[0] if model.snapshot else 0)

    def _save(self) -> None:
        model, rng = self._life.model, self._rng
        lowest = model.snapshot[0] + 1 if model.snapshot else 1
        first_index = self._last_index() + 1
        if rng.random() < 0.3:
            first_index = max(first_index - rng.randrange(6), lowest)
            self._term += 1
        entries = [rng.randbytes(rng.choice(_SIZES_BYTES)) for _ in range(rng.choice((1, 1, 1, 2, 5)))]
        hard_state = HardState(self._term, rng.choice((None, 1, 5))) if rng.random() < 0.3 else None
        stretches = [stretch(first_index, self._term, *entries)]
        if rng.random() < 0.2:
            self._term += 1
            stretches.append(stretch(first_index + rng.randrange(len(entries) + 1), self._term, b"second run"))
        self._life.save(hard_state, *stretches)

    def _vote(self) -> None:
        self._term += 1
        self._life.save(HardState(self._term, self._rng.choice((None, 2, 4))))
        self._life.save_clock(self._term * 1_000)

    def _save_within_preparation(self) -> None:
        """Save while another thread prepares a segment, if one is needed."""
        self._life.recorder.interrupt(Kind.WRITE, "log-next", self._save)
        try:
            self._life.prepare_next()
        finally:
            self._life.recorder.interrupt_no_more()

    def _take_snapshot(self) -> None:
        entries = self._life.model.entries
        if entries:
            index = self._rng.choice(sorted(entries))
            term = entries[index][0]
            self._life.take_snapshot(index, term, b"%d" % index * 200, b"%d" % term * 300)

    def _compact(self) -> None:
        snapshot = self._life.model.snapshot
        if snapshot is not None:
            self._life.compact(snapshot[0] + 1)

    def _install(self) -> None:
        index = self._last_index() + self._rng.randrange(1, 5)
        self._life.receive_snapshot(index, self._term, piece_bytes=self._rng.choice((150, 500, 5_000)))
        self._life.reset_to(index, self._term)

    def _reopen(self) -> None:
        self._life.close()
        assert self._life.open().torn is None

    def _fill_up(self) -> None:
        """Let the disk be full for a while."""
        disk = self._life.disk
        disk.space_bytes = disk.used_bytes() + self._rng.randrange(SEGMENT_BYTES)
        for step in (self._save, self._take_snapshot, self._save, self._life.prepare_next):
            with contextlib.suppress(DiskFull):
                step()
        disk.space_bytes = None
