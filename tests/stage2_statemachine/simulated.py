"""One simulated server: the production Raft, with a simulated disk and a list as its application.

A crash loses what isn't saved yet, except for a part of it that the disk may have finished.
"""

from __future__ import annotations

import random

import attrs

from statemachine.interface.configuration import CONFIGURATION_KIND, Configuration
from statemachine.interface.events import (
    EntriesRead,
    HardState,
    Persisted,
    SnapshotInstalled,
    SnapshotRefused,
    SnapshotTaken,
    Stretch,
)
from statemachine.interface.messages import InstallSnapshot
from statemachine.interface.options import Options
from statemachine.interface.ready import ChunkReceived, ChunkToSend, EntriesToRead, Ready
from statemachine.raft import Raft
from statemachine.state.disk import Restored, SnapshotMeta

SEPARATOR = b"|"


@attrs.define
class Disk:
    """What is durable."""

    hard_state: HardState = attrs.field(factory=lambda: HardState(0, None))
    base_index: int = 0
    terms: list[int] = attrs.field(factory=list)
    entries: list[bytes] = attrs.field(factory=list)
    snapshots: list[tuple[SnapshotMeta, bytes]] = attrs.field(factory=list)
    """The two newest, ascending."""
    received: bytearray = attrs.field(factory=bytearray)

    def save(self, ready: Ready) -> None:
        """Carry out a ready value's saves."""
        self.save_chunks(ready.chunks_received)
        if ready.log_reset is not None:
            self.base_index = ready.log_reset.last_included_index
            self.terms.clear()
            self.entries.clear()
        if ready.hard_state is not None:
            self.hard_state = ready.hard_state
        for stretch in ready.stretches:
            self.append(stretch, len(stretch.entries))

    def save_prefix(self, ready: Ready, generator: random.Random) -> None:
        """Carry out a part of the saves: the hard state first, then entries in order."""
        if ready.log_reset is not None or generator.random() < 0.3:
            return
        may_have_forgotten = self.hard_state.may_have_forgotten
        if ready.hard_state is not None:
            self.hard_state = ready.hard_state
        for stretch in ready.stretches:
            count = generator.randint(0, len(stretch.entries))
            self.append(stretch, count)
            if count < len(stretch.entries):
                # The real disk saves both or neither, so the flag is never cleared without the entries.
                self.hard_state = attrs.evolve(self.hard_state, may_have_forgotten=may_have_forgotten)
                break

    def append(self, stretch: Stretch, count: int) -> None:
        """Append the first ``count`` entries of a stretch."""
        if count == 0:
            return
        kept = stretch.first_index - self.base_index - 1
        assert 0 <= kept <= len(self.entries), "a hole in the log on disk"
        del self.terms[kept:]
        del self.entries[kept:]
        self.terms.extend([stretch.term] * count)
        self.entries.extend(stretch.entries[:count])

    def save_chunks(self, received: list[ChunkReceived]) -> None:
        """Write pieces of a snapshot; offset 0 begins a new one."""
        for each in received:
            if each.chunk.offset == 0:
                self.received.clear()
            assert each.chunk.offset == len(self.received), "a chunk out of order"
            self.received += each.chunk.data

    def keep_snapshot(self, meta: SnapshotMeta, data: bytes) -> None:
        """Keep a snapshot, unless a newer one is there."""
        if not self.snapshots or meta.last_included_index > self.snapshots[-1][0].last_included_index:
            self.snapshots = [*self.snapshots[-1:], (meta, data)]

    def compact(self, last_index_dropped: int) -> None:
        """Drop the log's beginning."""
        count = min(max(last_index_dropped - self.base_index, 0), len(self.entries))
        del self.terms[:count]
        del self.entries[:count]
        self.base_index += count

    def restored(self) -> Restored:
        """Return what a server finds when it starts from this disk."""
        stretches: list[Stretch] = []
        for index, (term, entry) in enumerate(zip(self.terms, self.entries, strict=True), self.base_index + 1):
            if stretches and stretches[-1].term == term:
                stretches[-1] = attrs.evolve(stretches[-1], entries=(*stretches[-1].entries, entry))
            else:
                stretches.append(Stretch(index, term, (entry,)))
        snapshot = self.snapshots[-1][0] if self.snapshots else None
        if snapshot is not None and not stretches:
            self.base_index = snapshot.last_included_index
        return Restored(hard_state=self.hard_state, snapshot=snapshot, stretches=tuple(stretches))


class Server:
    """A running server. After a crash the cluster creates a new one with the same disk."""

    def __init__(
        self,
        server_id: int,
        configuration: Configuration,
        options: Options,
        generator: random.Random,
        disk: Disk,
        now_us: int,
    ) -> None:
        """Start from what the disk has."""
        self.server_id = server_id
        self.disk = disk
        self.applied: list[bytes] = []
        self.applied_term = 0
        if disk.snapshots:
            self.load(*disk.snapshots[-1])
        members = self.applied_members or configuration
        self.raft = Raft(server_id, members, options, generator, disk.restored(), now_us)
        self.saving: list[Ready] = []
        self.disk_busy = False
        self.disk_held = False
        self.save_began_us = 0
        self.lacks_cpu = False
        """Whether its saves are late for lack of CPU time, so that they don't count as waiting for the disk."""
        self.loading: InstallSnapshot | None = None
        self.turn_scheduled = False
        self.checked = 0
        self.timer_us = -1
        self.barriers: dict[int, int] = {}
        """Barriers asked for, and the highest index that was committed anywhere at that time."""
        self.barriers_passed = 0
        self.next_barrier = 1

    @property
    def applied_index(self) -> int:
        return len(self.applied)

    @property
    def applied_members(self) -> Configuration | None:
        """The members as of the applied state; None if they never changed."""
        entries = (entry for entry in reversed(self.applied) if entry.startswith(CONFIGURATION_KIND))
        return next(map(Configuration.decode, entries), None)

    def apply(self) -> None:
        """Apply committed entries, unless a snapshot is being loaded."""
        if self.loading is not None:
            return
        raft = self.raft
        first = self.applied_index + 1
        if first <= raft.commit_index:
            assert first >= raft.log.first_index, "an entry was compacted before it was applied"
            self.applied.extend(raft.log.entries(first, raft.commit_index))
            term = raft.log.term_at(raft.commit_index)
            assert term is not None
            self.applied_term = term

    def load(self, meta: SnapshotMeta, data: bytes) -> None:
        """Replace the state by a snapshot's."""
        self.applied = data.split(SEPARATOR)
        assert len(self.applied) == meta.last_included_index, "a snapshot of another index"
        self.applied_term = meta.last_included_term

    def persisted(self, ready: Ready) -> Persisted:
        """Return the event for a ready value that is on disk."""
        stretch = ready.stretches[-1] if ready.stretches else Stretch(1, 0, ())
        return Persisted(stretch.term, stretch.last_index, ready.hard_state)

    def take_snapshot(self, kept: int) -> SnapshotTaken | None:
        """Write a snapshot of the applied state; keep ``kept`` entries before it in the log."""
        index = self.applied_index
        if index == 0 or (self.disk.snapshots and index <= self.disk.snapshots[-1][0].last_included_index):
            return None
        data = SEPARATOR.join(self.applied)
        meta = SnapshotMeta(index, self.applied_term, len(data))
        self.disk.keep_snapshot(meta, data)
        self.disk.compact(max(index - kept, 0))
        return SnapshotTaken(index, self.applied_term, len(data), max(index + 1 - kept, 1))

    def read_entries(self, wanted: EntriesToRead, generator: random.Random) -> EntriesRead:
        """Return some of the wanted entries, after checking that the disk has all of them."""
        disk = self.disk
        start, stop = (index - disk.base_index - 1 for index in (wanted.first_index, wanted.last_index + 1))
        terms, entries = disk.terms[start:stop], disk.entries[start:stop]
        assert start >= 0, "an entry was dropped from the disk that is wanted"
        assert len(entries) == stop - start > 0, "an entry isn't on disk that was dropped from memory"
        assert terms == [terms[0]] * len(terms), "entries of several terms"
        return EntriesRead(wanted.to, wanted.first_index, tuple(entries[: generator.randint(1, len(entries))]))

    def chunk(self, wanted: ChunkToSend) -> InstallSnapshot | None:
        """Return a piece of a snapshot's file, or None if the snapshot has been replaced."""
        header = wanted.header
        for meta, data in self.disk.snapshots:
            if (meta.last_included_index, meta.last_included_term) == (
                header.last_included_index,
                header.last_included_term,
            ):
                return wanted.with_data(data[header.offset : header.offset + wanted.length])
        return None

    def finish_loading(self, *, damaged: bool) -> SnapshotInstalled | SnapshotRefused:
        """Load the received snapshot, unless it is damaged or older than the state."""
        chunk, self.loading = self.loading, None
        assert chunk is not None
        index, term = chunk.last_included_index, chunk.last_included_term
        if damaged or index <= self.applied_index:
            return SnapshotRefused(index)
        data = bytes(self.disk.received)
        meta = SnapshotMeta(index, term, len(data))
        self.load(meta, data)
        self.disk.keep_snapshot(meta, data)
        return SnapshotInstalled(index, term, len(data), self.applied_members)
