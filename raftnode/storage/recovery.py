"""Opens a server's directory: reads everything, decides what to start from, and only then changes anything.

:mod:`raftnode.storage.findings` makes the decision, and :mod:`raftnode.storage.repair` deals with damage.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Sequence
from pathlib import Path

import attrs

from raftnode.storage import repair, reserve
from raftnode.storage.clock_file import CLOCK_NAME, NO_READING, read_clock, read_commit
from raftnode.storage.errors import DiskFailed, DiskHealth, StorageError
from raftnode.storage.filesystem import FileSystem
from raftnode.storage.findings import Repair, examine
from raftnode.storage.log_end import LogEndFile
from raftnode.storage.log_format import StorageIdentity
from raftnode.storage.log_recovery import LoadLimit, Torn
from raftnode.storage.segmented_log import SegmentedLog
from raftnode.storage.snapshots import SnapshotMeta, SnapshotStore
from statemachine.interface.events import NO_ENTRY, EntryId, HardState, Stretch


@attrs.frozen(slots=True)
class Recovered:
    """What was found in a directory."""

    hard_state: HardState
    snapshot: SnapshotMeta | None
    """The snapshot to start from: the newest good one."""
    first_index: int
    """Where the log starts: after the snapshot, or at 1. The log may be empty."""
    stretches: tuple[Stretch, ...]
    """The log's entries from first_index on, without gaps."""
    torn: Torn | None
    clock_us: int
    """The last reading given to save_clock, an earlier one, or 0. Only a hint."""
    clock_term: int | None
    """The term saved with it. None if there is no reading, or if an earlier version wrote it."""
    damaged_snapshots: tuple[str, ...]
    """Descriptions of damaged snapshots newer than the one to start from."""
    unloaded_index: int = 0
    """Up to this index, empty entries stand for those that a `LoadLimit` has left on disk."""
    skipped_damage: tuple[str, ...] = ()
    """Descriptions of damage to the part of the log that the snapshot covers, or to the space after its end."""
    repaired: Repair | None = None
    """The repair that was needed to open the directory."""
    lost_entry: EntryId | None = None
    """Where the log ended before it was damaged, now or earlier. None if the server has caught up since."""
    commit: EntryId = NO_ENTRY
    """The last committed entry given to save_clock, an earlier one, or NO_ENTRY. The log may lack it."""

    @property
    def last_index(self) -> int:
        """The last entry's index, or first_index - 1 if the log is empty."""
        return self.stretches[-1].last_index if self.stretches else self.first_index - 1


def recover(
    filesystem: FileSystem,
    directory: Path,
    identity: StorageIdentity,
    health: DiskHealth,
    end_file: LogEndFile,
    distrusted: Collection[Path],
    segment_bytes: int | None,
    *,
    is_new: bool,
    accepts_loss: Callable[[Repair], bool],
    limit: LoadLimit | None,
) -> tuple[SegmentedLog, SnapshotStore, Recovered]:
    """Read a directory, and prepare it for writing. :meth:`Storage.open` explains the arguments.

    Raises StorageError, OSError.
    """
    names = filesystem.list_directory(directory)
    clock = read_clock(filesystem, directory) if CLOCK_NAME in names else NO_READING
    commit = NO_ENTRY if clock == NO_READING else read_commit(filesystem, directory)
    findings = examine(filesystem, directory, identity, distrusted, limit)
    repaired = findings.repair
    if repaired is not None and findings.lost_entry is not None and not accepts_loss(repaired):
        raise repaired.damage
    _remove(filesystem, [directory / name for name in names if _is_temporary(name)])
    if CLOCK_NAME in names and clock == NO_READING:  # A part of a bad block can't be overwritten.
        filesystem.unlink(directory / CLOCK_NAME)
    if {*reserve.NAMES}.intersection(names) == {reserve.RESERVE_NAME}:
        reserve.free_reserve(filesystem, directory)  # It is that of 0.9.0, and the log has to get its share first.
    if repaired is not None:
        reserve.free_reserve(filesystem, directory, only=reserve.FREED_FOR_REPAIR)
        repair.carry_out(filesystem, directory, identity, end_file, findings)
        del findings  # The log may be large.
        findings = examine(filesystem, directory, identity, distrusted, limit)
        if findings.repair is not None:  # Something else was damaged in the meantime.
            raise findings.repair.damage
    snapshots = SnapshotStore(filesystem, directory, identity.cluster_hash, health, findings.snapshots)
    found = findings.log
    if found is None:
        hard_state = HardState(0, None, may_have_forgotten=not is_new)
        log = SegmentedLog.create(filesystem, directory, identity, health, segment_bytes, hard_state)
        return log, snapshots, Recovered(hard_state, None, 1, (), None, *clock, ())
    _remove(filesystem, findings.leftovers)
    log = SegmentedLog.reopen(filesystem, directory, identity, health, found, segment_bytes)
    snapshot = findings.snapshot
    if snapshot is not None and findings.is_stale:
        _reset_stale(log, snapshot)
    first_index = 1 if snapshot is None else snapshot.index + 1
    stretches = findings.stretches
    recovered = Recovered(
        found.hard_state,
        snapshot,
        first_index,
        stretches,
        found.torn,
        *clock,
        damaged_snapshots=tuple(str(damage) for index, _, damage in findings.snapshots.damaged if index >= first_index),
        unloaded_index=found.unloaded_index if stretches else 0,
        skipped_damage=tuple(map(str, findings.skipped_damage)),
        repaired=repaired,
        lost_entry=findings.lost_entry,
        commit=commit,
    )
    return log, snapshots, recovered


def _reset_stale(log: SegmentedLog, snapshot: SnapshotMeta) -> None:
    """Empty the log, which a crash prevented after the snapshot was received. Raises DiskFull, DiskFailed."""
    try:
        log.reset(snapshot.index, snapshot.term)
    except StorageError:
        with contextlib.suppress(DiskFailed):
            log.close()
        raise


def _is_temporary(name: str) -> bool:
    return name.endswith(".tmp") and name.startswith(("log-", "snapshot-"))


def _remove(filesystem: FileSystem, paths: Sequence[Path]) -> None:
    for path in paths:
        filesystem.unlink(path)
