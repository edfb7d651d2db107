"""Saves what Raft's ready values ask for, with one flush per batch.

A flush on a fast disk takes a few hundred microseconds, and handing it to a thread costs another hundred. So small
saves are made right away, in the caller's turn, as long as the disk is fast. Big saves, received snapshots and all
saves to a slow disk go to a worker thread. Whatever arrives in the meantime is saved together in the next flush. So a
slow disk costs latency, but stops neither heartbeats nor other connections.

Ready values are reported as saved in their order. If the disk is full, the same save is repeated until there is room.
Any other failure ends the server (DiskFailed), since nobody can know what a failed flush left on disk.

While the application is behind with saving its attachments, saves wait for it. That delays the acknowledgements, so the
leader sends entries no faster than the disk takes both.

A received snapshot that finds no room isn't waited for, because votes and entries would have to wait behind it. What
was received is removed, and the leader sends it again later. On a full disk, it is written into the reserve.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

import attrs

from raftnode.attachments import Attachments
from raftnode.disk_tasks.disk_timer import DiskTimer
from raftnode.histogram import Histogram
from raftnode.runtime import Runtime, Signal
from raftnode.storage.errors import DiskFull
from raftnode.storage.shortage import Shortage
from raftnode.storage.snapshots import SnapshotReceiver
from raftnode.storage.storage import Storage
from statemachine.interface.events import HardState, Stretch
from statemachine.interface.messages import InstallSnapshot
from statemachine.interface.ready import Ready

IN_PLACE_US_MAX = 3_000
"""If even the quicker saves take longer, saves are made in a thread."""
BLOCKING_US_MAX = 700
"""The same limit for the average, while a save in place would delay the answers to other requests."""
ERRATIC_FACTOR = 4
"""Saves are also made in a thread if their average exceeds that limit by this factor."""
FULL_DISK_RETRY_US = 250_000
SAVE_STRETCHES_MAX = 4_096
SAVE_BYTES_MAX = 64 << 20
"""About how much is saved at once, even if more has accumulated while the disk was busy."""
DURATION_BOUNDS_US: Final = (
    *(100, 200, 500, 1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 200_000, 500_000),
    *(1_000_000, 2_000_000, 5_000_000, 10_000_000),
)


@attrs.define(slots=True)
class DiskSpeed:
    """How long saves take: a moving average, and a histogram for monitoring."""

    average_us: float = 0.0
    latest_us: int = 0
    durations: Histogram = attrs.field(factory=partial(Histogram, DURATION_BOUNDS_US))
    _floor_us: float = 0.0
    """Rises like the average, but falls to a quicker save at once."""

    def took(self, microseconds: int) -> None:
        """Add a measurement."""
        self.latest_us = microseconds
        self.durations.add(1, microseconds)
        self.average_us += (microseconds - self.average_us) / 8
        self._floor_us = min(self._floor_us + (microseconds - self._floor_us) / 8, microseconds)

    def is_slow(self) -> bool:
        """Return whether saves take too long to be made in place.

        On a busy machine, many saves only seem slow because the server had to wait for a processor afterwards. A thread
        would add to that load.
        """
        return self._floor_us > IN_PLACE_US_MAX or self.average_us > ERRATIC_FACTOR * IN_PLACE_US_MAX


@attrs.define(eq=False)
class Saver:
    """Saves ready values in order, in place or in a worker thread."""

    _storage: Storage
    _saved: Callable[[Ready], None]
    """Called with each ready value when it is on disk."""
    _wake: Callable[[], None]
    """Called after ``saved`` was called from outside :meth:`save`."""
    _disk_is_full: Callable[[str], None]
    """Called with a description when a save finds no room, before it is repeated."""
    _in_place_bytes_max: int
    """Bigger saves are always made in a thread."""
    _runtime: Runtime
    attachments: Attachments | None = attrs.field(default=None, init=False)
    speed: DiskSpeed = attrs.field(factory=DiskSpeed, init=False)
    timer: DiskTimer = attrs.field(init=False)
    _queue: list[Ready] = attrs.field(factory=list, init=False)
    _busy: bool = attrs.field(default=False, init=False)
    _begun_us: int = attrs.field(default=0, init=False)
    """When the present save in a thread began."""
    _work: Signal = attrs.field(init=False)
    _is_upgrade_due: bool = attrs.field(default=False, init=False)
    _retiring: Signal | None = attrs.field(default=None, init=False)
    _has_retired: bool = attrs.field(default=False, init=False)
    _receiver: SnapshotReceiver | None = attrs.field(default=None, init=False)
    _receiving_index: int = attrs.field(default=0, init=False)
    _has_lacked_room: bool = attrs.field(default=False, init=False)
    """Whether the last received snapshot found the disk full, so that the next one goes into the reserve."""
    _overtaken_index: int = attrs.field(default=0, init=False)
    """A partly received snapshot up to this index is no longer useful."""

    def __attrs_post_init__(self) -> None:
        self.timer = DiskTimer(self._runtime)
        self._work = self._runtime.signal()

    @property
    def held_up_us(self) -> int:
        """How long the disk has been holding up the current save: in a call that hasn't returned, or by being full."""
        if self._busy:
            lacks_room = self._storage.shortage() == Shortage.LOG
            return self._runtime.now_us() - self._begun_us if lacks_room else self.timer.waited_us
        if self._queue and self.attachments is not None:
            return self.attachments.disk_wait_us
        return 0

    @property
    def is_fast(self) -> bool:
        """Whether a small save would be made at once, and take little time."""
        return not (self._busy or self._queue or self.speed.is_slow())

    def save(self, ready: Ready, *, delays_others: bool = False) -> None:
        """Save a ready value, now or soon. With ``delays_others``, only a very fast disk may block the caller."""
        if self._busy or self._queue:
            self._enqueue(ready)
        elif not (ready.must_save or ready.chunks_received):
            self._saved(ready)
        elif delays_others and self.speed.average_us > BLOCKING_US_MAX:
            self._enqueue(ready)
        elif self._may_save_in_place(ready):
            self._save_in_place(ready)
        else:
            self._enqueue(ready)

    def upgrade_log(self) -> None:
        """Switch the log to the format that releases without a cluster version refuse."""
        if not self._storage.is_log_upgraded:
            self._is_upgrade_due = True
            self._work.set()

    async def retire_log(self) -> bool:
        """Call `Storage.retire_log` between two saves, and return its result."""
        if self._retiring is None:
            self._retiring = self._runtime.signal()
        done = self._retiring
        self._work.set()
        await done.wait()
        return self._has_retired

    def take_receiver(self) -> tuple[SnapshotReceiver | None, int]:
        """Hand over a completely received snapshot (None if there was no room for it), and its last index."""
        receiver, self._receiver = self._receiver, None
        return receiver, self._receiving_index

    def overtake(self, applied_index: int) -> None:
        """Remove a partly received snapshot if everything in it was applied without it."""
        if self._receiver is not None and self._receiving_index <= applied_index:
            self._overtaken_index = applied_index
            self._work.set()

    async def run(self) -> None:
        """Save in a worker thread what can't be saved in place, until cancelled. Raises DiskFailed."""
        while True:
            await self._work.wait()
            self._work = self._runtime.signal()
            if self._receiver is not None and self._receiving_index <= self._overtaken_index:
                await self.timer.run(self._abort_receiving)
            while self._queue or self._is_upgrade_due or self._retiring is not None:
                if self.attachments is not None:
                    await self.attachments.throttle()
                group, self._queue = self._queue, []
                self._busy = True
                self._begun_us = self._runtime.now_us()
                try:
                    if self._is_upgrade_due:
                        self._is_upgrade_due = False
                        await self.timer.run(self._storage.upgrade_log)
                    if (done := self._retiring) is not None:
                        self._retiring = None
                        self._has_retired = await self.timer.run(self._storage.retire_log)
                        done.set()
                    await self._save_in_thread(group)
                finally:
                    self._busy = False
                for ready in group:
                    self._saved(ready)
                self._wake()

    def _enqueue(self, ready: Ready) -> None:
        self._queue.append(ready)
        self._work.set()

    def _may_save_in_place(self, ready: Ready) -> bool:
        if self.speed.is_slow() or ready.log_reset is not None or ready.chunks_received:
            return False
        if self.attachments is not None and self.attachments.is_behind:
            return False
        return sum(map(_size_bytes, ready.stretches)) < self._in_place_bytes_max

    def _save_in_place(self, ready: Ready) -> None:
        begun_us = self._runtime.now_us()
        try:
            self._storage.save(ready.hard_state, ready.stretches)
        except DiskFull as error:
            self._disk_is_full(str(error))
            self._enqueue(ready)
            return
        self.speed.took(self._runtime.now_us() - begun_us)
        self._saved(ready)

    async def _save_in_thread(self, group: list[Ready]) -> None:
        """Save several ready values, with as few flushes as possible."""
        batch = _Batch()
        for ready in group:
            if ready.log_reset is not None:
                await self._save_batch(batch)
                batch = _Batch()
                reset = ready.log_reset
                await self._until_done(
                    partial(self._storage.reset_to, reset.last_included_index, reset.last_included_term)
                )
            batch.add(ready)
            if batch.is_full:
                await self._save_batch(batch)
                batch = _Batch()
            for received in ready.chunks_received:
                await self._save_chunk(received.chunk)
        await self._save_batch(batch)

    async def _save_batch(self, batch: _Batch) -> None:
        if batch.hard_state is not None or batch.stretches:
            await self._until_done(partial(self._storage.save, batch.hard_state, batch.stretches))

    async def _until_done(self, step: Callable[[], None]) -> None:
        """Run a step in a thread, and repeat it as long as the disk is full."""
        is_reported = False
        while True:
            try:
                self.speed.took(await self.timer.run(self._timed, step))
                return
            except DiskFull as error:
                if not is_reported:
                    self._disk_is_full(str(error))
                    is_reported = True
            await self._runtime.sleep(FULL_DISK_RETRY_US)

    def _timed(self, step: Callable[[], None]) -> int:
        """Run a step, and return how long it took without the way to the thread and back."""
        begun_us = self._runtime.now_us()
        step()
        return self._runtime.now_us() - begun_us

    async def _save_chunk(self, chunk: InstallSnapshot) -> None:
        """Save a piece of a received snapshot. If there is no room, even after reporting it, drop the snapshot."""
        try:
            await self.timer.run(self._write_chunk, chunk)
        except DiskFull as error:
            self._disk_is_full(str(error))
            self._has_lacked_room = True
            try:
                await self.timer.run(self._write_chunk, chunk)
            except DiskFull:
                await self.timer.run(self._abort_receiving)

    def _write_chunk(self, chunk: InstallSnapshot) -> None:
        if chunk.offset == 0:
            self._abort_receiving()
            self._receiving_index = chunk.last_included_index
            in_reserve = bool(self._storage.shortage()) or self._has_lacked_room
            self._has_lacked_room = False
            self._receiver = self._storage.snapshots.receive(
                chunk.last_included_index, chunk.last_included_term, in_reserve=in_reserve
            )
        if self._receiver is not None:
            self._receiver.write(chunk.offset, chunk.data)

    def _abort_receiving(self) -> None:
        if self._receiver is not None:
            self._receiver.abort()
            self._receiver = None


@attrs.define(slots=True)
class _Batch:
    """What several ready values have to save, combined for one flush."""

    hard_state: HardState | None = None
    stretches: list[Stretch] = attrs.field(factory=list)
    size_bytes: int = 0

    @property
    def is_full(self) -> bool:
        """Whether to save it before adding more."""
        return len(self.stretches) >= SAVE_STRETCHES_MAX or self.size_bytes >= SAVE_BYTES_MAX

    def add(self, ready: Ready) -> None:
        """Add a later ready value."""
        self.hard_state = ready.hard_state or self.hard_state
        self.stretches += ready.stretches
        self.size_bytes += sum(map(_size_bytes, ready.stretches))


def _size_bytes(stretch: Stretch) -> int:
    return sum(map(len, stretch.entries))
