"""The leader: taking entries, committing them, answering reads, and handing over."""

from __future__ import annotations

from statemachine.interface.configuration import Configuration
from statemachine.interface.events import EntriesRead, Submit
from statemachine.interface.messages import (
    AppendEntriesResult,
    InstallSnapshotResult,
    ReadIndex,
    ReadIndexResult,
    Removed,
    ServerId,
    TimeoutNow,
)
from statemachine.roles.leader.follower_reads import is_confirmed_by_question
from statemachine.roles.leader.membership import Membership
from statemachine.roles.leader.own_disk import OwnDisk
from statemachine.roles.leader.progress import Progress
from statemachine.roles.leader.reads import PendingReads
from statemachine.roles.leader.replication import Replication
from statemachine.roles.role import Role, RoleState
from statemachine.state.core import Core


class Leadership(RoleState):
    """Leads one term."""

    def __init__(self, raft: Core) -> None:
        """Begin with an empty entry.

        Entries of earlier terms are committed only through one of the leader's own term (thesis 3.6.2), and reads have
        to wait for that too (6.4).
        """
        super().__init__(raft, Role.LEADER, leader_id=raft.server_id)
        self.replication = Replication(raft)
        self._membership = Membership(raft, self.replication)
        self.transfer_target: ServerId | None = None
        """The server that is to lead next."""
        self._transfer_deadline_us = 0
        self._heartbeat_deadline_us = raft.now_us + raft.options.heartbeat_us
        self._reads = PendingReads(raft)
        self._own_disk = OwnDisk(raft)
        raft.append_to_log(raft.current_term, (b"",))
        if raft.may_have_forgotten:
            raft.remember()

    @property
    def hears_leader(self) -> bool:
        """A leader holds on to itself. It steps down when it no longer hears a majority."""
        return True

    def leave(self) -> None:
        """Fail reads: this server can't confirm them any more."""
        self._reads.fail()
        raft = self.raft
        if raft.server_id not in raft.configuration.members and raft.configuration_index <= raft.commit_index:
            raft.is_removed = True  # The next leader doesn't know this server any more, so it can't say so.

    # Output

    @property
    def has_output(self) -> bool:
        """Whether :meth:`add_output` may have something to add."""
        return self.replication.is_due or self._reads.need_round_after(self.replication.round_number)

    def add_output(self) -> None:
        """Send what has become due since the last call."""
        if self._reads.pending:
            if self._reads.need_round_after(self.replication.round_number):
                self.replication.begin_round(heartbeat=False)
            self._confirm_reads()  # A server that is alone needs no answer.
        self.replication.send()

    # Time

    @property
    def deadline_us(self) -> int:
        """When the next heartbeat or review is due, or a transfer has taken too long."""
        deadline_us = self._heartbeat_deadline_us
        review_at_us = self.replication.majority_first.review_at_us
        if review_at_us is not None and review_at_us < deadline_us:
            deadline_us = review_at_us
        if self.transfer_target is None:
            return deadline_us
        return min(deadline_us, self._transfer_deadline_us)

    def timeout(self) -> None:
        """Send heartbeats, or step down.

        "Repeat during idle periods to prevent election timeouts" (Figure 3.1). "A leader in Raft steps down if an
        election timeout elapses without a successful round of heartbeats to a majority of its cluster" (6.2).
        """
        raft = self.raft
        if self.transfer_target is not None and raft.now_us >= self._transfer_deadline_us:
            self.transfer_target = None
        self._review_if_due()
        if raft.now_us < self._heartbeat_deadline_us:
            return
        if not raft.configuration.is_quorum({raft.server_id, *self.replication.answering()}):
            raft.become_follower(raft.current_term, None)
            return
        self._heartbeat_deadline_us = raft.now_us + raft.options.heartbeat_us
        self.replication.ask_again()
        self._go_on_with_change()
        self._review_if_due()  # The change's entry may have made the leader busy.
        self._dismiss_removed()
        self._check_disk()
        self.replication.begin_round(heartbeat=True)
        self._hand_over_if_caught_up()

    def _review_if_due(self) -> None:
        review_at_us = self.replication.majority_first.review_at_us
        if review_at_us is not None and self.raft.now_us >= review_at_us:
            self.replication.review_deferred()

    # The log

    def submit(self, event: Submit) -> None:
        """Append entries, unless this server is handing over.

        "If command received from client: append entry to local log, respond after entry applied to state machine"
        (Figure 3.1).
        """
        if self.transfer_target is not None:
            super().submit(event)
        elif event.entries:
            self.raft.append_to_log(self.raft.current_term, event.entries)
            if event.waiting:
                self.replication.await_commit(event.waiting)
            self.replication.appended(sum(map(len, event.entries)))

    def entries_saved(self) -> None:
        """Count the leader's own disk."""
        self._advance_commit_index(self.raft.server_id)

    def entries_read(self, event: EntriesRead) -> None:
        """Send a follower the entries that were read for it."""
        self.replication.entries_read(event)

    def append_entries_result(self, sender: ServerId, message: AppendEntriesResult) -> None:
        """Take a follower's answer to entries or a heartbeat."""
        progress = self._answered(sender, message)
        if progress is None:
            return
        if not message.success:
            self.replication.refused(progress, message)
        elif self.replication.accepted(progress, message.match_index):
            if message.match_index > self.raft.commit_index:
                self._advance_commit_index(sender)
            if self.transfer_target is not None:
                self._hand_over_if_caught_up()
        if self._reads.pending:
            self._confirm_reads()

    def install_snapshot_result(self, sender: ServerId, message: InstallSnapshotResult) -> None:
        """Take a follower's answer to a chunk of a snapshot."""
        progress = self._answered(sender, message)
        if progress is not None:
            self.replication.chunk_answered(progress, message)
            self._confirm_reads()

    def _answered(self, sender: ServerId, message: AppendEntriesResult | InstallSnapshotResult) -> Progress | None:
        """Note that a follower has answered, unless it answered an earlier leadership of this server."""
        progress = self.replication.progress.get(sender)
        if progress is None or message.term != self.raft.current_term:
            return None
        progress.last_contact_us = self.raft.now_us
        if message.round_number > progress.acknowledged_round:
            progress.acknowledged_round = message.round_number
        return progress

    def _advance_commit_index(self, by: ServerId) -> None:
        """Commit what a majority has on disk, now that one of them has more.

        "If there exists an N such that N > commitIndex, a majority of matchIndex[i] >= N, and log[N].term ==
        currentTerm: set commitIndex = N" (Figure 3.1).
        """
        raft = self.raft
        matches = {server: progress.match_index for server, progress in self.replication.progress.items()}
        matches[raft.server_id] = raft.disk.persisted_index
        index = raft.configuration.quorum_value(matches)
        if index <= raft.commit_index or raft.log.term_at(index) != raft.current_term:
            return
        raft.advance_commit_index(index)
        self.replication.committed(by)
        if self._reads.early:
            self._reads.term_committed(self.replication.round_number + 1)
        self._go_on_with_change()

    # The members

    def why_no_change(self, target: Configuration) -> str | None:
        """Return why the members can't be changed to these now; None if they can."""
        if self.transfer_target is not None:
            return "another server is about to lead: try again in a moment"
        return self._membership.why_no_change(target)

    def change_members(self, target: Configuration) -> None:
        """Begin to change the members, unless there is a reason not to."""
        if self.why_no_change(target) is None:
            self._membership.change(target)

    def _go_on_with_change(self) -> None:
        if self.transfer_target is None and not self._membership.is_at_rest:
            self._membership.advance()
            if self._membership.must_hand_over:
                self.transfer_leadership(None)

    def members_changed(self) -> None:
        """Begin to replicate to new members."""
        self.replication.members_changed()

    def _dismiss_removed(self) -> None:
        """Tell followers that aren't members any more, until they don't answer."""
        removed = self.replication.progress.keys() - self.raft.configuration.members
        if not removed or self.raft.configuration_index > self.raft.commit_index:
            return
        answering = self.replication.answering()
        for server in sorted(removed):
            if server in answering:
                self.raft.answer(server, Removed(self.raft.current_term))
            else:
                self.replication.forget(server)

    def _check_disk(self) -> None:
        """Hand over if this server's disk hangs, and others work."""
        if self.transfer_target is not None:
            return
        if self._own_disk.needs_probe():
            self.raft.append_to_log(self.raft.current_term, (b"",))
            self.replication.appended(0)
        elif self._own_disk.hangs:
            self._own_disk = OwnDisk(self.raft)  # If the others don't take over, go on for a while.
            self.transfer_leadership(None)

    # Reads

    def read_barrier(self, barrier: int) -> None:
        """Begin a read of this server's own."""
        self._reads.add(self.raft.server_id, barrier, self.replication.round_number + 1)

    def read_index(self, sender: ServerId, message: ReadIndex) -> None:
        """Begin a follower's read. It has to have all that is committed now."""
        raft = self.raft
        self.replication.await_entries(sender)
        if is_confirmed_by_question(raft, sender):
            raft.answer(sender, ReadIndexResult(raft.current_term, message.barrier, raft.commit_index))
        else:
            self._reads.add(sender, message.barrier, self.replication.round_number + 1)

    def _confirm_reads(self) -> None:
        self._reads.confirm(self.replication.answered_round())

    def snapshot_replaced(self, server: ServerId) -> None:
        """Send a follower the newest snapshot instead."""
        if server in self.replication.progress:
            self.replication.probe_again(server)

    # Connections

    def peer_connected(self, server: ServerId) -> None:
        """Find out what has arrived on the earlier connection."""
        if server in self.replication.progress:
            self.replication.connected(server)

    def peer_disconnected(self, server: ServerId) -> None:
        """Rely on other followers."""
        self.replication.disconnected(server)

    # Handing over

    def transfer_leadership(self, target: ServerId | None) -> None:
        """Begin to hand over, by default to the voter that is furthest along (thesis 3.10).

        1. "The prior leader stops accepting new client requests."
        2. "The prior leader fully updates the target server's log to match its own."
        3. "The prior leader sends a TimeoutNow request to the target server."

        The message may be lost, so it is repeated with every heartbeat. "If leadership transfer does not complete after
        about an election timeout, the prior leader aborts the transfer."
        """
        raft = self.raft
        if target is None:
            target = self._furthest_voter()
        if target is not None and target != raft.server_id and target in raft.configuration.voters:
            self.transfer_target = target
            self._transfer_deadline_us = raft.now_us + raft.options.election_timeout_us_min
            self._hand_over_if_caught_up()

    def _furthest_voter(self) -> ServerId | None:
        """Return the voter with the most entries, of those that have answered lately."""
        oldest_us = self.raft.now_us - self.raft.options.election_timeout_us_min
        matches = {
            server: progress.match_index
            for server, progress in self.replication.progress.items()
            if server in self.raft.configuration.voters and progress.last_contact_us >= oldest_us
        }
        return max(sorted(matches), key=lambda server: matches[server], default=None)  # The lowest id wins a tie.

    def _hand_over_if_caught_up(self) -> None:
        target = self.transfer_target
        progress = None if target is None else self.replication.progress.get(target)
        if target is not None and progress is not None and progress.match_index == self.raft.log.last_index:
            self.raft.send(target, TimeoutNow(self.raft.current_term))
