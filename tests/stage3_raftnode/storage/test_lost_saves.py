"""Damage to any file is either harmless or admitted, and a repair keeps what is left."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import count
from random import Random

import pytest

from lab.simulation.cluster.simulated_disk import SimulatedCrash, SimulatedDisk
from raftnode.storage.errors import Corrupt, LogCorrupt
from raftnode.storage.findings import examine
from raftnode.storage.log_end import LOG_END_NAME
from raftnode.storage.log_format import HEADER_BYTES
from statemachine.interface.events import HardState
from tests.stage3_raftnode.storage.storage_tools import (
    DIRECTORY,
    IDENTITY,
    log_names,
    open_storage,
    opened,
    recover,
    small_segments,
    stretch,
    take_snapshot,
)
from tests.support.raft.data_directories import (
    LAST,
    VOTE,
    check_outcome,
    disk_with,
    entry_at,
    files_of,
    start,
    written,
)

pytestmark = pytest.mark.full

RECORD = DIRECTORY / LOG_END_NAME


@pytest.fixture(autouse=True)
def _small_segments(monkeypatch: pytest.MonkeyPatch) -> None:
    small_segments(monkeypatch)


def damaged(files: dict[str, bytes], stride: int) -> Iterator[tuple[str, dict[str, bytes]]]:
    """Yield a description and the files, for each way to damage one of them."""
    for name, content in files.items():
        yield f"{name} deleted", {other: files[other] for other in files if other != name}
        for offset in range(0, len(content.rstrip(b"\0")), stride):
            yield f"{name} cut at {offset}", files | {name: content[:offset]}
            flipped = content[:offset] + bytes([content[offset] ^ 4]) + content[offset + 1 :]
            yield f"{name} flipped at {offset}", files | {name: flipped}


@pytest.mark.parametrize("is_killed", [False, True])
@pytest.mark.parametrize("snapshots", [(9, 16), (16,), (30,)])
def test_any_damage_is_harmless_or_admitted(snapshots: tuple[int, ...], *, is_killed: bool) -> None:
    for what, files in damaged(files_of(written(is_killed=is_killed, snapshots=snapshots)), stride=53):
        disk = disk_with(files)
        predicted = examine(disk, DIRECTORY, IDENTITY, reads_snapshots=True).lost_entry
        if predicted is not None:
            with pytest.raises(Corrupt):
                start(disk_with(files), accepts_loss=False)
        for _ in range(2):
            check_outcome(start(disk)[1], predicted, what)
            disk.power_cut(Random(what))


def test_damage_to_what_the_snapshot_covers_is_harmless() -> None:
    """The snapshot also covers the start of the segment in which the needed entries begin."""
    files = files_of(written())
    needed = next(name for name, content in files.items() if entry_at(17) in content)
    older = {name for name in files if name.endswith(".seg") and name < needed}
    spare = older | {LOG_END_NAME, "clock", min(name for name in files if name.endswith(".snap"))}
    assert older
    for what, changed in damaged(files, stride=53):
        if what.split()[0] in spare:
            check_outcome(start(disk_with(changed), accepts_loss=False)[1], None, what)
    disk = disk_with(files)
    disk.damage(DIRECTORY / needed, files[needed].index(entry_at(16)))
    _, recovered = start(disk, accepts_loss=False)
    check_outcome(recovered, None, needed)
    assert needed in recovered.skipped_damage[0]


def test_a_closed_log_that_the_snapshot_covers_entirely_may_be_lost() -> None:
    disk = written(snapshots=(30,))
    for name in log_names(disk):
        disk.lose(DIRECTORY / name)
    check_outcome(start(disk, accepts_loss=False)[1], None, "no log")


@pytest.mark.parametrize("has_record", [True, False])
@pytest.mark.parametrize("suffix", [".seg", ".snap"])
def test_a_crash_during_a_repair_loses_neither_the_admission_nor_a_file(suffix: str, *, has_record: bool) -> None:
    intact = written(snapshots=(16,))
    names = sorted(name for name in intact.names(DIRECTORY) if name.endswith(suffix))
    intact.damage(DIRECTORY / names[len(names) // 2], HEADER_BYTES // 4)
    if not has_record:
        intact.lose(RECORD)
    files = files_of(intact)
    data = {content for name, content in files.items() if name.endswith((".seg", ".snap"))}
    for call in count(1):
        disk = disk_with(files)
        disk.crash_at_call = disk.call_count + call
        try:
            start(disk)
        except SimulatedCrash:
            disk.power_cut(Random(call))
        else:
            break
        check_outcome(start(disk)[1], LAST, f"call {call}")
        assert data <= {*files_of(disk).values()}


def test_files_that_were_set_aside_stay_until_the_server_has_caught_up() -> None:
    disk = written(snapshots=(16,))
    disk.lose(DIRECTORY / log_names(disk)[-2])
    storage, _ = start(disk)
    storage.record_log_end()
    assert any(name.endswith(".damaged") for name in disk.names(DIRECTORY))
    storage.save(VOTE, [])
    assert storage.has_unrecorded_saves
    storage.record_log_end()
    assert not storage.has_unrecorded_saves
    assert not any(name.endswith(".damaged") for name in disk.names(DIRECTORY))
    storage.close()
    assert recover(disk).lost_entry is None


def test_a_new_segment_and_a_vote_are_recorded_at_once() -> None:
    disk = SimulatedDisk()
    storage, _ = open_storage(disk)
    storage.prepare_next()
    storage.save(None, [stretch(1, 1, bytes(2000))])
    without_segment = files_of(disk)
    del without_segment[log_names(disk)[1]]
    storage.save(VOTE, [])
    without_vote = disk_with(files_of(disk))
    newest = DIRECTORY / log_names(disk)[-1]
    without_vote.shorten(newest, len(disk.content(newest).rstrip(b"\0")) - 9)
    with pytest.raises(LogCorrupt, match="missing"):
        recover(disk_with(without_segment))
    assert start(without_vote)[1].hard_state == HardState(3, 1, may_have_forgotten=True)


def test_truncations_and_resets_raise_no_alarm_with_any_earlier_record() -> None:
    """A release that ignores the record leaves an earlier one, and so may a power cut."""
    disk = written()
    records = [bytes(disk.content(RECORD))]
    with opened(disk) as (storage, _):
        storage.save(None, [stretch(25, 3, b"shorter")])
        storage.record_log_end()
        records.append(bytes(disk.content(RECORD)))
        take_snapshot(storage, 26, 3)
        storage.reset_to(26, 3)
    for record in records:
        recovered = recover(disk_with(files_of(disk) | {LOG_END_NAME: record}))
        assert (recovered.last_index, recovered.lost_entry, recovered.repaired) == (26, None, None)


def test_the_record_of_a_log_that_has_been_replaced_since_is_ignored() -> None:
    disk = SimulatedDisk()
    with opened(disk) as (storage, _):
        storage.save(HardState(4, None), [stretch(1, 4, b"later")])
    files = files_of(disk) | {LOG_END_NAME: files_of(written())[LOG_END_NAME]}
    assert recover(disk_with(files)).lost_entry is None


def test_a_full_disk_without_a_record_still_opens() -> None:
    disk = written()
    disk.lose(RECORD)
    disk.space_bytes = disk.used_bytes()
    for _ in range(2):
        check_outcome(recover(disk), None, "full")
