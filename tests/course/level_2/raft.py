"""Connects your server to the file server and to the simulator. You needn't read this file.

It turns events into calls of your methods, and your state and requests into a ready value. It also does two jobs that
the paper leaves open: it moves snapshots in chunks, and confirms reads by rounds of heartbeats (section 8). There is no
pre-vote, no transfer of leadership and no change of members, and the whole log stays in memory.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from contextlib import suppress
from importlib import import_module
from typing import Any

import attrs

from statemachine import paper
from statemachine.interface import events
from statemachine.interface import messages as wire
from statemachine.interface.configuration import Configuration
from statemachine.interface.messages import NO_ROUND
from statemachine.interface.options import Options
from statemachine.interface.ready import BarrierConfirmed, ChunkToSend, Ready
from statemachine.roles.leader.progress import Progress
from statemachine.roles.leader.reads import PendingReads
from statemachine.roles.role import Role
from statemachine.state import snapshots
from statemachine.state.core import Core
from statemachine.state.disk import Restored, SnapshotMeta

_NEVER_US = 1 << 62
_DELAY_US_MIN = 1_000


class Raft(Core):
    """What the rest of the project knows as a server's Raft."""

    forgetful: frozenset[int] = frozenset()
    awaited: frozenset[int] = frozenset()
    votes_are_slow = False
    vote_save_us = 0

    def __init__(
        self,
        server_id: int,
        configuration: Configuration,
        options: Options,
        generator: random.Random,
        restored: Restored,
        now_us: int,
    ) -> None:
        super().__init__(server_id, configuration, options, generator, restored, now_us)
        if self.may_have_forgotten:
            self.remember()  # The paper assumes that no disk is ever lost.
        self.role = Role.FOLLOWER
        self.is_leader = False
        self.leader_id: int | None = None
        self.progress: dict[int, Progress] = {}
        """What the replies have shown, for the status and for deciding which entries to keep."""
        self.round_number = NO_ROUND
        self._timers: dict[str, int] = {}
        self._outbox: list[tuple[int, wire.Message]] = []
        self._saved_state: tuple[object, ...] = ()
        self._waits_for_disk = False
        self._reads = PendingReads(self)
        self._asked_us: dict[int, int] = {}
        """When a follower asked its leader about each barrier."""
        self._first_barrier = generator.getrandbits(62)
        # Imported only now, so that an error in the file is reported by the test that needs it.
        self._server = import_module("statemachine.server").Server(self)
        self._call(self._server.on_start)
        self._flush()

    # For the file server

    @property
    def accepts_submissions(self) -> bool:
        return self.is_leader

    @property
    def persisted_index(self) -> int:
        return self.disk.persisted_index

    @property
    def hard_state_is_saved(self) -> bool:
        return self.disk.hard_state_is_saved

    @property
    def answering(self) -> list[int]:
        oldest_us = self.now_us - self.options.election_timeout_us_max
        return [peer for peer, progress in self.progress.items() if progress.last_contact_us >= oldest_us]

    @property
    def deadline_us(self) -> int:
        return min(self._timers.values(), default=_NEVER_US)

    @property
    def has_output(self) -> bool:
        return self.disk.hard_state_due or not self.output.is_empty

    def why_no_change(self, target: Configuration) -> str:
        return "the Raft of this assignment can't change its members"

    def choose_peers(self) -> None:
        self.output.peers = self.configuration.members - {self.server_id}

    def members_changed(self) -> None:
        """Do nothing, as the members never change."""

    # Core declares these for the roles of the full project. Here, the student's server changes its role itself.
    become_follower = become_candidate = become_leader = None

    def ready(self) -> Ready:
        ready, self.output = self.output, Ready()
        ready.commit_index = self.commit_index
        if self.disk.hard_state_due:
            ready.hard_state = events.HardState(self.current_term, self.voted_for)
            self.disk.save_hard_state(ready.hard_state, self.now_us)
        if ready.stretches:
            self.disk.save_entries(ready.stretches[-1])
        return ready

    def step(self, event: events.Event, now_us: int) -> None:
        self.now_us = max(self.now_us, now_us)
        match event:
            case events.Receive():
                self._receive(event.sender, event.message)
            case events.Submit():
                self._submit(event.entries)
            case events.Persisted():
                self._persisted(event)
            case events.Timeout():
                self._timeout()
            case events.ReadBarrier():
                self._read(event.barrier)
            case events.OverlapReads():
                self.overlaps_reads = event.is_enabled
            case events.SnapshotTaken():
                snapshots.snapshot_taken(self, event)
            case events.SnapshotInstalled() | events.SnapshotRefused():
                self._finish_snapshot(event)
            case events.PeerConnected() | events.PeerDisconnected():
                if event.server == self.leader_id:
                    self._fail_asked_reads(before_us=_NEVER_US)
                if event.server in self.progress:
                    self.progress[event.server].is_connected = isinstance(event, events.PeerConnected)
        self._serve_reads()
        self._flush()

    # For the student's server

    def send_request(self, peer: int, request: paper.RequestVote | paper.AppendEntries) -> None:
        self._require_peer(peer)
        if isinstance(request, paper.RequestVote):
            numbers = _numbers(request, "term", "candidate_id", "last_log_index", "last_log_term")
            self._outbox.append((peer, wire.RequestVote(*numbers)))
        elif isinstance(request, paper.AppendEntries):
            numbers = _numbers(request, "term", "leader_id", "prev_log_index", "prev_log_term")
            (leader_commit,) = _numbers(request, "leader_commit")
            # A message has one term for all its entries. Sending fewer entries is always safe.
            term = request.entries[0].term if request.entries else 0
            commands = tuple(entry.command for entry in request.entries if entry.term == term)
            self._outbox.append((peer, wire.AppendEntries(*numbers, term, commands, leader_commit, NO_ROUND)))
        else:
            raise TypeError(f"send takes a RequestVote or an AppendEntries, not {request!r}; replies are returned")

    def send_snapshot(self, peer: int) -> None:
        self._require_peer(peer)
        if self.snapshot is None:
            raise ValueError("send_snapshot: this server has no snapshot")
        if (progress := self.progress.get(peer)) is not None:
            if progress.snapshot != self.snapshot:
                progress.send_snapshot(self.snapshot)
            self._send_chunk(peer, progress)

    def save(self) -> None:
        self._saved_state = self._persistent_state()

    def set_timer(self, method: str, delay_us: float) -> None:
        if delay_us < _DELAY_US_MIN:
            raise ValueError(f"a delay of {delay_us} microseconds is less than a millisecond")
        self._timers[method] = self.now_us + round(delay_us)

    def _require_peer(self, peer: int) -> None:
        if peer == self.server_id or peer not in self.configuration.voters:
            raise ValueError(f"server {self.server_id} can't send to {peer!r}, which isn't one of self.peers")

    # Calling the student's server

    def _call(self, method: Callable[..., Any], *arguments: object) -> Any:
        result = method(*arguments)
        self._adopt_state()
        return result

    def _adopt_state(self) -> None:
        server = self._server
        term, commit_index = _numbers(server, "current_term", "commit_index")
        if commit_index > self.log.last_index:
            raise ValueError(f"committed past the end of the log: {commit_index}, but it ends at {self.log.last_index}")
        if not isinstance(server.role, paper.Role):
            raise TypeError(f"self.role must be a Role, not {server.role!r}")
        role = Role(server.role.value)
        is_new = (role, term) != (self.role, self.current_term)
        if (term, server.voted_for) != (self.current_term, self.voted_for):
            self.current_term, self.voted_for, self.disk.hard_state_due = term, server.voted_for, True
        if is_new:
            self._enter(role)
        # The paper's disk is synchronous, so a leader counts itself for entries that ours is still writing.
        self.advance_commit_index(min(commit_index, self.persisted_index) if self.is_leader else commit_index)
        if self._saved_state == self._persistent_state():
            self._waits_for_disk = True
        if is_new and self.is_leader:
            with suppress(NotImplementedError):  # Elections are graded before on_command is written.
                self._call(server.on_command, b"")

    def _persistent_state(self) -> tuple[object, ...]:
        """Return the term, the vote and the log's end, which stands for the whole log (Log Matching)."""
        return self._server.current_term, self._server.voted_for, self.log.last_index, self.log.last_term

    def _enter(self, role: Role) -> None:
        self._reads.fail()
        self._reads = PendingReads(self)
        self._fail_asked_reads(before_us=_NEVER_US)
        self.role, self.is_leader = role, role is Role.LEADER
        self.leader_id = self.server_id if self.is_leader else None
        self.round_number = 1 if self.is_leader else NO_ROUND
        followers = sorted(self.configuration.voters - {self.server_id}) if self.is_leader else ()
        self.progress = {peer: Progress(self.log.last_index + 1, self.now_us) for peer in followers}

    def _flush(self) -> None:
        if self.hard_state_is_saved and self.persisted_index == self.log.last_index:
            self._waits_for_disk = False
        for peer, message in self._outbox:
            if isinstance(message, wire.AppendEntries):
                message = attrs.evolve(message, round_number=self.round_number)
            if self._waits_for_disk:
                self.send_after_save(peer, message)
            else:
                self.send(peer, message)
        self._outbox.clear()

    # Events

    def _timeout(self) -> None:
        for method in sorted(self._timers):
            if self._timers[method] <= self.now_us:
                del self._timers[method]
                self._call(getattr(self._server, method))

    def _submit(self, commands: tuple[bytes, ...]) -> None:
        for command in commands:
            if self.is_leader:
                self._call(self._server.on_command, command)
            else:
                self.output.refused.append(command)

    def _persisted(self, event: events.Persisted) -> None:
        if event.hard_state is not None:
            self.disk.hard_state_saved(event.hard_state, self.now_us)
        self.disk.entries_saved(event.term, event.index)
        self._adopt_state()

    def _receive(self, sender: int, message: wire.Message) -> None:
        match message:
            case wire.RequestVote():
                self._request_vote(sender, message)
            case wire.RequestVoteResult():
                reply = paper.RequestVoteReply(message.term, message.vote_granted)
                self._call(self._server.on_request_vote_reply, sender, reply)
            case wire.AppendEntries():
                self._append_entries(sender, message)
            case wire.AppendEntriesResult():
                self._append_entries_result(sender, message)
            case wire.InstallSnapshot():
                self._install_snapshot(sender, message)
            case wire.InstallSnapshotResult():
                self._install_snapshot_result(sender, message)
            case wire.ReadIndex() if self.is_leader:
                self._reads.add(sender, message.barrier, self.round_number + 1)
            case wire.ReadIndex():
                self.answer(sender, wire.ReadIndexResult(self.current_term, message.barrier, read_index=0))
            case wire.ReadIndexResult():
                self._read_index_result(message)

    def _ask(self, method: Callable[..., Any], request: object, kind: type) -> Any:
        """Return the reply to a request. None stands for ignoring the request, as section 6 allows."""
        reply = self._call(method, request)
        if reply is not None:
            if not isinstance(reply, kind):
                raise TypeError(f"{method.__name__} must return a {kind.__name__}, not {reply!r}")
            _numbers(reply, "term")
        return reply

    def _request_vote(self, sender: int, message: wire.RequestVote) -> None:
        request = paper.RequestVote(message.term, sender, message.last_log_index, message.last_log_term)
        if reply := self._ask(self._server.on_request_vote, request, paper.RequestVoteReply):
            result = wire.RequestVoteResult(reply.term, bool(reply.vote_granted), last_log_term=self.log.last_term)
            self._outbox.append((sender, result))

    def _append_entries(self, sender: int, message: wire.AppendEntries) -> None:
        entries = [paper.Entry(message.entries_term, command) for command in message.entries]
        previous = message.prev_log_index, message.prev_log_term
        request = paper.AppendEntries(message.term, sender, *previous, entries, message.leader_commit)
        reply = self._ask(self._server.on_append_entries, request, paper.AppendEntriesReply)
        if is_current := self._is_from_leader(sender, message.term):
            self.known_commit_index = max(self.known_commit_index, message.leader_commit)
            self._fail_asked_reads(before_us=self.now_us - self.options.election_timeout_us_max)
        if reply:
            index = message.prev_log_index + (len(entries) if reply.success else 0)
            conflict = _numbers(reply, "conflict_index", "conflict_term")
            round_number = message.round_number if is_current else NO_ROUND
            result = wire.AppendEntriesResult(reply.term, bool(reply.success), index, *conflict, round_number)
            self._outbox.append((sender, result))

    def _is_from_leader(self, sender: int, term: int) -> bool:
        if term != self.current_term or self.role is not Role.FOLLOWER:
            return False
        self.leader_id = sender
        return True

    def _append_entries_result(self, sender: int, message: wire.AppendEntriesResult) -> None:
        if message.round_number == NO_ROUND and message.term == self.current_term:
            return  # The reply is to a request of an earlier term, as the caller of a real RPC would know.
        if progress := self._answered(sender, message):
            if not message.success and progress.snapshot is None:
                progress.probe(min(message.match_index, progress.next_index))
            elif message.success and progress.matched(message.match_index, self.round_number, self.now_us):
                progress.replicate()
        reply = paper.AppendEntriesReply(message.term, message.success, message.conflict_index, message.conflict_term)
        self._call(self._server.on_append_entries_reply, sender, reply, message.match_index)

    def _answered(self, sender: int, message: wire.AppendEntriesResult | wire.InstallSnapshotResult) -> Progress | None:
        progress = self.progress.get(sender)
        if progress is None or message.term != self.current_term:
            return None
        progress.last_contact_us = self.now_us
        progress.acknowledged_round = max(progress.acknowledged_round, message.round_number)
        return progress

    # Snapshots

    def _send_chunk(self, peer: int, progress: Progress) -> None:
        snapshot, offset = progress.snapshot, progress.snapshot_offset
        length = min(self.options.snapshot_chunk_bytes, snapshot.size - offset)
        last = snapshot.last_included_index, snapshot.last_included_term
        is_last = offset + length == snapshot.size
        header = wire.InstallSnapshot(self.current_term, self.server_id, *last, offset, b"", is_last, self.round_number)
        self.output.chunks_to_send.append(ChunkToSend(peer, header, length))

    def _install_snapshot(self, sender: int, message: wire.InstallSnapshot) -> None:
        index = message.last_included_index
        request = paper.InstallSnapshot(message.term, sender, index, message.last_included_term)
        reply = self._ask(self._server.on_install_snapshot, request, paper.InstallSnapshotReply)
        if reply and self._is_from_leader(sender, message.term):
            snapshots.receive_chunk(self, sender, message)
        elif reply:
            self._outbox.append((sender, wire.InstallSnapshotResult(reply.term, index, 0, False, NO_ROUND)))

    def _install_snapshot_result(self, sender: int, message: wire.InstallSnapshotResult) -> None:
        index, progress = message.last_included_index, self._answered(sender, message)
        if progress and message.installed:
            if progress.matched(index, self.round_number, self.now_us):
                progress.replicate()
        elif progress and progress.snapshot is not None and progress.snapshot.last_included_index == index:
            # Going on after a repeated answer would double the chunks in flight, so that waits for the next call.
            has_advanced = message.offset > progress.snapshot_offset
            progress.continue_snapshot(min(message.offset, progress.snapshot.size))
            if has_advanced:
                self._send_chunk(sender, progress)
        if message.installed or message.term > self.current_term:
            self._call(self._server.on_install_snapshot_reply, sender, paper.InstallSnapshotReply(message.term), index)

    def _finish_snapshot(self, event: events.SnapshotInstalled | events.SnapshotRefused) -> None:
        index = event.last_included_index
        is_newer = self.snapshot is None or index > self.snapshot.last_included_index
        if isinstance(event, events.SnapshotInstalled) and is_newer:
            self.snapshot = SnapshotMeta(index, event.last_included_term, event.size)
            self._server.on_snapshot_loaded(index, event.last_included_term)
            if (self.log.base_index, self.log.base_term) != (index, event.last_included_term):
                raise ValueError(
                    f"after on_snapshot_loaded, the log doesn't continue the snapshot that ends at {index}"
                )
            self._server.commit_index = max(self._server.commit_index, index)
            self.advance_commit_index(index)
            self._adopt_state()
        snapshots.finish_incoming(self, self.leader_id, event)

    # Reads

    def _read(self, barrier: int) -> None:
        if self.is_leader:
            self._reads.add(self.server_id, barrier, self.round_number + 1)
        elif self.leader_id is None:
            self.output.barriers_failed.append(barrier)
        else:
            self._asked_us[barrier] = self.now_us
            self.answer(self.leader_id, wire.ReadIndex(self.current_term, self._first_barrier + barrier))

    def _serve_reads(self) -> None:
        if self._reads.early and self.committed_in_term:
            self._reads.term_committed(self.round_number + 1)
        if not self._reads.pending:
            return
        rounds = {peer: progress.acknowledged_round for peer, progress in self.progress.items()}
        self._reads.confirm(self.configuration.quorum_value({**rounds, self.server_id: _NEVER_US}))
        if self._reads.need_round_after(self.round_number):
            self.round_number += 1
            self._call(self._server.on_heartbeat_timeout)

    def _read_index_result(self, message: wire.ReadIndexResult) -> None:
        barrier = message.barrier - self._first_barrier
        if self._asked_us.pop(barrier, None) is None:
            return
        if message.read_index:
            self.output.barriers.append(BarrierConfirmed(barrier, message.read_index))
        else:
            self.output.barriers_failed.append(barrier)

    def _fail_asked_reads(self, before_us: int) -> None:
        for barrier in [barrier for barrier, asked_us in self._asked_us.items() if asked_us < before_us]:
            del self._asked_us[barrier]
            self.output.barriers_failed.append(barrier)


def _numbers(owner: object, *names: str) -> list[int]:
    """Return fields that have to be whole numbers."""
    values = [getattr(owner, name) for name in names]
    for name, value in zip(names, values, strict=True):
        if type(value) is not int or value < 0:
            raise ValueError(f"{name} of {type(owner).__name__} must be a whole number, 0 or more, not {value!r}")
    return values
