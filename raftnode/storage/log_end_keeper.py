"""Decides when the end of an open log is recorded (:mod:`raftnode.storage.log_end`).

No save waits for another flush. A new segment or hard state is recorded at once but without one, and the node has the
record flushed regularly (:mod:`raftnode.disk_tasks.log_end_recorder`).
"""

from __future__ import annotations

from functools import partial
from pathlib import Path

import attrs

from raftnode.storage.errors import DiskHealth
from raftnode.storage.filesystem import FileSystem
from raftnode.storage.log_end import LogEnd, LogEndFile
from raftnode.storage.read_back import Damage
from raftnode.storage.repair import find_set_aside, remove_set_aside
from raftnode.storage.segmented_log import SegmentedLog
from statemachine.interface.events import EntryId


class LogEndKeeper:
    """Records the end of a log, and removes the files that a repair has set aside once the server has caught up."""

    def __init__(
        self,
        filesystem: FileSystem,
        directory: Path,
        health: DiskHealth,
        file: LogEndFile,
        log: SegmentedLog,
        lost_entry: EntryId | None,
    ) -> None:
        """Record the end of a log that was just opened. Raises OSError, DiskFailed."""
        self._directory = directory
        self._health = health
        self._file = file
        self._log = log
        self._lost_entry = lost_entry
        self._is_closed = False
        self._set_aside = find_set_aside(filesystem, directory)
        log.on_milestone = partial(file.advance, self._current_end, flush=False)
        self.record()
        self.record()  # The other slot may still say that the log is closed.

    def _current_end(self) -> LogEnd:
        end = self._log.end
        lost_entry = self._lost_entry if end.hard_state.may_have_forgotten else None
        return attrs.evolve(end, lost_entry=lost_entry, is_final=self._is_closed)

    @property
    def is_behind(self) -> bool:
        """Whether the log has changed since its end was last recorded durably."""
        return self._file.flushed != self._current_end()

    def record(self) -> None:
        """Record the end durably. Ignore a full disk. Raises DiskFailed."""
        if self._set_aside and not self._log.end.hard_state.may_have_forgotten:
            with self._health.critical("removing damaged files in", self._directory):
                remove_set_aside(self._log.reserve, self._set_aside)
        self._file.advance(self._current_end, flush=True)

    def remove_damaged_snapshots(self) -> None:
        """Remove the snapshots that a repair has set aside, now that a leader has sent one. Raises DiskFailed.

        They have only committed entries, which a leader has too. On a full disk, the next snapshot needs their space.
        """
        snapshots = [path for path in self._set_aside.copy() if path.name.startswith("snapshot-")]
        with self._health.critical("removing damaged files in", self._directory):
            remove_set_aside(self._log.reserve, snapshots)

    def scrub(self) -> Damage | None:
        """Check the record, and repair it. Raises DiskFailed."""
        return self._file.scrub(self._current_end)

    def close(self) -> None:
        """Record the end of the closed log, unless the disk has failed. Raises DiskFailed."""
        if self._health.failure is None:
            self._is_closed = True
            self.record()
