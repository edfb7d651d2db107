"""Decides what a directory can start from, and what it has lost. Nothing here changes a file.

A server's start, ``fileserver check`` and ``fileserver recover`` all act on this one decision. The table in
:mod:`raftnode.storage.log_cases` says whether a directory is complete.

If the log ends before the snapshot, or has another entry at the snapshot's end, it dates from before the snapshot was
received from the leader. It is stale, and is emptied.

An incomplete directory needs a :class:`Repair`, which keeps the newest run that continues the snapshot. That is a state
which the server was in before, so it is consistent, but it usually lacks acknowledged entries.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from pathlib import Path

import attrs

from raftnode.storage.bad_blocks import UNREADABLE
from raftnode.storage.errors import Corrupt, DiskHealth, LogCorrupt, SnapshotCorrupt
from raftnode.storage.filesystem import FileSystem
from raftnode.storage.log_cases import LogCase, diagnose
from raftnode.storage.log_end import LogEnd, read_record
from raftnode.storage.log_format import StorageIdentity
from raftnode.storage.log_recovery import FoundLog, LoadLimit, find_log
from raftnode.storage.segments import segment_number, segment_path
from raftnode.storage.snapshots import FoundSnapshots, SnapshotMeta, SnapshotStore, find_snapshots
from statemachine.interface.events import NO_ENTRY, EntryId, HardState, Stretch


@attrs.frozen(slots=True)
class Repair:
    """What an incomplete directory needs before its log can continue."""

    damage: Corrupt
    end: LogEnd
    """How far the log went, according to all the evidence. It has a ``lost_entry`` unless nothing is lost."""
    kept_index: int
    """The last entry that is left."""
    unusable: tuple[Path, ...]
    """The segments and snapshots that can't stay."""
    format_version: int


@attrs.frozen(slots=True, kw_only=True)
class Findings:
    """What is in a directory."""

    case: LogCase
    snapshots: FoundSnapshots
    log: FoundLog | None
    """The run that continues the snapshot, if any."""
    recorded: LogEnd | None
    leftovers: tuple[Path, ...]
    """The segments before that run, which the snapshot covers."""
    skipped_damage: tuple[LogCorrupt, ...]
    """Damage to the part of the log that the snapshot covers, or to the space after its end."""
    repair: Repair | None

    @property
    def snapshot(self) -> SnapshotMeta | None:
        """The snapshot to start from: the newest good one."""
        return self.snapshots.good[0] if self.snapshots.good else None

    @property
    def is_stale(self) -> bool:
        """Whether the snapshot replaces the whole log."""
        return self.log is None or _is_stale(self.log, _last_entry_of(self.snapshots))

    @property
    def stretches(self) -> tuple[Stretch, ...]:
        """The entries after the snapshot."""
        if self.log is None or self.is_stale:
            return ()
        return self.log.stretches_from(_last_entry_of(self.snapshots).log_index + 1)

    @property
    def lost_entry(self) -> EntryId | None:
        """Where the log ended before it was damaged, now or earlier. None if the server has caught up since."""
        if self.repair is not None:
            return self.repair.end.lost_entry
        if self.recorded is None or self.log is None or not self.log.hard_state.may_have_forgotten:
            return None
        return self.recorded.lost_entry


def examine(
    filesystem: FileSystem,
    directory: Path,
    identity: StorageIdentity,
    distrusted: Collection[Path] = (),
    limit: LoadLimit | None = None,
    *,
    reads_snapshots: bool = False,
) -> Findings:
    """Read a directory. Raises WrongDirectory, DiskFailed, OSError; LogCorrupt if a valid frame contradicts itself.

    Snapshots are judged by their headers and footers, unless ``reads_snapshots`` or files depend on the answer.
    """
    names = filesystem.list_directory(directory)
    record = read_record(filesystem, directory)
    is_own = record is not None and record.owner.is_same_as(identity)
    recorded = record.end if record is not None and is_own else None

    def findings_with(snapshots: FoundSnapshots) -> Findings:
        covered_index = _last_entry_of(snapshots).log_index
        log = find_log(filesystem, directory, names, identity, covered_index, limit, recorded)
        return _decide(directory, names, snapshots, log, recorded)

    snapshots = find_snapshots(filesystem, directory, names, identity.cluster_hash, distrusted)
    if not reads_snapshots:
        findings = findings_with(snapshots)
        if findings.repair is None and not findings.leftovers:
            return findings
        del findings  # The log may be large.
    return findings_with(_read_snapshots(filesystem, directory, identity, snapshots))


def _read_snapshots(
    filesystem: FileSystem, directory: Path, identity: StorageIdentity, found: FoundSnapshots
) -> FoundSnapshots:
    """Check all chunks of the snapshots that seem good."""
    store = SnapshotStore(filesystem, directory, identity.cluster_hash, DiskHealth(), found)
    good = []
    damaged = list(found.damaged)
    for meta in found.good:
        try:
            store.check(meta)
        except SnapshotCorrupt as error:
            damaged.append((meta.index, meta.term, error))
        else:
            good.append(meta)
    damaged.sort(key=lambda each: each[:2], reverse=True)
    return FoundSnapshots(tuple(good), tuple(damaged))


def _decide(
    directory: Path, names: Sequence[str], snapshots: FoundSnapshots, newest: FoundLog | None, recorded: LogEnd | None
) -> Findings:
    covered = _last_entry_of(snapshots)
    runs = [] if newest is None else newest.runs()
    kept = next((run for run in runs if run.segments and run.first_index <= covered.log_index + 1), None)
    numbers = sorted(number for name in names if (number := segment_number(name)) is not None)
    leftovers: list[int] = []
    later = numbers
    skipped: list[LogCorrupt] = []
    if kept is not None:
        leftovers = [number for number in numbers if number < kept.segments[0].number]
        later = [number for number in numbers if number > kept.segments[-1].number]
        skipped = [run.damage for run in kept.runs()[1:] if run.damage is not None]
        if kept.first_index == covered.log_index + 1:
            kept.base_term = covered.term
    repair = None
    case, damage = diagnose(directory, snapshots, newest, recorded)
    if damage is not None:
        kept_entry = covered if kept is None or _is_stale(kept, covered) else kept.last_entry
        end = _former_end(runs, snapshots, recorded, kept_entry, max(numbers, default=0))
        unusable = [segment_path(directory, number) for number in later]
        unusable += [error.path for index, _, error in snapshots.damaged if index > covered.log_index]
        format_version = max((run.format_version for run in runs), default=0)
        repair = Repair(damage, end, kept_entry.log_index, tuple(unusable), format_version)
    elif kept is not None and kept.bad_offset is not None:
        skipped.append(LogCorrupt(kept.segments[-1].path, kept.bad_offset, UNREADABLE))
    return Findings(
        case=case,
        snapshots=snapshots,
        log=kept,
        recorded=recorded,
        leftovers=tuple(segment_path(directory, number) for number in leftovers),
        skipped_damage=tuple(skipped),
        repair=repair,
    )


def _last_entry_of(snapshots: FoundSnapshots) -> EntryId:
    """Return the last entry that the newest good snapshot covers."""
    return EntryId(snapshots.good[0].term, snapshots.good[0].index) if snapshots.good else NO_ENTRY


def _is_stale(log: FoundLog, covered: EntryId) -> bool:
    return log.first_index <= covered.log_index and log.term_at(covered.log_index) != covered.term


def _former_end(
    runs: Sequence[FoundLog], snapshots: FoundSnapshots, recorded: LogEnd | None, kept: EntryId, last_segment: int
) -> LogEnd:
    """Return the furthest that the log is known to have gone, with a sequence number that no run reaches."""
    entries = [kept, *(run.last_entry for run in runs)]
    entries += [EntryId(term, index) for index, term, _ in snapshots.damaged]
    hard_states = [run.hard_state for run in runs]
    sequence = max((run.sequence for run in runs), default=0)
    is_exact = False
    if recorded is not None:
        entries += [recorded.last_entry, recorded.lost_entry or NO_ENTRY]
        hard_states.insert(0, recorded.hard_state)
        is_exact = recorded.is_final and recorded.sequence >= sequence and recorded.lost_entry is None
        sequence = max(sequence, recorded.sequence)
        last_segment = max(last_segment, recorded.segment)
    last_entry = max(entries)
    hard_states.append(HardState(last_entry.term, None))
    hard_state = max(hard_states, key=lambda state: (state.current_term, state.voted_for is not None))
    if is_exact and last_entry == kept:
        return LogEnd(last_segment, sequence + 1, last_entry, hard_state, is_final=True)
    forgetful = HardState(hard_state.current_term, hard_state.voted_for, may_have_forgotten=True)
    return LogEnd(last_segment, sequence + 1, last_entry, forgetful, lost_entry=last_entry)
