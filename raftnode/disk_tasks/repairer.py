"""Replaces damaged segments and snapshots with what the server has in memory.

The log continues in a new segment, a new snapshot covers the damaged files, and these are removed once it has been read
back. Unlike a purge, this doesn't wait for followers that are far behind: what they need may be in the damaged file, so
they get the snapshot instead.

A snapshot can't cover uncommitted entries. A repair therefore goes as far as it can, and is repeated. That includes a
leader which can commit nothing until a follower has received its snapshot.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import attrs

from raftnode.disk_tasks.saver import Saver
from raftnode.disk_tasks.scrubber import Scrubber
from raftnode.disk_tasks.snapshot_keeper import SnapshotKeeper
from raftnode.runtime import Runtime
from raftnode.sessions.replica import Replica
from raftnode.storage.read_back import WrittenSegment
from raftnode.storage.storage import Storage
from statemachine.interface.events import Event, SnapshotTaken
from statemachine.raft import Raft

POLL_US: Final = 20_000
CATCH_UP_US: Final = 1_000_000
"""How long to wait for the damaged entries to be applied, and to reach the followers."""
PAUSE_US_MIN: Final = 200_000
PAUSE_US_MAX: Final = 5_000_000


@attrs.define(eq=False)
class Repairer:
    """Repairs what the scrubber has found."""

    _raft: Raft
    _replica: Replica
    _storage: Storage
    _saver: Saver
    _snapshots: SnapshotKeeper
    _scrubber: Scrubber
    _step: Callable[[Event], None]
    _runtime: Runtime

    async def run(self) -> None:
        """Repair until cancelled. Raises DiskFailed."""
        scrubber = self._scrubber
        while True:
            if not scrubber.damaged:
                await scrubber.next_finding().wait()
            pause_us = PAUSE_US_MIN
            while scrubber.damaged:
                await self._repair()
                await scrubber.confirm_repairs()
                if scrubber.damaged:
                    await self._runtime.sleep(pause_us)
                    pause_us = min(2 * pause_us, PAUSE_US_MAX)
            await self._add_fallback()

    def _damaged_segments(self) -> list[WrittenSegment]:
        damaged = [file for path, file in self._storage.files().items() if path in self._scrubber.damaged]
        return [file for file in damaged if isinstance(file, WrittenSegment)]

    async def _repair(self) -> None:
        if any(segment.end_index is None for segment in self._damaged_segments()):
            await self._saver.retire_log()
        segments = self._damaged_segments()
        end_index = max((segment.end_index or 0 for segment in segments), default=0)
        await self._snapshots.until_caught_up(end_index - 1, CATCH_UP_US, POLL_US)
        has_damaged_snapshot = len(segments) < len(self._scrubber.damaged)
        covered_index = self._covered_index
        covers_too_little = covered_index < min(end_index - 1, self._replica.applied_index)
        if self._replica.applied_index and (has_damaged_snapshot or covers_too_little):
            await self._take_snapshot()
        await self._remove_before(end_index)

    @property
    def _covered_index(self) -> int:
        snapshot = self._raft.snapshot
        return 0 if snapshot is None else snapshot.last_included_index

    async def _take_snapshot(self) -> None:
        """Wait for a new snapshot. If nothing was applied since the last one, it replaces that file."""
        earlier = self._raft.snapshot
        request_at_us = 0
        while self._raft.snapshot is earlier:
            if self._runtime.now_us() >= request_at_us:  # A request may be lost to a snapshot that is being installed.
                request_at_us = self._runtime.now_us() + PAUSE_US_MAX
                self._snapshots.request()
            await self._runtime.sleep(POLL_US)

    async def _remove_before(self, end_index: int) -> None:
        """Remove the older snapshots, and the log before an index, as far as an intact snapshot covers that."""
        snapshots = self._storage.snapshots
        latest = snapshots.latest
        if latest is None or await self._scrubber.check(latest.path):
            return
        if self._snapshots.installing or latest != snapshots.latest or latest.index != self._covered_index:
            return
        first_index_kept = min(end_index, latest.index + 1)
        self._step(SnapshotTaken(latest.index, latest.term, latest.size_bytes, first_index_kept))
        await self._runtime.run_blocking(snapshots.remove_before, latest.index)
        await self._runtime.run_blocking(self._storage.compact, first_index_kept)

    async def _add_fallback(self) -> None:
        """Take a second snapshot as soon as there is a new entry, in case the only one gets damaged too."""
        repaired_index = self._covered_index
        while not self._scrubber.damaged and self._covered_index == repaired_index:
            if self._replica.applied_index > repaired_index:
                self._snapshots.request()
                return
            await self._runtime.wait_until(self._scrubber.next_finding(), self._runtime.now_us() + PAUSE_US_MAX)
