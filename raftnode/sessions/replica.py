"""The replicated state: cluster time, the servers' sessions, and the application's machine.

Every server applies the same committed entries in the same order, so all replicas are equal at equal log indexes. Pure:
time comes from the entries.

**Sessions** make sure that a batch is applied once, however often it is sent (thesis 6.3). Each run of a server opens
one. Its number is the index of the entry that opened it, so no number is ever used twice. A server has at most one
session: opening a new one ends the one that it names as replaced, and has no effect if another is open, so a late
request of an earlier run can't end the current session. Within a session, batches are applied strictly in sequence.
Results are kept until the sender acknowledges them.

The **history** is a running checksum of all batches. Two replicas at one index have the same history unless their logs
differ, which must never happen.

The **cluster id** is the nonce of the first session. It tells this cluster from another one that the same
servers began after their disks were lost. It is 0 before that, and in clusters whose snapshot was written by an early
version. A cluster that was made from the files of another one names that one and its **predecessors**.

The **members** are in the log, too, and so in every snapshot. Raft has its own copy of them, since it uses a change
before it is committed. So is the **cluster version** (:mod:`raftnode.versions`).
"""

from __future__ import annotations

from array import array
from collections.abc import Callable, Generator, Iterator
from typing import Any, NamedTuple, Protocol, TypeAlias

import attrs
import cbor2

from raftnode.cluster_id import PREDECESSORS_MAX
from raftnode.sessions import entries
from raftnode.sessions.entries import BadEntry, EntryKind, Payload
from raftnode.storage.checksums import CHECKSUM
from raftnode.versions import FIRST_VERSION, ClusterVersion, require_supported
from statemachine.interface.configuration import CONFIGURATION_KIND, Configuration
from statemachine.interface.immutable import immutable

_MILESTONE_BITS = 21
"""Milestones are 2**21 microseconds of cluster time apart, or about two seconds."""
_BATCH = int(EntryKind.BATCH)
_OPEN_SESSION = int(EntryKind.OPEN_SESSION)
_EARLIER_BATCH = int(EntryKind.EARLIER_BATCH)
_EARLIER_OPEN_SESSION = int(EntryKind.EARLIER_OPEN_SESSION)

Results: TypeAlias = Any
"""What a machine returns for a batch. Only the machine itself knows what it means."""


class Restore(Protocol):
    """Builds a machine's new state from a snapshot."""

    def feed(self, chunk: bytes) -> None:
        """Take the next chunk, as ``Machine.snapshot`` yielded it."""

    def finish(self) -> None:
        """Switch the machine to the new state.

        Raises:
            ValueError: the chunks aren't a whole snapshot.
        """


class Machine(Protocol):
    """The application: a deterministic state that committed batches change.

    Each call takes a few milliseconds at most. Snapshots are written and read in chunks.
    """

    def apply(self, clock_us: int, session: int, payload: Payload) -> Results:
        """Execute a batch at this cluster time. An empty payload is a batch that was withdrawn.

        Return None if only a part is done. The same call is then repeated, unless a restore comes first.

        Raises:
            BadEntry: the batch can't be read.
        """

    def upgrade(self, cluster_version: int) -> None:
        """Use a higher cluster version from now on. Restoring a snapshot must not lower it."""

    def begin_to_advance(self, clock_us: int) -> bool:
        """Prepare for this cluster time, as much as fits into one call. Return False if it takes further calls.

        It is called again until it returns True. Only then comes the entry of that time, or a restore.
        """

    def advance(self, clock_us: int) -> None:
        """Set the cluster time."""

    def end_session(self, session: int) -> None:
        """Forget what belongs to a session that has ended, or whose server was removed. It may still send batches."""

    def next_deadline_us(self) -> int | None:
        """Return the next cluster time at which something is due, or None."""

    def results_to_keep(self, results: Results) -> Results:
        """Return what `pack_results` needs of the results. An idle or dead server never acknowledges its last ones."""

    def pack_results(self, results: Results) -> bytes:
        """Encode results for a snapshot."""

    def unpack_results(self, packed: bytes) -> Results:
        """Decode results from a snapshot."""

    def snapshot(self) -> Iterator[bytes]:
        """Yield the state of this moment in chunks, while changes go on. The iterator must be exhausted or closed."""

    def unload(self) -> Iterator[None]:
        """Free the state's memory in steps. Nothing is applied or saved until a restore has finished."""

    def begin_restore(self) -> Restore:
        """Begin to replace the state."""


@attrs.define(slots=True)
class SessionProgress:
    """One run of one server."""

    session: int
    server_id: int
    nonce: int
    sequence: int = 0
    """The number of the last batch applied."""
    results: dict[int, Results] = attrs.field(factory=dict)
    """By sequence number: results that the sender may not have yet."""


@immutable
class BatchApplied:
    """A batch was applied for the first time."""

    session: int
    sequence: int
    results: Results


@immutable
class BatchOutOfSequence:
    """A batch was skipped because the one before it is missing. Both have to be proposed again."""

    session: int


@immutable
class SessionOpened:
    """A server can propose batches from now on; its earlier session has ended."""

    session: SessionProgress


@attrs.frozen(slots=True)
class SessionsEnded:
    """These sessions are over, because their servers aren't members any more."""

    sessions: tuple[int, ...]


Outcome: TypeAlias = BatchApplied | BatchOutOfSequence | SessionOpened | SessionsEnded | None
"""What an entry led to."""


class Replica:
    """See the module's docstring."""

    def __init__(self, machine: Machine, supported_version: int = FIRST_VERSION.number) -> None:
        """Begin at index 0 and time 0; ``machine`` is in its initial state."""
        self.machine = machine
        self.supported_version = supported_version
        self.version = FIRST_VERSION
        self.applied_index = 0
        self.clock_us = 0
        self.is_halfway = False
        """Whether the next entry is partly applied, so that no snapshot can be made."""
        self.sessions: dict[int, SessionProgress] = {}
        """By session number."""
        self.history = 0
        """The CRC-32C of the entries of all batches so far."""
        self.cluster_id = 0
        self.predecessors: tuple[int, ...] = ()
        """The ids of the clusters that this one has replaced, the latest first."""
        self.members: Configuration | None = None
        """The members of the cluster; None if they never changed."""
        self.members_index = 0
        """The entry that last changed the members, or a later upgrade; 0 if they never changed.

        Snapshots before release 0.5.0 lack this index, so their own has to do. The upgrade makes all replicas agree.
        """
        self.on_members_changed: Callable[[Configuration], None] = lambda _members: None
        self.on_milestone: Callable[[], None] = lambda: None
        """Called between two entries every few seconds of cluster time, at the same index on all servers."""
        self.on_skipping: Callable[[int], None] = lambda _index: None
        """Called with the last index of a snapshot that takes the place of the entries after `applied_index`."""

    def apply(self, index: int, entry: bytes) -> Outcome:
        """Apply the committed entry at ``index``, the next one.

        If it is too much work for one call, only a part is done and `is_halfway` is set: call again with the same
        entry.

        Raises:
            BadEntry: it can't be read.
            ReleaseTooOld: it raises the cluster version beyond the supported one.
        """
        assert index == self.applied_index + 1, "entries are applied in order, each once"
        outcome: Outcome = None
        if entry.startswith(CONFIGURATION_KIND):
            outcome = self._change_members(entry)
            self.members_index = index
        elif entry:
            kind, stamp_us, session, sequence, acknowledged, payload = entries.decode(entry)
            if stamp_us > self.clock_us:
                if stamp_us >> _MILESTONE_BITS != self.clock_us >> _MILESTONE_BITS and not self.is_halfway:
                    self.on_milestone()
                self.is_halfway = not self.machine.begin_to_advance(stamp_us)
                if self.is_halfway:
                    return None
                self.clock_us = stamp_us
            if kind == _BATCH:
                earlier = self.history
                self.history = CHECKSUM(entry, self.history)
                outcome = self._apply_batch(session, sequence, acknowledged, payload)
                if self.is_halfway:
                    self.history = earlier
            elif kind == _EARLIER_BATCH:
                outcome = self._apply_batch(session, sequence, acknowledged, payload)
            else:
                self.machine.advance(self.clock_us)
                if kind == _OPEN_SESSION:
                    outcome = self._open_session(index, session, sequence, replaced=acknowledged)
                elif kind == _EARLIER_OPEN_SESSION:
                    outcome = self._open_session(index, session, sequence, replaced=self.session_number(session))
                elif kind == EntryKind.UPGRADE:
                    self.upgrade(entries.version_of(entry))
                    self.members_index = 0 if self.members is None else index
        if not self.is_halfway:
            self.applied_index = index
        return outcome

    def upgrade(self, version: ClusterVersion) -> None:
        """Raise the cluster version, unless it is that high already. Raises ReleaseTooOld."""
        require_supported(version, self.supported_version)
        if version.number > self.version.number:
            self.version = version
            self.machine.upgrade(version.number)

    def _change_members(self, entry: bytes) -> SessionsEnded | None:
        """Note other members. Sessions of servers that weren't members before this change either are over."""
        before = self.members
        try:
            self.members = Configuration.decode(entry)
        except ValueError as error:
            raise BadEntry(f"an entry with members can't be read: {error}") from error
        self.on_members_changed(self.members)
        if self.version != FIRST_VERSION:  # A removed server may be dead, and no further change may ever come.
            for each in self.sessions.values():
                if each.server_id not in self.members.members:
                    self.machine.end_session(each.session)
        if before is None:
            return None
        members = before.members | self.members.members
        ended = tuple(session.session for session in self.sessions.values() if session.server_id not in members)
        for session in ended:
            del self.sessions[session]
            self.machine.end_session(session)
        return SessionsEnded(ended) if ended else None

    def begin_new_cluster(self, index: int, members: Configuration, cluster_id: int) -> None:
        """Let these be the members of a cluster of their own, as if an entry at ``index`` said so."""
        for session in self.sessions:
            self.machine.end_session(session)
        self.sessions.clear()
        earlier_ids = [each for each in (self.cluster_id, *self.predecessors) if each]
        self.predecessors = tuple(earlier_ids[:PREDECESSORS_MAX])
        self.applied_index = index
        self.members = members
        self.cluster_id = cluster_id
        self.members_index = index

    def session_of(self, server_id: int) -> SessionProgress | None:
        """Return the open session of a server."""
        return next((session for session in self.sessions.values() if session.server_id == server_id), None)

    def session_number(self, server_id: int) -> int:
        """Return the number of a server's open session, or 0."""
        session = self.session_of(server_id)
        return 0 if session is None else session.session

    def _apply_batch(
        self, number: int, sequence: int, acknowledged: int, payload: Payload
    ) -> BatchApplied | BatchOutOfSequence | None:
        session = self.sessions.get(number)
        if session is None or sequence != session.sequence + 1:
            self.machine.advance(self.clock_us)
            missing = session is not None and sequence > session.sequence
            return BatchOutOfSequence(number) if missing else None
        results = self.machine.apply(self.clock_us, number, payload)
        self.is_halfway = results is None
        if self.is_halfway:
            return None
        session.sequence = sequence
        kept = session.results
        kept[sequence] = self.machine.results_to_keep(results)
        # The kept results have consecutive numbers that end here, so their count tells which are acknowledged.
        while kept and len(kept) > sequence - acknowledged:
            del kept[next(iter(kept))]
        return BatchApplied(number, sequence, results)

    def _open_session(self, index: int, server_id: int, nonce: int, *, replaced: int) -> SessionOpened | None:
        if replaced != self.session_number(server_id):
            return None
        earlier = self.sessions.get(replaced)
        if earlier is not None:
            if earlier.nonce == nonce:
                return None
            del self.sessions[earlier.session]
            self.machine.end_session(earlier.session)
        elif not self.sessions and not self.cluster_id:  # The first session ever.
            self.cluster_id = nonce
        opened = self.sessions[index] = SessionProgress(index, server_id, nonce)
        return SessionOpened(opened)

    # A snapshot is one chunk of this class's own, followed by the machine's.

    def snapshot(self) -> Generator[bytes, None, None]:
        """Yield the state of this moment in chunks; see :meth:`Machine.snapshot`."""
        sessions = []
        for session in self.sessions.values():
            packed = [[number, self.machine.pack_results(results)] for number, results in session.results.items()]
            sessions.append([session.session, session.server_id, session.nonce, session.sequence, packed])
        members = 0 if self.members is None else self.members.encode()
        head: list[object] = [self.applied_index, self.clock_us, sessions, self.history, self.cluster_id, members]
        has_later_parts = self.version != FIRST_VERSION or self.predecessors
        if has_later_parts:
            head.extend(self.version)
            if self.members is not None:
                head.append(self.members_index)
        if self.predecessors:
            head.append(self.predecessors)
        return _chunks(cbor2.dumps(head), self.machine.snapshot())

    def begin_restore(self) -> ReplicaRestore:
        """Begin to replace the state. Nothing changes before ``finish``."""
        return ReplicaRestore(self)


def _chunks(head: bytes, rest: Iterator[bytes]) -> Generator[bytes, None, None]:
    try:
        yield head
        yield from rest
    finally:
        # "yield from" doesn't close an iterator that it hasn't reached.
        close = getattr(rest, "close", None)
        if close is not None:
            close()


_HEAD_PARTS = 6
"""How many parts the head has in cluster version 1.

Later ones add the version, its release, the members' index and a list of predecessors. Every release ignores the parts
that it doesn't know.
"""
_HEAD_DEPTH = 5
"""How deep the head is nested: the head, its sessions, a session, its results, a result."""


def _require_numbers(*numbers: Any) -> None:
    """Check that all are integers from 0 to 2**63 - 1; otherwise raise TypeError, OverflowError or ValueError."""
    if set(map(type, numbers)) != {int}:
        raise TypeError("expected integers")
    if min(array("q", numbers)) < 0:
        raise ValueError("the snapshot's head has a negative number")


class _Head(NamedTuple):
    """The replica's own part of a snapshot."""

    applied_index: int
    clock_us: int
    sessions: dict[int, SessionProgress]
    history: int
    cluster_id: int
    members: Configuration | None
    members_index: int
    version: ClusterVersion
    predecessors: tuple[int, ...]


class ReplicaRestore:
    """Builds a replica's new state from a snapshot."""

    def __init__(self, replica: Replica) -> None:
        """See :meth:`Replica.begin_restore`."""
        self._replica = replica
        self._machine_restore = replica.machine.begin_restore()
        self._head: _Head | None = None
        self.cluster_version = 0
        """That of the snapshot, once its first chunk has been fed."""

    def feed(self, chunk: bytes) -> None:
        """Take the next chunk.

        Raises:
            ValueError: it doesn't belong to a snapshot.
            ReleaseTooOld: the snapshot has a higher cluster version than the supported one.
        """
        if self._head is not None:
            self._machine_restore.feed(chunk)
            return
        try:
            self._head = self._read_head(chunk)
        except (cbor2.CBORDecodeError, TypeError, OverflowError, AttributeError) as error:
            raise ValueError(f"the snapshot's head can't be read: {error}") from error

    def _read_head(self, chunk: bytes) -> _Head:
        parts = [*cbor2.loads(chunk, max_depth=_HEAD_DEPTH, allow_indefinite=False)]
        version = ClusterVersion(*parts[_HEAD_PARTS : _HEAD_PARTS + 2]) if parts[_HEAD_PARTS:] else FIRST_VERSION
        _require_numbers(version.number)
        require_supported(version, self._replica.supported_version)
        self.cluster_version = version.number
        later_parts = parts[_HEAD_PARTS + 2 :]
        # Earlier versions didn't write the last one, two or three.
        parts = [*parts[:_HEAD_PARTS], *[0] * min(3, _HEAD_PARTS - len(parts))]
        applied_index, clock_us, packed_sessions, history, cluster_id, packed_members = parts
        _require_numbers(applied_index, clock_us, history, cluster_id)
        sessions = {}
        for session, server_id, nonce, sequence, packed in packed_sessions:
            _require_numbers(session, server_id, nonce, sequence, *(number for number, _ in packed))
            results = {number: self._replica.machine.unpack_results(data) for number, data in packed}
            sessions[session] = SessionProgress(session, server_id, nonce, sequence, results)
        members = Configuration.decode(packed_members) if packed_members else None
        members_index = 0 if members is None else next(iter(later_parts), applied_index)
        ended = tuple(next(iter(later_parts[1:]), ()))
        _require_numbers(members_index, *ended)
        return _Head(applied_index, clock_us, sessions, history, cluster_id, members, members_index, version, ended)

    def finish(self) -> None:
        """Switch to the new state.

        Raises:
            ValueError: the chunks aren't a whole snapshot.
        """
        head = self._head
        replica = self._replica
        if head is None:
            raise ValueError("the snapshot is empty")
        self._machine_restore.finish()
        replica.on_skipping(head.applied_index)
        replica.applied_index = head.applied_index
        replica.clock_us = head.clock_us
        replica.is_halfway = False
        replica.sessions = head.sessions
        replica.history = head.history
        replica.cluster_id = head.cluster_id
        replica.predecessors = head.predecessors
        replica.members = head.members
        replica.members_index = head.members_index
        replica.upgrade(head.version)
