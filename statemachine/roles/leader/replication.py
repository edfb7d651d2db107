"""Replication: bringing the logs of all other servers to the leader's state (thesis 3.5, 5.1, 10.2.1).

The leader sends when its ready value is drained, so everything submitted until then shares one message per follower.
How a follower is served depends on its :class:`~statemachine.roles.leader.progress.Progress`:

* It is probed with a message without entries until its log is known to agree with the leader's somewhere. A refusal
  names the highest index where the logs may still agree, so a few round trips are enough however far it is behind.
* Then entries are pipelined within a window. Entries that are only on disk are read back first.
* If the log no longer reaches back far enough, a snapshot is sent, in chunks that are pipelined as well.

A busy leader defers the followers that a majority doesn't need (:mod:`~statemachine.roles.leader.majority_first`).
They aren't asked to confirm reads, and get entries with the next heartbeat or in bulk, unless they wait for something.
A follower that is watching waits for everything: it gets each entry and each new commit index at once.

Heartbeats are sent on time whatever else is sent, because entries may take long to arrive. They claim only what the
follower has acknowledged, so they may overtake entries without being refused. For the same reason a missing answer is
no reason to send entries or chunks again: the leader asks, in order after them, whether they have arrived.
"""

from __future__ import annotations

from collections import deque

from statemachine.interface.events import EntriesRead
from statemachine.interface.messages import (
    AppendEntries,
    AppendEntriesResult,
    Committed,
    InstallSnapshot,
    InstallSnapshotResult,
    ServerId,
)
from statemachine.interface.ready import ChunkToSend, EntriesToRead
from statemachine.roles.leader.majority_first import MajorityFirst
from statemachine.roles.leader.progress import PROBE, REPLICATE, SNAPSHOT, Progress
from statemachine.state.core import Core
from statemachine.state.disk import SnapshotMeta
from statemachine.state.log import fitting


class Replication:
    """One leader's work on the logs of the others."""

    def __init__(self, raft: Core) -> None:
        """Begin by probing every server.

        "When a leader first comes to power, it initializes all nextIndex values to the index just after the last one in
        its log" (thesis 3.5).
        """
        self._raft = raft
        self.progress = {
            server: Progress(next_index=raft.log.last_index + 1, last_contact_us=raft.now_us)
            for server in sorted(raft.configuration.members - {raft.server_id})
        }
        self.round_number = 0
        """Counts the rounds of contact with all followers; see :mod:`statemachine.roles.leader.reads`."""
        self.is_due = True
        """Whether :meth:`send` may have something to send."""
        self._contact_due = False
        self._heartbeat_due = False
        self.majority_first = MajorityFirst(raft, self.progress)
        self._withheld_bytes = 0
        """The size of the entries since all followers were last served."""
        heartbeats_per_timeout = raft.options.election_timeout_us_min // raft.options.heartbeat_us
        self._recent_log_ends = deque([raft.log.last_index], maxlen=heartbeats_per_timeout)
        """The log's end at each heartbeat within an election timeout, oldest first."""
        self._built: dict[tuple[int, bool], AppendEntries] = {}
        """Messages built by one call of :meth:`send`. Followers at one index share them, so they are encoded once."""
        self._committed = Committed(raft.current_term, 0)
        """The latest such message. Followers share it for the same reason."""

    # Sending

    def begin_round(self, *, heartbeat: bool) -> None:
        """Contact every follower; with a heartbeat even if it is sent entries."""
        self.round_number += 1
        self._contact_due = self.is_due = True
        if heartbeat:
            self._heartbeat_due = True
            self._recent_log_ends.append(self._raft.log.last_index)
        else:
            self.majority_first.reads_begun()

    def send(self) -> None:
        """Send each follower all that it needs and can take now."""
        if not self.is_due:
            return
        raft = self._raft
        assert raft.disk.hard_state_is_saved, "nobody leads a term that isn't on disk"
        contact = self._contact_due
        heartbeat = self._heartbeat_due
        self.is_due = self._contact_due = self._heartbeat_due = False
        serves_all = heartbeat or self._withheld_bytes >= raft.options.withheld_bytes_max
        if serves_all:
            self._withheld_bytes = 0
        for server, progress in self.progress.items():
            is_deferred = server in self.majority_first.deferred
            if serves_all:
                progress.entries_wanted = raft.log.last_index
            elif is_deferred and progress.can_wait and server not in raft.watching:
                continue
            has_entries = self._send_entries(server, progress)
            needs_contact = contact and not has_entries and not is_deferred
            if heartbeat or needs_contact:
                raft.send(server, self._heartbeat(progress))
            if progress.position_due:
                self._ask_for_position(server, progress)
            if progress.commit_wanted > progress.commit_sent or server in raft.watching:
                self._send_commit_index(server, progress)
        self._built.clear()

    def _heartbeat(self, progress: Progress) -> AppendEntries:
        """Return a message that claims only what the follower has acknowledged, as far as the log reaches back."""
        raft = self._raft
        if progress.match_index >= raft.log.base_index:
            return self._append_entries(progress.match_index)
        if not progress.inflight:
            return self._append_entries(raft.log.base_index)
        # The entries in flight were compacted. Claiming them would earn a refusal, and a needless snapshot.
        return AppendEntries(
            term=raft.current_term,
            leader_id=raft.server_id,
            prev_log_index=0,
            prev_log_term=0,
            entries_term=0,
            entries=(),
            leader_commit=raft.commit_index,
            round_number=self.round_number,
        )

    def _send_entries(self, server: ServerId, progress: Progress) -> bool:
        """Send what a follower lacks, as far as its window allows. Return whether entries were sent.

        "If last log index >= nextIndex for a follower: send AppendEntries RPC with log entries starting at nextIndex"
        (Figure 3.1).
        """
        raft = self._raft
        log = raft.log
        if progress.next_index <= log.base_index and progress.state is not SNAPSHOT:
            assert raft.snapshot is not None, "a log is only compacted after a snapshot"
            progress.send_snapshot(raft.snapshot)
        if progress.state is SNAPSHOT:
            self._send_chunks(server, progress)
            return False
        if progress.state is PROBE:
            if not progress.probe_sent:
                progress.probe_sent = True
                raft.send(server, self._append_entries(progress.next_index - 1), urgent=False)
            return False
        has_entries = False
        while progress.next_index <= log.last_index and self._has_room(progress):
            if progress.next_index <= log.memory_base:
                self._read_entries(server, progress)
                break
            self._send_in_order(server, progress, self._append_entries(progress.next_index - 1, with_entries=True))
            has_entries = True
        return has_entries

    def _has_room(self, progress: Progress) -> bool:
        options = self._raft.options
        return (
            progress.inflight_bytes < options.inflight_bytes_max
            and len(progress.inflight) < options.inflight_messages_max
        )

    def _send_in_order(self, server: ServerId, progress: Progress, message: AppendEntries) -> None:
        """Send the next entries to a follower whose log agrees."""
        last_index = message.prev_log_index + len(message.entries)
        progress.sent(last_index, sum(map(len, message.entries)), self._raft.now_us)
        progress.commit_sent = message.leader_commit
        self._raft.send(server, message, urgent=False)

    def _ask_for_position(self, server: ServerId, progress: Progress) -> None:
        """Ask whether everything has arrived, with an empty message that continues where the last one ended."""
        progress.position_due = False
        if progress.snapshot is None:
            self._raft.send(server, self._append_entries(progress.next_index - 1), urgent=False)
        else:
            self._send_chunk(server, progress.snapshot, progress.snapshot_sent, length=0, done=False)

    def _send_commit_index(self, server: ServerId, progress: Progress) -> None:
        """Tell a follower that waits for the commit index, unless it knows."""
        raft = self._raft
        if progress.state is REPLICATE and progress.commit_sent < raft.commit_index:
            if self._committed.commit_index != raft.commit_index:
                self._committed = Committed(raft.current_term, raft.commit_index)
            progress.commit_sent = raft.commit_index
            raft.send(server, self._committed)

    def _append_entries(self, previous: int, *, with_entries: bool = False) -> AppendEntries:
        message = self._built.get((previous, with_entries))
        if message is None:
            term = 0
            entries: tuple[bytes, ...] = ()
            if with_entries:
                term, entries = self._raft.log.stretch_from(previous + 1, self._raft.options.append_bytes_max)
            message = self._built[previous, with_entries] = self._message(previous, term, entries)
        return message

    def _message(self, previous: int, term: int, entries: tuple[bytes, ...]) -> AppendEntries:
        raft = self._raft
        previous_term = raft.log.term_at(previous)
        assert previous_term is not None, "an AppendEntries from below the log's first entry"
        return AppendEntries(
            term=raft.current_term,
            leader_id=raft.server_id,
            prev_log_index=previous,
            prev_log_term=previous_term,
            entries_term=term,
            entries=entries,
            leader_commit=raft.commit_index,
            round_number=self.round_number,
        )

    # Entries that are only on disk

    def _read_entries(self, server: ServerId, progress: Progress) -> None:
        """Ask the caller to read the next entries, unless it is doing so. Meanwhile only heartbeats are sent."""
        first_index = progress.next_index
        if progress.reading_from != first_index:
            progress.reading_from = first_index
            last_index = min(self._raft.log.memory_base, self._raft.log.last_of_stretch(first_index))
            self._raft.output.entries_to_read.append(EntriesToRead(server, first_index, last_index))

    def entries_read(self, event: EntriesRead) -> None:
        """Send entries that were read, if the follower still needs them."""
        progress = self.progress.get(event.to)
        log = self._raft.log
        if (
            progress is None
            or progress.state is not REPLICATE
            or not progress.reading_from == progress.next_index == event.first_index
        ):
            return
        progress.reading_from = 0
        self.is_due = True
        if event.first_index <= log.base_index:
            return  # A snapshot has taken their place.
        assert event.entries, "what the log has is on disk"
        term = log.term_at(event.first_index)
        assert term is not None, "within the log"
        entries = event.entries[: fitting(event.entries, self._raft.options.append_bytes_max)]
        self._send_in_order(event.to, progress, self._message(event.first_index - 1, term, entries))

    # Snapshots

    def _send_chunks(self, server: ServerId, progress: Progress) -> None:
        """Send the next chunks of a snapshot, unless enough are in flight (Figure 5.3)."""
        raft = self._raft
        snapshot = progress.snapshot
        assert snapshot is not None, "one is being sent"
        is_useless = snapshot.last_included_index < raft.log.base_index
        if (is_useless or progress.snapshot_sent == 0) and raft.snapshot is not None:
            snapshot = raft.snapshot
            progress.send_snapshot(snapshot)
        window_bytes = progress.chunks_max * raft.options.snapshot_chunk_bytes
        end = max(snapshot.size, 1)  # Even an empty snapshot takes a chunk.
        while progress.snapshot_sent < min(end, progress.snapshot_offset + window_bytes):
            self._send_next_chunk(server, progress, snapshot)

    def _send_next_chunk(self, server: ServerId, progress: Progress, snapshot: SnapshotMeta) -> None:
        raft = self._raft
        offset = progress.snapshot_sent
        length = min(raft.options.snapshot_chunk_bytes, snapshot.size - offset)
        self._send_chunk(server, snapshot, offset, length, done=offset + length == snapshot.size)
        if offset == progress.snapshot_offset:
            progress.progressed_us = raft.now_us
        progress.snapshot_sent = max(offset + length, 1)
        progress.chunk_round = self.round_number

    def _send_chunk(self, server: ServerId, snapshot: SnapshotMeta, offset: int, length: int, *, done: bool) -> None:
        raft = self._raft
        header = InstallSnapshot(
            term=raft.current_term,
            leader_id=raft.server_id,
            last_included_index=snapshot.last_included_index,
            last_included_term=snapshot.last_included_term,
            offset=offset,
            data=b"",
            done=done,
            round_number=self.round_number,
        )
        raft.output.chunks_to_send.append(ChunkToSend(server, header, length))

    # Answers

    def chunk_answered(self, progress: Progress, message: InstallSnapshotResult) -> None:
        """Send the chunks that the follower wants next, or continue with the log after an installed snapshot."""
        snapshot = progress.snapshot
        if snapshot is None or message.last_included_index != snapshot.last_included_index:
            return
        if message.installed:
            progress.matched(snapshot.last_included_index, self.round_number, self._raft.now_us)
            progress.probe(progress.match_index + 1)
            self.is_due = True
        elif message.offset > progress.snapshot_offset:
            progress.snapshot_offset = min(message.offset, snapshot.size)
            progress.snapshot_round = self.round_number
            progress.snapshot_sent = max(progress.snapshot_sent, progress.snapshot_offset)
            progress.chunks_max = min(progress.chunks_max + 1, self._raft.options.inflight_chunks_max)
            progress.progressed_us = self._raft.now_us
            self.is_due = True
        elif progress.has_lost_chunks(message.offset, message.round_number):
            progress.continue_snapshot(message.offset)
            self.is_due = True

    def accepted(self, progress: Progress, match_index: int) -> bool:
        """Note what a follower has on disk; return whether that is more than was known.

        "If successful: update nextIndex and matchIndex for follower" (Figure 3.1).
        """
        is_news = progress.matched(match_index, self.round_number, self._raft.now_us)
        if progress.state is PROBE and match_index >= progress.next_index - 1:
            progress.replicate()
        elif progress.state is SNAPSHOT and self._raft.log.term_at(progress.match_index) is not None:
            progress.probe(progress.match_index + 1)
            self.is_due = True
        if progress.next_index <= self._raft.log.last_index:
            self.is_due = True
        return is_news

    def refused(self, progress: Progress, message: AppendEntriesResult) -> None:
        """Go back to where the logs may agree.

        "If AppendEntries fails because of log inconsistency: decrement nextIndex and retry" (Figure 3.1). The refusal
        says how far to go back.

        A follower never refuses what it has acknowledged in the same term. If it does so in a round that began after
        its acknowledgement, it has lost what it had (its disk was damaged or replaced).
        """
        refused_index = message.match_index
        if progress.state is SNAPSHOT:
            return
        log = self._raft.log
        agreeing = min(message.conflict_index, refused_index - 1)
        if message.conflict_index >= log.base_index:
            agreeing = min(agreeing, log.last_index_not_after(message.conflict_index, message.conflict_term))
        if refused_index <= progress.match_index:
            if message.round_number <= progress.matched_round:
                return  # The refusal is older than the acknowledgement.
            progress.lost_its_tail(agreeing)
        elif progress.state is PROBE and refused_index != progress.next_index - 1:
            return  # It answers an earlier probe.
        else:
            progress.probe(agreeing + 1)
        self.is_due = True

    # The members

    def members_changed(self) -> None:
        """Begin with new members. Those that were removed are served until :meth:`forget`."""
        for server in sorted(self._raft.configuration.members - self.progress.keys() - {self._raft.server_id}):
            self.progress[server] = Progress(self._raft.log.last_index + 1, last_contact_us=self._raft.now_us)
        self._serve_everyone()
        self.is_due = True

    def forget(self, server: ServerId) -> None:
        """Stop to serve a server that was removed."""
        del self.progress[server]
        self._raft.choose_peers()

    def is_close(self, server: ServerId) -> bool:
        """Return whether a new member lags by less than an election timeout, so that it will keep up (4.2.1).

        The leader itself can be one: it had a vote before, and returns.
        """
        if server == self._raft.server_id:
            return True
        return self.progress[server].match_index >= max(self._recent_log_ends[0], self._raft.configuration_index)

    # Time and connections

    def review_deferred(self) -> None:
        """Decide whom to serve at once until the next review."""
        if not self.majority_first.review(self.round_number, self.answered_round()):
            self._serve_everyone()
        elif not self.majority_first.deferred:
            self.majority_first.prefer_fastest()

    def _serve_everyone(self) -> None:
        """Send the deferred followers the entries and the round that they have missed."""
        if self.majority_first.deferred:
            self.majority_first.deferred = frozenset()
            self.is_due = self._contact_due = True

    def disconnected(self, server: ServerId) -> None:
        """Serve everyone at once if a majority may depend on it."""
        if server in self.progress:
            self.progress[server].is_connected = False
            if server not in self.majority_first.deferred:
                self._serve_everyone()

    def answered_round(self) -> int:
        """Return the latest round that a majority has answered."""
        rounds = {server: progress.acknowledged_round for server, progress in self.progress.items()}
        rounds[self._raft.server_id] = self.round_number
        return self._raft.configuration.quorum_value(rounds)

    def answering(self) -> list[ServerId]:
        """Return the servers that have answered within an election timeout."""
        oldest_us = self._raft.now_us - self._raft.options.election_timeout_us_max
        return [server for server, progress in self.progress.items() if progress.last_contact_us >= oldest_us]

    def ask_again(self) -> None:
        """Ask after messages that have been in flight for an election timeout: they may be lost."""
        raft = self._raft
        lost_before_us = raft.now_us - raft.options.election_timeout_us_min
        for progress in self.progress.values():
            if progress.state is PROBE:
                progress.probe_sent = False
            elif progress.progressed_us >= lost_before_us:
                continue
            elif progress.state is SNAPSHOT or progress.inflight:
                progress.progressed_us = raft.now_us
                progress.position_due = True

    def connected(self, server: ServerId) -> None:
        """Find out what a follower whose connection is new has received: what was in flight may be lost."""
        progress = self.progress[server]
        progress.is_connected = True
        if progress.state is SNAPSHOT:
            progress.snapshot_round = 0  # If the follower was restarted, it wants the whole snapshot again.
            progress.continue_snapshot(progress.snapshot_offset)
            self.is_due = True
        else:
            self.probe_again(server)

    def probe_again(self, server: ServerId) -> None:
        """Probe a follower. That claims all that was sent, as the follower may have all of it."""
        self.progress[server].probe(self.progress[server].next_index)
        self.is_due = True

    def appended(self, size_bytes: int) -> None:
        """Note that the leader's log has grown."""
        self._withheld_bytes += size_bytes
        self.majority_first.appended(size_bytes)
        self.is_due = True

    def await_commit(self, servers: frozenset[ServerId]) -> None:
        """Tell these servers at once when the log's last entry is committed."""
        for server in servers & self.progress.keys():
            self.progress[server].commit_wanted = self._raft.log.last_index

    def await_entries(self, server: ServerId) -> None:
        """Send this server at once what is committed and it lacks."""
        progress = self.progress.get(server)
        if progress is not None and progress.next_index <= self._raft.commit_index:
            progress.entries_wanted = self._raft.commit_index
            self.is_due = True

    def committed(self, by: ServerId) -> None:
        """Note that a server's save has raised the commit index. Serve that server at once, instead of a slower one."""
        if self._raft.commit_index == self._raft.log.last_index:
            self.majority_first.all_committed()
        if by in self.majority_first.deferred:
            self.majority_first.prefer_fastest()
            self.is_due = True
        if self._raft.watching:
            self.is_due = True
        for progress in self.progress.values():
            if progress.commit_wanted > progress.commit_sent:
                self.is_due = True
