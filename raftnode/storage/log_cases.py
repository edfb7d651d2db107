"""The cases in which a starting server can find its log, as a table.

:func:`diagnose` reduces a directory to a few `Symptoms`, looks them up in `CASES`, and describes the damage. Every
combination of symptoms matches exactly one row. :mod:`raftnode.storage.findings` acts on the result.

The symptoms are those of the newest run of intact frames (:mod:`raftnode.storage.log_recovery`). A torn save isn't one,
since it was never acknowledged. Nor is damage to what the newest good snapshot covers.
"""

from __future__ import annotations

import enum
from pathlib import Path
from typing import Final, NamedTuple

import attrs

from raftnode.storage.errors import Corrupt, LogCorrupt
from raftnode.storage.log_end import LogEnd
from raftnode.storage.log_recovery import FoundLog
from raftnode.storage.segments import segment_path
from raftnode.storage.snapshots import FoundSnapshots


class Symptoms(NamedTuple):
    """The columns of `CASES`."""

    has_log: bool
    has_snapshot: bool
    """There is a snapshot, good or damaged."""
    has_record: bool
    """The log's end is recorded (:mod:`raftnode.storage.log_end`)."""
    ends_at_damage: bool = False
    lacks_segment: bool = False
    """The record names a later segment than the run's last."""
    lacks_frames: bool = False
    """The record counts more frames than the run has."""
    needs_bad_snapshot: bool = False
    """The server may have acknowledged a snapshot that is damaged now, and the run can't replace it."""
    has_gap: bool = False
    """The run starts later than right after the newest good snapshot."""
    follows_damage: bool = False
    """The previous run ends at damage."""
    lacks_vote: bool = False
    """That damage may have destroyed the latest term and vote."""


class LogCase(enum.Enum):
    """The rows of `CASES`. Only the first two need no repair."""

    NEW = enum.auto()
    COMPLETE = enum.auto()
    ONLY_SNAPSHOTS = enum.auto()
    ONLY_RECORD = enum.auto()
    END_DAMAGED = enum.auto()
    END_MISSING = enum.auto()
    END_TRUNCATED = enum.auto()
    SNAPSHOT_DAMAGED = enum.auto()
    START_DAMAGED = enum.auto()
    START_MISSING = enum.auto()
    VOTE_DAMAGED = enum.auto()


Y: Final = True
N: Final = False
_: Final = None
"""Matches both."""

# fmt: off
CASES: Final[dict[LogCase, tuple[bool | None, ...]]] = {
    #                          has_log
    #                          |  has_snapshot
    #                          |  |  has_record
    #                          |  |  |  ends_at_damage
    #                          |  |  |  |  lacks_segment
    #                          |  |  |  |  |  lacks_frames
    #                          |  |  |  |  |  |  needs_bad_snapshot
    #                          |  |  |  |  |  |  |  has_gap
    #                          |  |  |  |  |  |  |  |  follows_damage
    #                          |  |  |  |  |  |  |  |  |  lacks_vote
    LogCase.NEW:              (N, N, N, _, _, _, _, _, _, _),
    LogCase.COMPLETE:         (Y, _, _, N, N, N, N, N, _, N),
    LogCase.ONLY_SNAPSHOTS:   (N, Y, _, _, _, _, _, _, _, _),
    LogCase.ONLY_RECORD:      (N, N, Y, _, _, _, _, _, _, _),
    LogCase.END_DAMAGED:      (Y, _, _, Y, _, _, _, _, _, _),
    LogCase.END_MISSING:      (Y, _, _, N, Y, _, _, _, _, _),
    LogCase.END_TRUNCATED:    (Y, _, _, N, N, Y, _, _, _, _),
    LogCase.SNAPSHOT_DAMAGED: (Y, _, _, N, N, N, Y, _, _, _),
    LogCase.START_DAMAGED:    (Y, _, _, N, N, N, N, Y, Y, _),
    LogCase.START_MISSING:    (Y, _, _, N, N, N, N, Y, N, _),
    LogCase.VOTE_DAMAGED:     (Y, _, _, N, N, N, N, N, _, Y),
}
# fmt: on


class Diagnosis(NamedTuple):
    """A directory's case."""

    case: LogCase
    damage: Corrupt | None
    """Why the directory is incomplete; None if it isn't."""


def case_of(symptoms: Symptoms) -> LogCase:
    """Return the one case that matches."""
    (case,) = (case for case, row in CASES.items() if _matches(row, symptoms))
    return case


def _matches(row: tuple[bool | None, ...], symptoms: Symptoms) -> bool:
    return all(wanted in (None, found) for wanted, found in zip(row, symptoms, strict=True))


def diagnose(directory: Path, snapshots: FoundSnapshots, log: FoundLog | None, recorded: LogEnd | None) -> Diagnosis:
    """Classify a directory. ``log`` is its newest run."""
    evidence = _Evidence(directory, snapshots, log, recorded)
    case = case_of(evidence.symptoms())
    return Diagnosis(case, evidence.damage_in(case))


@attrs.frozen
class _Evidence:
    directory: Path
    snapshots: FoundSnapshots
    log: FoundLog | None
    recorded: LogEnd | None

    @property
    def covered_index(self) -> int:
        return self.snapshots.good[0].index if self.snapshots.good else 0

    def symptoms(self) -> Symptoms:
        log = self.log
        recorded = self.recorded
        files = Symptoms(
            has_log=log is not None,
            has_snapshot=bool(self.snapshots.good or self.snapshots.damaged),
            has_record=recorded is not None,
        )
        if log is None:
            return files
        if log.damage is not None:  # Such a run may not even have a segment.
            return files._replace(ends_at_damage=True)
        if recorded is not None and log.hard_state.current_term > recorded.hard_state.current_term:
            recorded = None  # The log has moved on since, perhaps under a release that ignores the record.
        return files._replace(
            lacks_segment=recorded is not None and log.segments[-1].number < recorded.segment,
            lacks_frames=recorded is not None and log.sequence < recorded.sequence,
            needs_bad_snapshot=self._needed_snapshot_damage(log) is not None,
            has_gap=self._has_gap(log),
            follows_damage=log.earlier_damage is not None,
            lacks_vote=not log.is_hard_state_known,
        )

    def _has_gap(self, log: FoundLog) -> bool:
        return log.first_index > self.covered_index + 1

    def _needed_snapshot_damage(self, log: FoundLog) -> Corrupt | None:
        for index, term, damage in self.snapshots.damaged:
            if index > self.covered_index and (self._has_gap(log) or log.term_at(index) != term):
                return damage
        return None

    def damage_in(self, case: LogCase) -> Corrupt | None:
        """Return the error that names the file to blame."""
        match case, self.log, self.recorded:
            case LogCase.NEW | LogCase.COMPLETE, _, _:
                return None
            case LogCase.ONLY_SNAPSHOTS, _, _:
                return LogCorrupt(self.directory, 0, "there are snapshots, but no log")
            case LogCase.ONLY_RECORD, _, LogEnd() as recorded:
                return self._missing(recorded.segment)
            case LogCase.END_DAMAGED, FoundLog(damage=LogCorrupt() as damage), _:
                return damage
            case LogCase.END_MISSING, FoundLog() as log, _:
                return self._missing(log.segments[-1].number + 1)
            case LogCase.END_TRUNCATED, FoundLog(segments=[*_, last]), _:
                return LogCorrupt(last.path, last.size_bytes, "there is no valid frame, although the log went further")
            case LogCase.SNAPSHOT_DAMAGED, FoundLog() as log, _:
                return self._needed_snapshot_damage(log)
            case LogCase.START_DAMAGED | LogCase.VOTE_DAMAGED, FoundLog(earlier_damage=LogCorrupt() as damage), _:
                return damage
            case LogCase.START_MISSING, FoundLog() as log, _:
                return self._missing_start(log)
        raise AssertionError(f"the evidence contradicts {case}")

    def _missing(self, segment: int, why: str = "it is missing") -> LogCorrupt:
        return LogCorrupt(segment_path(self.directory, segment), 0, why)

    def _missing_start(self, log: FoundLog) -> LogCorrupt:
        first = log.segments[0]
        end = f"the snapshot ends with entry {self.covered_index}" if self.snapshots.good else "there is no snapshot"
        why = f"it or a snapshot is missing: {first.path.name} starts with entry {log.first_index}, and {end}"
        return self._missing(first.number - 1, why)
