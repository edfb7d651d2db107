"""Opens a server's directory: reads everything, decides what to start from, and only then changes anything.

The log has to continue the snapshot:

* The log may not start later than right after the newest good snapshot.
* A damaged snapshot can be replaced by an older one only if the log reaches from there to the damaged one's end.
  Otherwise the server would fall back to an older state than it had acknowledged.
* If the log ends before the snapshot, or has another entry at the snapshot's end, it dates from before the snapshot was
  received from the leader. It is stale, and is emptied.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Sequence
from pathlib import Path

import attrs

from raftnode.storage.clock_file import CLOCK_NAME, read_clock
from raftnode.storage.errors import DiskFailed, DiskHealth, LogCorrupt, StorageError
from raftnode.storage.filesystem import FileSystem
from raftnode.storage.log_format import StorageIdentity
from raftnode.storage.log_recovery import FoundLog, LoadLimit, Torn, find_log
from raftnode.storage.reserve import RESERVE_NAME
from raftnode.storage.segmented_log import SegmentedLog
from raftnode.storage.segments import segment_path
from raftnode.storage.snapshots import FoundSnapshots, SnapshotMeta, SnapshotStore, find_snapshots
from statemachine.interface.events import HardState, Stretch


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

    @property
    def last_index(self) -> int:
        """The last entry's index, or first_index - 1 if the log is empty."""
        return self.stretches[-1].last_index if self.stretches else self.first_index - 1


def recover(
    filesystem: FileSystem,
    directory: Path,
    identity: StorageIdentity,
    health: DiskHealth,
    distrusted: Collection[Path],
    segment_bytes: int | None,
    *,
    is_new: bool,
    limit: LoadLimit | None,
) -> tuple[SegmentedLog, SnapshotStore, Recovered]:
    """Read a directory, and prepare it for writing. :meth:`Storage.open` explains the arguments.

    Raises StorageError, OSError.
    """
    names = filesystem.list_directory(directory)
    clock = read_clock(filesystem, directory) if CLOCK_NAME in names else (0, None)
    found_snapshots = find_snapshots(filesystem, directory, names, identity.cluster_hash, distrusted)
    covered_index = found_snapshots.good[0].index if found_snapshots.good else 0
    found = find_log(filesystem, directory, names, identity, covered_index, limit)
    temporary = [directory / name for name in names if _is_temporary(name)]
    snapshots = SnapshotStore(filesystem, directory, identity.cluster_hash, health, found_snapshots)
    if found is None:
        if found_snapshots.good or found_snapshots.damaged:
            raise LogCorrupt(directory, 0, "there are snapshots, but no log")
        _remove(filesystem, temporary)
        hard_state = HardState(0, None, may_have_forgotten=not is_new)
        log = SegmentedLog.create(filesystem, directory, identity, health, segment_bytes, hard_state)
        return log, snapshots, Recovered(hard_state, None, 1, (), None, *clock, ())
    snapshot, is_stale = choose_snapshot(found, found_snapshots)
    _remove(filesystem, temporary + found.leftovers)
    log = SegmentedLog.reopen(filesystem, directory, identity, health, found, segment_bytes)
    first_index = 1
    stretches: tuple[Stretch, ...] = ()
    if snapshot is not None:
        first_index = snapshot.index + 1
        if is_stale:
            _reset_stale(log, snapshot)
    if not is_stale:
        stretches = found.stretches_from(first_index)
    damaged = tuple(
        str(damage) for index, _, damage in found_snapshots.damaged if snapshot is None or index > snapshot.index
    )
    recovered = Recovered(found.hard_state, snapshot, first_index, stretches, found.torn, *clock, damaged)
    return log, snapshots, attrs.evolve(recovered, unloaded_index=found.unloaded_index if stretches else 0)


def choose_snapshot(log: FoundLog, snapshots: FoundSnapshots) -> tuple[SnapshotMeta | None, bool]:
    """Return the snapshot to start from, and whether the log is stale.

    Raises LogCorrupt or SnapshotCorrupt if snapshot and log together have a gap.
    """
    snapshot = snapshots.good[0] if snapshots.good else None
    snapshot_index = snapshot.index if snapshot is not None else 0
    newer = [(index, term, damage) for index, term, damage in snapshots.damaged if index > snapshot_index]
    if log.first_index > snapshot_index + 1:
        if newer:
            _, _, damage = newer[0]
            raise damage
        path = log.segments[0].path
        missing = segment_path(path.parent, log.segments[0].number - 1)
        end = f"the snapshot ends with entry {snapshot_index}" if snapshot is not None else "there is no snapshot"
        raise LogCorrupt(missing, 0, f"it is missing: {path.name} starts with entry {log.first_index}, and {end}")
    for index, term, damage in newer:
        if log.term_at(index) != term:
            raise damage
    if snapshot is None:
        return None, False
    if snapshot.index == log.first_index - 1:
        return snapshot, False
    return snapshot, log.term_at(snapshot.index) != snapshot.term


def _reset_stale(log: SegmentedLog, snapshot: SnapshotMeta) -> None:
    """Empty the log, which a crash prevented after the snapshot was received. Raises DiskFull, DiskFailed."""
    try:
        log.reset(snapshot.index, snapshot.term)
    except StorageError:
        with contextlib.suppress(DiskFailed):
            log.close()
        raise


def _is_temporary(name: str) -> bool:
    return name == RESERVE_NAME or (name.endswith(".tmp") and name.startswith(("log-", "snapshot-")))


def _remove(filesystem: FileSystem, paths: Sequence[Path]) -> None:
    for path in paths:
        filesystem.unlink(path)
