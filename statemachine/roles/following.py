"""The follower: taking entries and snapshots from the leader, and asking it about reads (thesis 3.5, 6.4)."""

from __future__ import annotations

from collections import deque

from statemachine.interface.messages import (
    NO_ROUND,
    AppendEntries,
    AppendEntriesResult,
    Committed,
    InstallSnapshot,
    ReadIndex,
    ReadIndexResult,
    Removed,
    ServerId,
    TimeoutNow,
)
from statemachine.interface.ready import BarrierConfirmed
from statemachine.roles.role import Role, RoleState
from statemachine.state import snapshots
from statemachine.state.core import Core


class Following(RoleState):
    """Follows one leader in one term, or waits for one to appear."""

    def __init__(self, raft: Core, leader_id: ServerId | None) -> None:
        """Begin to follow; ``leader_id`` is None while the term has no leader that this server knows."""
        super().__init__(raft, Role.FOLLOWER, leader_id)
        self.verified_index = 0
        """The log agrees with this leader's up to here, as far as is known."""
        self._contact_us: int | None = None
        """When the leader last showed that it lives."""
        self._round_number = -1
        """The latest of the leader's rounds."""
        self._asked: deque[int] = deque()
        """The barriers that the leader was asked about, oldest first."""
        self._waiting_since_us = 0
        """Since when no answer has come, and no question was repeated."""
        self._first_barrier = raft.generator.getrandbits(62)
        """Added to the numbers of barriers in messages, so an answer from before a restart matches no barrier."""

    def leave(self) -> None:
        """Fail reads: the leader that was asked won't answer any more."""
        self._fail_reads()

    # Whether the leader lives

    def timeout(self) -> None:
        """Campaign if the leader hasn't been heard for too long.

        "If election timeout elapses without receiving AppendEntries RPC from current leader or granting vote to
        candidate: convert to candidate" (Figure 3.1).
        """
        raft = self.raft
        self._fail_reads_if_leader_is_silent()
        if raft.now_us < raft.election_timer.deadline_us:
            return
        if raft.may_lead:
            raft.become_candidate()
        else:
            raft.election_timer.draw(raft.now_us)

    def _leader_lives(self) -> None:
        self._contact_us = self.raft.now_us
        self.raft.election_timer.restart(self.raft.now_us)

    def _heard_round(self, round_number: int) -> None:
        """Note a message from the leader. One of an earlier round may be late or repeated, so it shows nothing."""
        if round_number > self._round_number:
            self._round_number = round_number
            self._leader_lives()

    @property
    def hears_leader(self) -> bool:
        """Whether the leader was heard within the shortest election timeout (thesis 4.2.3)."""
        if self._contact_us is None:
            return False
        return self.raft.now_us - self._contact_us < self.raft.options.election_timeout_us_min

    def peer_connected(self, server: ServerId) -> None:
        """Fail reads if the connection to the leader is a new one: questions and answers may be lost."""
        if server == self.leader_id:
            self._fail_reads()

    def peer_disconnected(self, server: ServerId) -> None:
        """Campaign soon if the leader's connection broke, as the leader has probably died.

        That is safe, as the election timer might have fired just now. If the leader lives after all, a majority still
        hears it and refuses the pre-vote.
        """
        if server == self.leader_id:
            self._contact_us = None
            self._fail_reads()
            self.raft.election_timer.hurry(self.raft.now_us)

    def timeout_now(self, sender: ServerId, message: TimeoutNow) -> None:
        """Campaign at once, without a pre-vote: the leader hands over to this server (thesis 3.10)."""
        raft = self.raft
        if message.term == raft.current_term and sender == self.leader_id and raft.may_lead:
            raft.become_candidate(leadership_transfer=True)

    def removed(self, sender: ServerId, message: Removed) -> None:
        """Learn from the leader that this server isn't a member any more."""
        if message.term == self.raft.current_term and sender == self.leader_id:
            self.raft.is_removed = True

    # The log

    def append_entries(self, sender: ServerId, message: AppendEntries) -> None:
        """Take entries from the leader, or its heartbeat.

        1. "Reply false if term < currentTerm."
        2. "Reply false if log doesn't contain an entry at prevLogIndex whose term matches prevLogTerm."
        3. "If an existing entry conflicts with a new one (same index but different terms), delete the existing entry
           and all that follow it."
        4. "Append any new entries not already in the log."
        5. "If leaderCommit > commitIndex, set commitIndex = min(leaderCommit, index of last new entry)" (Figure 3.1).
        """
        raft = self.raft
        log = raft.log
        if message.term < raft.current_term:
            self.refuse_entries(sender, message, NO_ROUND)
            return
        self._heard_round(message.round_number)
        if self._asked:
            self._ask_again_if_unanswered(sender)
        if message.prev_log_index >= log.base_index:
            if log.term_at(message.prev_log_index) != message.prev_log_term:
                self.refuse_entries(sender, message, message.round_number)
                return
            self._append_new_entries(message.prev_log_index + 1, message.entries_term, message.entries)
        else:
            # What a snapshot covers is committed, so it agrees. Only what follows can be new (thesis 5.1).
            covered = log.base_index - message.prev_log_index
            self._append_new_entries(log.first_index, message.entries_term, message.entries[covered:])
        match_index = message.prev_log_index + len(message.entries)
        if match_index > self.verified_index:
            self.verified_index = min(match_index, log.last_index)
        self._learn_commit_index(message.leader_commit)
        if raft.may_have_forgotten:
            self._remember_if_caught_up()
        self._accept(sender, match_index, message.round_number)

    def _append_new_entries(self, first_index: int, term: int, entries: tuple[bytes, ...]) -> None:
        """Execute steps 3 and 4. Entries that are in the log already stay, with all that follow them."""
        raft = self.raft
        log = raft.log
        present = log.count_matching(first_index, term, len(entries))
        if present == len(entries):
            return
        first_new = first_index + present
        if first_new <= log.last_index:
            assert first_new > self.verified_index, "an entry that the leader has would be dropped"
            raft.truncate_log(first_new - 1)
        raft.append_to_log(term, entries[present:])
        self._leader_lives()

    def _accept(self, leader_id: ServerId, match_index: int, round_number: int) -> None:
        """Acknowledge entries, once they are on disk."""
        raft = self.raft
        result = AppendEntriesResult(
            raft.current_term,
            success=True,
            match_index=match_index,
            conflict_index=0,
            conflict_term=0,
            round_number=round_number,
        )
        if match_index <= raft.disk.persisted_index:
            raft.answer(leader_id, result)
        else:
            raft.send_after_save(leader_id, result)

    def committed(self, sender: ServerId, message: Committed) -> None:
        """Learn that entries are committed, before the leader sends others."""
        if message.term == self.raft.current_term and sender == self.leader_id:
            self._learn_commit_index(message.commit_index)

    def _learn_commit_index(self, leader_commit: int) -> None:
        """Execute step 5. An index whose entries haven't come yet counts when they have."""
        raft = self.raft
        if leader_commit > raft.known_commit_index:
            raft.known_commit_index = leader_commit
        if raft.known_commit_index > raft.commit_index:
            raft.advance_commit_index(min(raft.known_commit_index, self.verified_index))

    def _remember_if_caught_up(self) -> None:
        """Let this server's votes count again once it has all that its leader has called committed.

        See :mod:`statemachine.roles.candidacy`. An entry of the leader's own term must be there too: before it has one,
        the leader itself doesn't know what is committed. And entries that this server acknowledged to this leader and
        then lost must be back, since the leader may have counted them already.
        """
        raft = self.raft
        if raft.lost_entry is not None and (raft.current_term, self.verified_index) < raft.lost_entry:
            return
        has_all = self.verified_index >= raft.known_commit_index
        if has_all and raft.log.term_at(self.verified_index) == raft.current_term:
            raft.remember()

    def install_snapshot(self, sender: ServerId, message: InstallSnapshot) -> None:
        """Take a chunk of a snapshot; 1. "Reply immediately if term < currentTerm" (Figure 5.3)."""
        if message.term < self.raft.current_term:
            super().install_snapshot(sender, message)
            return
        self._heard_round(message.round_number)
        if snapshots.receive_chunk(self.raft, sender, message):
            self._leader_lives()

    # Reads

    def read_barrier(self, barrier: int) -> None:
        """Ask the leader from which index on a read may be answered."""
        if self.leader_id is None:
            self.raft.output.barriers_failed.append(barrier)
            return
        if not self._asked:
            self._waiting_since_us = self.raft.now_us
        self._asked.append(barrier)
        self.raft.answer(self.leader_id, ReadIndex(self.raft.current_term, self._first_barrier + barrier))

    def _ask_again_if_unanswered(self, leader_id: ServerId) -> None:
        """Repeat the latest question, in case it or its answer was lost. The first answer counts, however late."""
        raft = self.raft
        if raft.now_us - self._waiting_since_us > raft.options.election_timeout_us_min:
            self._waiting_since_us = raft.now_us
            raft.answer(leader_id, ReadIndex(raft.current_term, self._first_barrier + self._asked[-1]))

    def read_index_result(self, sender: ServerId, message: ReadIndexResult) -> None:
        """Pass on the leader's answer. Everything up to its index is committed.

        It settles older barriers too, since their reads also began before the question was sent.
        """
        answered = message.barrier - self._first_barrier
        if answered not in self._asked:
            return
        self._waiting_since_us = self.raft.now_us
        barrier = None
        while barrier != answered:
            barrier = self._asked.popleft()
            if message.read_index == 0:
                self.raft.output.barriers_failed.append(barrier)
            else:
                self.raft.output.barriers.append(BarrierConfirmed(barrier, message.read_index))
        self._learn_commit_index(message.read_index)

    def _fail_reads(self) -> None:
        self.raft.output.barriers_failed.extend(self._asked)
        self._asked.clear()

    def _fail_reads_if_leader_is_silent(self) -> None:
        """Keep questions from piling up at a learner, which stays in this role however long its leader is silent."""
        if self.raft.now_us >= self.raft.election_timer.deadline_us:
            self._fail_reads()
