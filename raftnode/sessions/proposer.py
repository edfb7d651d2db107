"""Getting this server's batches into the log, whoever leads.

Batches go to the leader and are sent again when the leader, the term or the connection has changed. When nothing has
been applied for a while, the link may just be slow, and copies would slow it down further. So the server asks whether
its oldest batch has arrived.

Before the first batch, the server opens a session in the log (:mod:`raftnode.sessions.replica`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

import attrs

from raftnode.cluster_clock import MISSED_US_MIN
from raftnode.network.proposals import OPENS_SESSION, ProposalMessage, ProposalQuery, Proposals, ProposalStatus, Propose
from raftnode.pacing import NEVER_US
from raftnode.sessions.log_appender import LogAppender
from raftnode.sessions.replica import BatchApplied, BatchOutOfSequence, Outcome, Replica, SessionOpened, SessionsEnded
from raftnode.sessions.submissions import Submissions
from statemachine.raft import Raft

RESEND_US: Final = 2_000_000
"""Batches may be lost when none has been applied for this long."""
REPEATED_BYTES_MAX: Final = 1_000
"""This much fits into a packet, so repeating it costs no more than asking about it."""
MESSAGE_BYTES: Final = 128 << 10
MESSAGE_COUNT: Final = 1024
"""The size of one message to the leader, in bytes and in batches. The leader passes it on while the next arrives."""


@attrs.define(eq=False)
class Proposer:
    """See the module's docstring."""

    _raft: Raft
    _replica: Replica
    _appender: LogAppender
    _nonce: int
    """A random number above 0, new for each run of the server."""
    _send: Callable[[int, ProposalMessage], None]
    """Sends to another server."""
    submissions: Submissions = attrs.field(factory=Submissions, init=False)
    is_paused: bool = attrs.field(default=False, init=False)
    """Whether this server's own proposals wait, because the cluster version is too low for them."""
    _retry_us: int = attrs.field(default=0, init=False)
    """When to ask for a session, or after the batches in flight."""
    _recipient: int | None = attrs.field(default=None, init=False)
    _recipient_term: int = attrs.field(default=0, init=False)
    """The last known leader, and its term."""
    _attempt: int = attrs.field(default=0, init=False)
    _unanswered_queries: int = attrs.field(default=0, init=False)

    def receive(self, sender: int, proposals: Proposals) -> None:
        """Take batches of another server. If this one doesn't lead, the sender will try the leader."""
        if self._raft.is_leader:
            self._appender.add(sender, proposals.items)

    def receive_query(self, sender: int, query: ProposalQuery) -> None:
        """Tell another server whether its batch has arrived."""
        if self._raft.is_leader:
            is_missing = not self._appender.has(query.session, query.sequence)
            self._send(sender, ProposalStatus(query.attempt, is_missing))

    def receive_status(self, status: ProposalStatus) -> None:
        """Send the batches again if the leader lacks the oldest."""
        if status.attempt == self._attempt:
            self._unanswered_queries = 0
            if status.is_missing:
                self._send_again()

    def leader_changed(self) -> None:
        """Send everything to a new leader, whose log may lack it. Only ask one that was silent for a while."""
        raft = self._raft
        self._appender.begin_term()
        if raft.leader_id is None:
            return
        if raft.leader_id == self._recipient and raft.current_term == self._recipient_term:
            self._retry_us = 0
        else:
            self._recipient = raft.leader_id
            self._recipient_term = raft.current_term
            self._send_again()

    def connected(self, server_id: int) -> None:
        """Send everything again if it went to this server: what was in flight on the old connection may be lost."""
        if server_id == self._recipient:
            self._send_again()

    def _send_again(self) -> None:
        if not self.submissions.session:
            self._retry_us = 0
        self._attempt += 1
        self._unanswered_queries = 0
        self.submissions.send_again()

    def deadline_us(self, now_us: Callable[[], int]) -> int:
        """Return when something has to be proposed even if nothing happens before."""
        if self.is_paused:
            return NEVER_US
        if self._raft.is_leader:
            return min(self._retry_us, self._appender.deadline_us(now_us))
        return NEVER_US if self._raft.leader_id is None else self._retry_us

    @property
    def has_more(self) -> bool:
        """Whether ``propose`` has further batches to send."""
        raft = self._raft
        return raft.leader_id is not None and (
            self.submissions.can_take or (raft.is_leader and self._appender.has_more)
        )

    def is_batch_due(self, size_bytes: int) -> bool:
        """Tell whether to make a batch of what this server's clients have sent, or to let it grow.

        On the leader it may have to wait for the last round; one large batch costs less than many small ones. But it
        goes with a piece of a large file, which doesn't wait.
        """
        return not self._raft.is_leader or self.submissions.can_take or self._appender.is_round_due_with(size_bytes)

    def propose(self, now_us: int) -> None:
        """Bring what is to be proposed to the leader's log."""
        raft = self._raft
        if (
            raft.leader_id is not None
            and not self.is_paused
            and (now_us >= self._retry_us or self.submissions.can_take)
        ):
            own = self._take_own(raft.leader_id, now_us)
            if raft.is_leader:
                self._appender.add(raft.server_id, own)
            else:
                for group in _groups(own):
                    self._send(raft.leader_id, Proposals(group))
        if raft.is_leader:
            self._appender.append(now_us)

    def _take_own(self, leader_id: int, now_us: int) -> list[Propose]:
        submissions = self.submissions
        if not submissions.session:
            self._retry_us = now_us + RESEND_US
            return [Propose(OPENS_SESSION, self._nonce, self._replica.session_number(self._raft.server_id), b"")]
        if now_us >= submissions.shrinks_at_us:
            submissions.shrink_window(now_us)
        if not submissions.in_flight:
            own = submissions.take()
            self._retry_us = now_us + RESEND_US if own else NEVER_US
            return own
        if now_us >= self._retry_us:  # Further batches don't postpone the retry of earlier ones.
            self._retry_us = now_us + RESEND_US
            self._retry(leader_id)
        return submissions.take()

    def _retry(self, leader_id: int) -> None:
        """Ask after the oldest batch, or send all again if that is as cheap, or if the leader never answers.

        The batches have then been in flight for so long that the leader will drop them.
        """
        submissions = self.submissions
        is_cheap = self._raft.is_leader or submissions.in_flight_bytes <= REPEATED_BYTES_MAX
        if is_cheap or self._unanswered_queries * RESEND_US >= MISSED_US_MIN:
            self._send_again()
        elif submissions.is_oldest_sent:
            self._unanswered_queries += 1
            self._send(leader_id, ProposalQuery(submissions.session, submissions.acknowledged + 1, self._attempt))

    def applied(self, outcome: Outcome, now_us: int) -> None:
        """Learn what became of an entry that this server has just applied."""
        submissions = self.submissions
        if isinstance(outcome, BatchApplied):
            if outcome.session == submissions.session:
                submissions.applied(outcome.sequence, outcome.results)
                self._unanswered_queries = 0
                self._retry_us = now_us + RESEND_US if submissions.in_flight else NEVER_US
        elif isinstance(outcome, BatchOutOfSequence):
            self._appender.expect_again(outcome.session)
            if outcome.session == submissions.session:
                self._send_again()
        elif isinstance(outcome, SessionOpened) and outcome.session.server_id == self._raft.server_id:
            if outcome.session.nonce == self._nonce:
                submissions.session_opened(outcome.session.session)
                self._retry_us = NEVER_US
            else:
                self._ask_for_session_anew()
        elif isinstance(outcome, SessionsEnded) and submissions.session in outcome.sessions:
            self._ask_for_session_anew()  # This server may have become a member again.

    def restored(self) -> None:
        """Go on from a snapshot that has replaced the replica's state."""
        session = self._replica.session_of(self._raft.server_id)
        if session is not None and session.nonce == self._nonce and session.session != self.submissions.session:
            self.submissions.session_opened(session.session)
        self.submissions.restored(session)
        if not self.submissions.session:
            self._ask_for_session_anew()

    def _ask_for_session_anew(self) -> None:
        """Ask again: a request for a session in place of another one than the present one had no effect."""
        self.submissions.session_ended()
        self._retry_us = 0


def _groups(proposals: list[Propose]) -> Iterator[tuple[Propose, ...]]:
    """Divide proposals into messages."""
    group: list[Propose] = []
    size_bytes = 0
    for proposal in proposals:
        if group and (size_bytes + len(proposal.payload) > MESSAGE_BYTES or len(group) == MESSAGE_COUNT):
            yield tuple(group)
            group = []
            size_bytes = 0
        group.append(proposal)
        size_bytes += len(proposal.payload)
    if group:
        yield tuple(group)
