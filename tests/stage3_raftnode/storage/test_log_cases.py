"""The table of a log's cases is unambiguous, and a real directory reaches each of its rows."""

from __future__ import annotations

from itertools import product

import pytest

from lab.simulation.cluster.simulated_disk import SimulatedDisk
from raftnode.storage.findings import examine
from raftnode.storage.log_cases import LogCase, Symptoms, case_of
from raftnode.storage.log_end import LOG_END_NAME
from tests.stage3_raftnode.storage.storage_tools import (
    DIRECTORY,
    IDENTITY,
    log_names,
    opened,
    small_segments,
    stretch,
    take_snapshot,
)
from tests.support.raft.data_directories import disk_with, entry_at, files_of, written

MESSAGES = {
    LogCase.NEW: None,
    LogCase.COMPLETE: None,
    LogCase.ONLY_SNAPSHOTS: "there are snapshots, but no log",
    LogCase.ONLY_RECORD: "it is missing",
    LogCase.END_DAMAGED: "its header is that of segment",
    LogCase.END_MISSING: "it is missing",
    LogCase.END_TRUNCATED: "there is no valid frame, although the log went further",
    LogCase.SNAPSHOT_DAMAGED: ".snap is damaged",
    LogCase.START_DAMAGED: "there is no valid frame, and the log continues in the next segment",
    LogCase.START_MISSING: "it or a snapshot is missing",
    LogCase.VOTE_DAMAGED: "there is no valid frame, but one follows",
}


def flip_entry(disk: SimulatedDisk, index: int) -> None:
    (path,) = (DIRECTORY / name for name in log_names(disk) if entry_at(index) in disk.content(DIRECTORY / name))
    disk.damage(path, disk.content(path).index(entry_at(index)))


def with_damaged_vote() -> SimulatedDisk:
    """Damage a frame that the snapshot covers. Neither a later header nor the record tells whether it held a vote."""
    disk = SimulatedDisk()
    with opened(disk) as (storage, _):
        for index in 1, 2, 3:
            storage.save(None, [stretch(index, 1, entry_at(index))])
        take_snapshot(storage, 2, 1)
    flip_entry(disk, 2)
    disk.lose(DIRECTORY / LOG_END_NAME)
    return disk


def disk_in(case: LogCase) -> SimulatedDisk:
    files = files_of(written(snapshots=(16,)))
    segments = sorted(name for name in files if name.endswith(".seg"))
    (snapshot,) = (name for name in files if name.endswith(".snap"))

    def without(*names: str) -> SimulatedDisk:
        return disk_with({name: files[name] for name in files if name not in names})

    damaged_start = disk_with(files)
    flip_entry(damaged_start, 18)
    last = files[segments[-1]]
    return {
        LogCase.NEW: without(*files),
        LogCase.COMPLETE: without(),
        LogCase.ONLY_SNAPSHOTS: without(*segments),
        LogCase.ONLY_RECORD: without(*segments, snapshot),
        LogCase.END_DAMAGED: disk_with(files | {segments[-1]: files[segments[0]]}),
        LogCase.END_MISSING: without(segments[-1]),
        LogCase.END_TRUNCATED: disk_with(files | {segments[-1]: last.rstrip(b"\0")[:-1]}),
        LogCase.SNAPSHOT_DAMAGED: disk_with(files | {snapshot: files[snapshot][:-1]}),
        LogCase.START_DAMAGED: damaged_start,
        LogCase.START_MISSING: without(snapshot),
        LogCase.VOTE_DAMAGED: with_damaged_vote(),
    }[case]


def test_every_combination_of_symptoms_has_exactly_one_case() -> None:
    combinations = product((False, True), repeat=len(Symptoms._fields))
    assert {case_of(Symptoms(*symptoms)) for symptoms in combinations} == {*LogCase}


@pytest.mark.parametrize("case", LogCase)
def test_a_directory_reaches_each_case(case: LogCase, monkeypatch: pytest.MonkeyPatch) -> None:
    small_segments(monkeypatch)
    findings = examine(disk_in(case), DIRECTORY, IDENTITY)
    assert findings.case is case
    if (message := MESSAGES[case]) is None:
        assert findings.repair is None
    else:
        assert findings.repair is not None
        assert message in str(findings.repair.damage)
