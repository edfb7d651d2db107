"""The candidate: pre-vote and vote (thesis 3.4, 9.6), and servers that lost their disk.

A server that hears from no leader first asks whether it would be elected. Only if a majority says yes does it begin a
term. So a server that was cut off doesn't disturb a leader that the others hear.

Lost disks
----------
Raft relies on servers to remember: the majority that elects a leader shares a server with every
majority that has committed something, and that server refuses candidates that lack it. A server whose disk was lost
starts with an empty log and would vote for anybody. So a server with an empty disk says with its votes that it *may
have forgotten* something, until it has caught up with a leader or leads itself. Until then its vote doesn't count
towards a majority. Its acknowledgements do, since it has what it acknowledges. This is as safe as if the server were
down until it has caught up, provided that between the loss of the disk and the next start a replaced leader has
noticed that it was replaced, as it does within an election timeout.

If the servers that remember are no longer a majority, votes of forgetful servers elect as well, but only if every
server has answered and none that remembers has said no. Then the new leader has all that is left. If nobody remembers
anything, the cluster is new. It too waits for every server, however long that takes: a silent one may have all the
data. Servers without ``Options.may_found`` take no part in founding a cluster: they neither campaign before they have
caught up, nor vote for empty logs.

Damaged logs
------------
A server whose log was damaged may have forgotten something too, but it knows where its log ended (``lost_entry``).
Until it has caught up, it doesn't campaign, and it votes only for candidates that have at least as much. Its refusal
counts like that of a server that remembers. So even if most servers are damaged or empty, nobody is elected who lacks
what a damaged one acknowledged.
"""

from __future__ import annotations

from statemachine.interface.messages import RequestVote, RequestVoteResult, ServerId
from statemachine.roles.role import Role, RoleState
from statemachine.state.core import Core


class Candidacy(RoleState):
    """Asks for votes, again and again, until there is a leader."""

    def __init__(self, raft: Core) -> None:
        """Begin without votes."""
        super().__init__(raft, Role.PRE_CANDIDATE, leader_id=None)
        self.votes: set[ServerId] = set()
        self.rejections: set[ServerId] = set()
        self.forgetful: set[ServerId] = set()
        """Servers that may have forgotten something, of those that have answered and this one."""
        self.awaited: frozenset[ServerId] = frozenset()
        """The servers that didn't answer the last attempt, if it needed an answer from all."""

    @property
    def _is_pre_vote(self) -> bool:
        return self.role is Role.PRE_CANDIDATE

    def timeout(self) -> None:
        """Start over with a pre-vote: votes were split, or too few servers have answered."""
        if self.raft.now_us < self.raft.election_timer.deadline_us:
            return
        answered = self.votes | self.rejections
        needs_all = self._is_pre_vote and (answered <= self.forgetful or self._wins_without_memory())
        self.awaited = self.raft.configuration.electors - answered if needs_all else frozenset()
        self.ask_for_pre_votes()

    def ask_for_pre_votes(self) -> None:
        """Ask whether the others would vote for this server. Neither side changes its term or vote (thesis 9.6)."""
        self.role = Role.PRE_CANDIDATE
        self._ask(self.raft.current_term + 1)

    def begin_election(self, *, leadership_transfer: bool = False) -> None:
        """Ask for votes in a new term.

        "On conversion to candidate, start election: increment currentTerm, vote for self, reset election timer,
        send RequestVote RPCs to all other servers" (Figure 3.1).
        """
        self.role = Role.CANDIDATE
        self.raft.enter_term(self.raft.current_term + 1, voted_for=self.raft.server_id)
        self._ask(self.raft.current_term, leadership_transfer=leadership_transfer)

    def _ask(self, term: int, *, leadership_transfer: bool = False) -> None:
        raft = self.raft
        raft.election_timer.draw(raft.now_us)
        self.votes = {raft.server_id}
        self.rejections = set()
        self.forgetful = {raft.server_id} if raft.may_have_forgotten else set()
        request = RequestVote(
            term=term,
            candidate_id=raft.server_id,
            last_log_index=raft.log.last_index,
            last_log_term=raft.log.last_term,
            pre_vote=self._is_pre_vote,
            leadership_transfer=leadership_transfer,
        )
        for voter in sorted(raft.configuration.electors - {raft.server_id}):
            raft.answer(voter, request)
        self._count_votes()

    def request_vote_result(self, sender: ServerId, message: RequestVoteResult) -> None:
        """Count a vote, if it answers the present question."""
        term = self.raft.current_term
        if message.pre_vote and message.vote_granted:
            term += 1
        if message.pre_vote != self._is_pre_vote or message.term != term:
            return
        if message.vote_granted:
            self.votes.add(sender)
        else:
            self.rejections.add(sender)
        if message.may_have_forgotten:
            self.forgetful.add(sender)
        self._count_votes()

    def hard_state_saved(self) -> None:
        """Count this server's vote for itself, which is on disk now."""
        self._count_votes()

    def _count_votes(self) -> None:
        """Go on if this server has won.

        "If votes received from majority of servers: become leader" (Figure 3.1). The candidate's own vote must be on
        disk: a server that needs no other vote could otherwise lead the same term again after a restart.
        """
        if not self._wins():
            return
        if self._is_pre_vote:
            self.begin_election()
        elif self.raft.disk.hard_state_is_saved:
            self.raft.become_leader()

    def _wins(self) -> bool:
        if self.raft.configuration.is_quorum(self.votes - self.forgetful):
            return True
        if not self._wins_without_memory():
            return False
        have_all_answered = len(self.votes | self.rejections) == len(self.raft.configuration.electors)
        return have_all_answered or not self._is_pre_vote

    def _wins_without_memory(self) -> bool:
        """Return whether a majority says yes, too few servers remember, and none of those has said no."""
        voters = self.raft.configuration.electors
        is_quorum = self.raft.configuration.is_quorum
        return is_quorum(self.votes) and not is_quorum(voters - self.forgetful) and self.rejections <= self.forgetful
