"""The roles of a server (thesis 3.3), and what all of them do alike.

A role's object is created when the server enters the role and dropped when it leaves it. So whatever a candidate or a
leader knows can't outlive its term.
"""

from __future__ import annotations

import enum

from statemachine.interface.configuration import Configuration
from statemachine.interface.events import EntriesRead, Submit
from statemachine.interface.messages import (
    NO_ROUND,
    AppendEntries,
    AppendEntriesResult,
    Committed,
    InstallSnapshot,
    InstallSnapshotResult,
    ReadIndex,
    ReadIndexResult,
    Removed,
    RequestVote,
    RequestVoteResult,
    ServerId,
    TimeoutNow,
)
from statemachine.state.core import Core


class Role(enum.Enum):
    """A server's part in its term. A candidacy has two steps: a pre-vote, then the vote (thesis 9.6)."""

    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


class RoleState:
    """What a server knows and does in one role.

    Any event may come in any role. The methods here are for roles that it doesn't concern: they ignore or refuse it.
    """

    def __init__(self, raft: Core, role: Role, leader_id: ServerId | None) -> None:
        """Enter the role."""
        self.raft = raft
        self.role = role
        self.leader_id = leader_id
        """The current term's leader, if this server knows it."""

    @property
    def deadline_us(self) -> int:
        """When :meth:`timeout` has something to do."""
        return self.raft.election_timer.deadline_us

    def timeout(self) -> None:
        """Do what is due by now."""

    def leave(self) -> None:
        """Fail what can't be finished now that the server leaves the role."""

    # What the caller wants

    def submit(self, event: Submit) -> None:
        """Refuse entries."""
        self.raft.output.refused.extend(event.entries)

    def read_barrier(self, barrier: int) -> None:
        """Fail a barrier: no leader is known."""
        self.raft.output.barriers_failed.append(barrier)

    def transfer_leadership(self, target: ServerId | None) -> None:
        """Ignore the request."""

    def change_members(self, target: Configuration) -> None:
        """Ignore the request."""

    def members_changed(self) -> None:
        """Note that the log has another configuration."""

    def entries_read(self, event: EntriesRead) -> None:
        """Ignore entries that this server wanted when it led."""

    def snapshot_replaced(self, server: ServerId) -> None:
        """Ignore what this server was sending when it led."""

    def hard_state_saved(self) -> None:
        """Note that the current term and vote are on disk."""

    def entries_saved(self) -> None:
        """Note that more of the log is on disk."""

    def peer_connected(self, server: ServerId) -> None:
        """Note that messages on an earlier connection may be lost."""

    def peer_disconnected(self, server: ServerId) -> None:
        """Note that a server may have died."""

    # Elections

    @property
    def hears_leader(self) -> bool:
        """Whether there is a live leader as far as this server knows, so it doesn't help to replace it (4.2.3)."""
        return False

    def request_vote(self, sender: ServerId, message: RequestVote) -> None:
        """Answer a RequestVote, or the question whether this server would vote (pre-vote, thesis 9.6).

        1. "Reply false if term < currentTerm."
        2. "If votedFor is null or candidateId, and candidate's log is at least as up-to-date as receiver's log,
           grant vote" (Figure 3.1).

        A pre-vote asks about a term that hasn't begun, and changes nothing.
        """
        raft = self.raft
        is_up_to_date = self._is_up_to_date(message)
        if message.pre_vote:
            granted = message.term > raft.current_term and is_up_to_date and not self.hears_leader
            self._answer_vote(sender, message.term if granted else raft.current_term, granted=granted, pre_vote=True)
            return
        if message.term > raft.current_term:
            return  # This server holds on to its leader and to its term, so it has no answer for the later one.
        granted = (
            message.term == raft.current_term and self._is_free_to_vote_for(message.candidate_id) and is_up_to_date
        )
        if granted:
            if self.role is not Role.FOLLOWER:
                raft.become_follower(raft.current_term, None)
            raft.vote_for(message.candidate_id)
            raft.election_timer.draw(raft.now_us)
        self._answer_vote(sender, raft.current_term, granted=granted, pre_vote=False)

    def _is_free_to_vote_for(self, candidate: ServerId) -> bool:
        """Return whether the candidate has this term's vote already, or nobody has it and there is no leader yet."""
        return self.raft.voted_for == candidate or (self.raft.voted_for is None and self.leader_id is None)

    def _is_up_to_date(self, message: RequestVote) -> bool:
        """Return whether a candidate's log has all that is committed, as far as this server can know.

        "If the logs have last entries with different terms, then the log with the later term is more up-to-date. If
        the logs end with the same term, then whichever log is longer is more up-to-date" (thesis 3.6.1).
        """
        log = self.raft.log
        if not message.last_log_index and not self.raft.options.may_found:
            return False
        lost_entry = self.raft.lost_entry
        if lost_entry is not None and (message.last_log_term, message.last_log_index) < lost_entry:
            return False
        return (message.last_log_term, message.last_log_index) >= (log.last_term, log.last_index)

    def _answer_vote(self, candidate: ServerId, term: int, *, granted: bool, pre_vote: bool) -> None:
        raft = self.raft
        knows_its_end = raft.lost_entry is not None
        is_discounted = raft.may_have_forgotten and (granted or not knows_its_end)
        result = RequestVoteResult(term, granted, pre_vote, is_discounted, raft.log.last_term)
        raft.answer(candidate, result)

    def request_vote_result(self, sender: ServerId, message: RequestVoteResult) -> None:
        """Ignore a vote that nobody waits for any more."""

    def timeout_now(self, sender: ServerId, message: TimeoutNow) -> None:
        """Ignore an order to campaign that doesn't come from the current leader."""

    def committed(self, sender: ServerId, message: Committed) -> None:
        """Ignore what doesn't come from the current leader."""

    def removed(self, sender: ServerId, message: Removed) -> None:
        """Ignore what doesn't come from the current leader."""

    # Requests of leaders. Only followers get those of the current term, so these are of an earlier one.

    def append_entries(self, sender: ServerId, message: AppendEntries) -> None:
        """Refuse entries: "Reply false if term < currentTerm" (Figure 3.1)."""
        self.refuse_entries(sender, message, NO_ROUND)

    def refuse_entries(self, sender: ServerId, message: AppendEntries, round_number: int) -> None:
        """Refuse entries, and say up to where the logs may agree."""
        log = self.raft.log
        conflict_index = log.last_index_not_after(message.prev_log_index, message.prev_log_term)
        conflict_term = log.term_at(conflict_index)
        assert conflict_term is not None, "the log's base has a term"
        result = AppendEntriesResult(
            self.raft.current_term,
            success=False,
            match_index=message.prev_log_index,
            conflict_index=conflict_index,
            conflict_term=conflict_term,
            round_number=round_number,
        )
        self.raft.answer(sender, result)

    def install_snapshot(self, sender: ServerId, message: InstallSnapshot) -> None:
        """Refuse a chunk: "Reply immediately if term < currentTerm" (Figure 5.3)."""
        result = InstallSnapshotResult(
            self.raft.current_term, message.last_included_index, offset=0, installed=False, round_number=NO_ROUND
        )
        self.raft.answer(sender, result)

    # Requests and answers of followers

    def append_entries_result(self, sender: ServerId, message: AppendEntriesResult) -> None:
        """Ignore an answer to an earlier leadership of this server."""

    def install_snapshot_result(self, sender: ServerId, message: InstallSnapshotResult) -> None:
        """Ignore an answer to an earlier leadership of this server."""

    def read_index(self, sender: ServerId, message: ReadIndex) -> None:
        """Answer that this server can't tell."""
        self.raft.answer(sender, ReadIndexResult(self.raft.current_term, message.barrier, read_index=0))

    def read_index_result(self, sender: ServerId, message: ReadIndexResult) -> None:
        """Ignore an answer that no read waits for any more."""
