"""Helpers for the tests of storage."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import compress, product
from pathlib import Path
from typing import TypeAlias

import attrs
import pytest

from lab.simulation.cluster.simulated_disk import SimulatedDisk
from raftnode.storage import reserve, segments
from raftnode.storage.errors import DiskFull
from raftnode.storage.filesystem import FileSystem
from raftnode.storage.log_format import StorageIdentity
from raftnode.storage.recovery import Recovered
from raftnode.storage.snapshots import SnapshotMeta
from raftnode.storage.storage import Storage
from statemachine.interface.events import HardState, Stretch

IDENTITY = StorageIdentity(cluster="demo", server_id=3)
DIRECTORY = Path("/data/server-3")

State: TypeAlias = tuple[HardState, tuple[int, int] | None, tuple[tuple[int, int, bytes], ...]]
"""The hard state, the snapshot's (index, term), and (index, term, entry) of each entry after it."""


def stretch(first_index: int, term: int, *entries: bytes) -> Stretch:
    return Stretch(first_index, term, entries)


def flat(stretches: tuple[Stretch, ...]) -> tuple[tuple[int, int, bytes], ...]:
    return tuple(
        (each.first_index + position, each.term, entry)
        for each in stretches
        for position, entry in enumerate(each.entries)
    )


def state_of(recovered: Recovered) -> State:
    """Return what was recovered, in a form that doesn't depend on how the entries were saved."""
    snapshot = recovered.snapshot
    entries = flat(recovered.stretches)
    assert [entry[0] for entry in entries] == list(range(recovered.first_index, recovered.last_index + 1))
    assert recovered.first_index == (snapshot.index + 1 if snapshot else 1)
    return recovered.hard_state, (snapshot.index, snapshot.term) if snapshot else None, entries


def open_storage(filesystem: FileSystem, directory: Path = DIRECTORY) -> tuple[Storage, Recovered]:
    return Storage.open(directory, IDENTITY, filesystem)


@contextmanager
def opened(filesystem: FileSystem, directory: Path = DIRECTORY) -> Iterator[tuple[Storage, Recovered]]:
    storage, recovered = open_storage(filesystem, directory)
    try:
        yield storage, recovered
    finally:
        storage.close()


def recover(filesystem: FileSystem, directory: Path = DIRECTORY) -> Recovered:
    """Open and close a directory, and return what was in it."""
    with opened(filesystem, directory) as (_, recovered):
        return recovered


def take_snapshot(storage: Storage, index: int, term: int, *chunks: bytes) -> SnapshotMeta:
    writer = storage.snapshots.create(index, term)
    for chunk in chunks or (b"state at %d" % index,):
        writer.append(chunk)
    return writer.commit()


def small_segments(monkeypatch: pytest.MonkeyPatch, size_bytes: int = 1024) -> None:
    """Make segments so small that a few entries fill one, and keep no reserve besides them."""
    monkeypatch.setattr(reserve, "RESERVE_BYTES", 0)
    monkeypatch.setattr(segments, "SIZE_BYTES_MIN", size_bytes)
    monkeypatch.setattr(segments, "SIZE_BYTES_MAX", size_bytes)


def log_names(disk: SimulatedDisk, directory: Path = DIRECTORY) -> list[str]:
    return sorted(name for name in disk.list_directory(directory) if name.endswith(".seg"))


@attrs.define
class Model:
    """The expected contents of storage."""

    hard_state: HardState = attrs.field(factory=lambda: HardState(0, None))
    snapshot: tuple[int, int] | None = None
    entries: dict[int, tuple[int, bytes]] = attrs.Factory(dict)

    def save(self, hard_state: HardState | None, stretches: tuple[Stretch, ...]) -> None:
        self.hard_state = hard_state or self.hard_state
        for each in stretches:
            self.entries = {index: entry for index, entry in self.entries.items() if index < each.first_index}
            for index, term, entry in flat((each,)):
                self.entries[index] = (term, entry)

    def snapshot_taken(self, index: int, term: int) -> None:
        self.snapshot = (index, term)
        self.entries = {at: entry for at, entry in self.entries.items() if at > index}

    def snapshot_received(self, index: int, term: int) -> None:
        """Keep the entries after the snapshot if the log contains its last entry. Only a reset removes them."""
        if self.entries.get(index, (0, b""))[0] == term:
            self.snapshot_taken(index, term)
        else:
            self.snapshot = (index, term)
            self.entries = {}

    def reset(self, index: int) -> None:
        """Empty the log."""
        assert self.snapshot is not None
        assert self.snapshot[0] >= index
        self.entries = {}

    def state(self) -> State:
        entries = tuple((index, term, entry) for index, (term, entry) in sorted(self.entries.items()))
        return self.hard_state, self.snapshot, entries


Change: TypeAlias = Callable[[Model], None]


@attrs.frozen(eq=False)
class Step:
    """A call to storage, and how it changes the model when it has returned."""

    change: Change
    is_save: bool


class Workload:
    """A server's life, step by step, and what a crash at any moment of it may leave.

    Steps may be nested, as when a save happens while a worker thread does something else. After a crash, all or nothing
    of an unfinished step may be found. A save that found the disk full may also be found until another save replaces
    it, although storage continues as if it had never happened.
    """

    def __init__(self, filesystem: FileSystem) -> None:
        self.filesystem = filesystem
        self.model = Model()
        self.clocks_us = {0}
        """All readings given to save_clock."""
        self.chunks: dict[tuple[int, int], tuple[bytes, ...]] = {}
        """The contents of the snapshots by (index, term)."""
        self._storage: Storage | None = None
        self._under_way: list[Step] = []
        self._refused: list[Step] = []

    @property
    def storage(self) -> Storage:
        assert self._storage is not None
        return self._storage

    def candidates(self) -> Iterator[Model]:
        """Yield everything that may be found after a crash at this moment."""
        for refused in (None, *self._refused):
            for included in product((False, True), repeat=len(self._under_way)):
                steps = list(compress(self._under_way, included))
                if refused is not None:
                    if any(step.is_save for step in steps):
                        continue
                    steps.insert(0, refused)
                model = attrs.evolve(self.model)
                for step in steps:
                    step.change(model)
                yield model

    def allowed(self) -> frozenset[State]:
        """Return the states that may be found after a crash at this moment."""
        return frozenset(model.state() for model in self.candidates())

    def do(self, action: Callable[[], object], change: Change | None = None, *, is_save: bool = False) -> None:
        """Run a step, and then apply its change to the model."""
        if change is None:
            action()
            return
        step = Step(change, is_save)
        self._under_way.append(step)
        try:
            action()
        except DiskFull:
            self._under_way.remove(step)
            if is_save:
                self._refused.append(step)
            raise
        self._under_way.remove(step)
        change(self.model)
        if is_save:
            self._refused.clear()

    def open(self) -> Recovered:
        """Open the directory, and check what is found."""
        allowed = {model.state(): model for model in self.candidates()}
        recovered: list[Recovered] = []

        def action() -> None:
            self._storage, found = open_storage(self.filesystem)
            recovered.append(found)
            assert found.clock_us in self.clocks_us
            assert found.damaged_snapshots == ()
            assert state_of(found) in allowed
            self.model = allowed[state_of(found)]
            self._under_way.clear()
            self._refused.clear()

        self.do(action)
        return recovered[0]

    def save(self, hard_state: HardState | None, *stretches: Stretch) -> None:
        storage = self.storage
        self.do(
            lambda: storage.save(hard_state, stretches), lambda model: model.save(hard_state, stretches), is_save=True
        )

    def save_clock(self, clock_us: int) -> None:
        self.clocks_us.add(clock_us)
        self.do(lambda: self.storage.save_clock(clock_us, term=1))

    def take_snapshot(self, index: int, term: int, *chunks: bytes) -> None:
        chunks = self.chunks.setdefault((index, term), chunks or (b"state at %d" % index,))
        self.do(
            lambda: take_snapshot(self.storage, index, term, *chunks), lambda model: model.snapshot_taken(index, term)
        )

    def receive_snapshot(self, index: int, term: int, *chunks: bytes, piece_bytes: int = 400) -> None:
        """Receive another server's snapshot in pieces."""
        chunks = self.chunks.setdefault((index, term), chunks or (b"x" * 900, b"y"))
        other = SimulatedDisk()
        leader, _ = open_storage(other)
        data = bytes(other.content(take_snapshot(leader, index, term, *chunks).path))

        def receive() -> None:
            receiver = self.storage.snapshots.receive(index, term)
            try:
                for offset in range(0, len(data), piece_bytes):
                    receiver.write(offset, data[offset : offset + piece_bytes])
            except DiskFull:
                receiver.abort()
                raise
            receiver.finish()

        self.do(receive, lambda model: model.snapshot_received(index, term))

    def reset_to(self, index: int, term: int) -> None:
        self.do(lambda: self.storage.reset_to(index, term), lambda model: model.reset(index))
