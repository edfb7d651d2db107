"""Writes a data directory on a simulated disk, and checks what a server recovers from it."""

from __future__ import annotations

from pathlib import Path
from random import Random

from lab.simulation.cluster.simulated_disk import SimulatedDisk, Survival
from raftnode.storage.errors import SnapshotCorrupt
from raftnode.storage.filesystem import OpenMode, write_all
from raftnode.storage.recovery import Recovered
from raftnode.storage.storage import Storage
from statemachine.interface.events import EntryId, HardState
from tests.stage3_raftnode.storage.storage_tools import DIRECTORY, IDENTITY, flat, open_storage, stretch, take_snapshot

LAST = EntryId(term=2, log_index=30)
VOTE = HardState(3, 1)


def term_at(index: int) -> int:
    return 1 if index < 20 else 2


def entry_at(index: int) -> bytes:
    return bytes([index]) * 100


def written(*, is_killed: bool = False, snapshots: tuple[int, ...] = (9, 16)) -> SimulatedDisk:
    """Return a disk with several segments, snapshots, a clock, and a vote as the last save."""
    disk = SimulatedDisk()
    storage, _ = open_storage(disk)
    for index in range(1, LAST.log_index + 1):
        storage.prepare_next()
        hard_state = HardState(term_at(index), 2) if index in (1, 20) else None
        storage.save(hard_state, [stretch(index, term_at(index), entry_at(index))])
    storage.save(VOTE, [])
    for index in snapshots:
        take_snapshot(storage, index, term_at(index))
    storage.compact(snapshots[0] + 1)
    storage.save_clock(1, 2)
    if is_killed:
        storage.record_log_end()
    else:
        storage.close()
    disk.power_cut(Random(0), Survival.EVERYTHING)
    return disk


def files_of(disk: SimulatedDisk) -> dict[str, bytes]:
    return {name: bytes(disk.content(DIRECTORY / name)) for name in disk.names(DIRECTORY)}


def disk_with(files: dict[str, bytes]) -> SimulatedDisk:
    disk = SimulatedDisk()
    disk.make_directory(DIRECTORY)
    for name, content in files.items():
        write_all(disk, disk.open(DIRECTORY / name, OpenMode.CREATE), [content], 0, flush=True)
    disk.flush_directory(DIRECTORY)
    disk.process_killed()
    return disk


def start(disk: SimulatedDisk, *, accepts_loss: bool = True) -> tuple[Storage, Recovered]:
    """Open the directory and read its snapshot, as a server does."""
    distrusted: list[Path] = []
    while True:
        storage, recovered = Storage.open(DIRECTORY, IDENTITY, disk, distrusted, accepts_loss=lambda _: accepts_loss)
        try:
            if recovered.snapshot is not None:
                storage.snapshots.check(recovered.snapshot)
        except SnapshotCorrupt as error:
            storage.close()
            distrusted.append(error.path)
        else:
            return storage, recovered


def check_outcome(recovered: Recovered, lost_entry: EntryId | None, what: str) -> None:
    indexes = range(recovered.first_index, recovered.last_index + 1)
    assert flat(recovered.stretches) == tuple((index, term_at(index), entry_at(index)) for index in indexes), what
    assert recovered.lost_entry == lost_entry, what
    assert recovered.hard_state == HardState(3, 1, may_have_forgotten=lost_entry is not None), what
    assert lost_entry == LAST or (lost_entry is None and recovered.last_index == LAST.log_index), what
