"""The leader's side of sessions: putting the batches of all servers into the log.

Changes go into the log in rounds, so that one message to each server and one flush serve many clients. While the
leader mostly waits, a round begins at once (:mod:`raftnode.pacing`). Under load, it begins when the last one is
committed, and after that waits a moment for the clients that were just answered: most of them send their next request
at once. Otherwise clients would split into two groups that take turns, and need twice the rounds. A lone client never
waits, and neither does a large batch.
:meth:`LogAppender.is_round_due_with` decides when a round begins.

Every entry is stamped with the cluster clock, and stamps never go back. When something is due, such as the expiry of a
file, and no batch is in flight to carry the time, the leader appends a tick. An idle cluster writes nothing.

Servers send their batches again whenever they aren't sure that they arrived. The replicas skip what they have, so the
leader could append everything; it drops repetitions only to save space.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from raftnode.attachments import NEEDS_ATTACHMENTS
from raftnode.cluster_clock import ClusterClock
from raftnode.network.proposals import OPENS_SESSION, Propose
from raftnode.pacing import NEVER_US, Pacer
from raftnode.sessions import entries
from raftnode.sessions.replica import Replica
from raftnode.versions import ClusterVersion
from statemachine.interface.events import Submit
from statemachine.raft import Raft

ROUND_BYTES_ENOUGH: Final = 64 << 10
"""Batches of this size together go into the log although the last round isn't committed."""
RETURNING: Final = 0.95
"""The clients of the last round have returned when this share of its bytes has arrived since it was committed."""
WAIT_FRACTION: Final = 3
WAIT_US_MAX: Final = 2_000
"""A round waits for them for a third of the time that the last one took, and at most this long."""
FORWARDED_FACTOR: Final = 3
"""Both limits are this much higher after a round with batches of other servers, whose clients are two hops further."""


class LogAppender:
    """One server's queue of proposals for the log. It is used only while the server leads."""

    def __init__(
        self,
        raft: Raft,
        replica: Replica,
        clock: ClusterClock,
        pacer: Pacer,
        round_bytes_enough: int = ROUND_BYTES_ENOUGH,
    ) -> None:
        self._raft = raft
        self._replica = replica
        self._clock = clock
        self._pacer = pacer
        self._round_bytes_enough = round_bytes_enough
        self._queue: list[tuple[int, Propose]] = []
        """Proposals, each with the server that it comes from."""
        self._queued_bytes = 0
        self._round_index = 0
        """The last log index of the latest round."""
        self._round_bytes = 0
        self._wait_factor = 1
        self._round_begun_us: int | None = None
        """On the cluster clock; None once the round is known to be committed."""
        self._gathered_bytes = 0
        """The size of the next round so far, including changes that the application still holds."""
        self._expected_bytes = 0.0
        self._wait_us = 0
        self._wait_until_us = 0
        self._is_contended = False
        """Whether changes have arrived while a round was in flight, since the last wait that timed out."""
        self._appended: dict[int, int] = {}
        """The last sequence number that this leader has appended, by session."""
        self._last_stamp_us = replica.clock_us
        self._stamped_term = 0
        """The last term in which this server has appended a stamp."""
        self._last_upgrade = (0, 0)  # The term and the version.
        self._due_us: int | None = None
        self._due_index = -1
        """The applied index at which the machine said that something is due at `_due_us`."""

    def begin_term(self) -> None:
        """Forget the last term: what its leader has appended isn't known here."""
        self._queue.clear()  # The senders will send their proposals to the new leader.
        self._appended.clear()
        self._queued_bytes = 0
        self._round_index = 0
        self._gathered_bytes = 0
        self._wait_us = 0
        self._wait_until_us = 0
        self._round_begun_us = None
        self._last_stamp_us = self._replica.clock_us

    def add(self, sender: int, proposals: Iterable[Propose]) -> None:
        """Queue proposals of a server."""
        for proposal in proposals:
            self._queue.append((sender, proposal))
            self._queued_bytes += len(proposal.payload)

    def has(self, session: int, sequence: int) -> bool:
        """Return whether a batch is queued, or was appended in this term, or is applied."""
        progress = self._replica.sessions.get(session)
        applied = 0 if progress is None else progress.sequence
        is_queued = any((each.session, each.sequence) == (session, sequence) for _, each in self._queue)
        return is_queued or sequence <= max(applied, self._appended.get(session, 0))

    def expect_again(self, session: int) -> None:
        """Accept a session's batches anew: a replica has found one missing."""
        self._appended.pop(session, None)

    def deadline_us(self, now_us: Callable[[], int]) -> int:
        """Return when to call ``append`` although nothing happens before."""
        if self._raft.commit_index < self._round_index:
            if self._gathered_bytes and self._raft.accepts_submissions:
                return self._pacer.overlap_changes_at_us
            return NEVER_US
        due_us = self._wait_until_us if self._is_contended and self._wait_until_us else self._tick_us()
        if due_us == NEVER_US or not self._raft.accepts_submissions:
            return NEVER_US
        return now_us() + max(due_us - self._clock.now_us(), 0)

    @property
    def has_more(self) -> bool:
        """Whether ``append`` would append batches."""
        return bool(self._queue) and self.is_round_due_with(0)

    def is_round_due_with(self, more_bytes: int) -> bool:
        """Decide whether the next round begins now or slightly later, if this much is added to it."""
        earlier_bytes = self._gathered_bytes
        if self._queued_bytes + more_bytes > earlier_bytes:
            self._gathered_bytes = self._queued_bytes + more_bytes
        if self._gathered_bytes >= self._round_bytes_enough:
            return True
        is_in_flight = self._raft.commit_index < self._round_index
        if not is_in_flight and not self._is_contended:
            return True
        if self._gathered_bytes and self._pacer.may_overlap_changes():
            self._is_contended = False
            return True
        if is_in_flight:
            self._is_contended |= self._gathered_bytes > 0
            return False
        clock_us = self._clock.now_us()
        if self._round_begun_us is not None:
            self._wait_us = self._wait_factor * min((clock_us - self._round_begun_us) // WAIT_FRACTION, WAIT_US_MAX)
            self._wait_until_us = clock_us + self._wait_us
            self._expected_bytes = earlier_bytes + RETURNING * self._round_bytes
            self._round_begun_us = None
        elif self._wait_us and self._gathered_bytes > earlier_bytes:
            # Replying to many clients takes longer than the wait, so it starts again when the first one returns.
            self._wait_until_us = clock_us + self._wait_us
            self._wait_us = 0
        if self._gathered_bytes >= self._expected_bytes:
            return True
        self._is_contended = clock_us < self._wait_until_us
        return not self._is_contended

    def append(self, now_us: int) -> None:
        """Append what is queued, or a tick, if a round is due."""
        has_changes = self._queue or self._gathered_bytes
        if not has_changes and not self._is_contended and self._tick_us() == NEVER_US:
            return
        if not self._raft.accepts_submissions or not self.is_round_due_with(0):
            return
        clock_us = self._clock.now_us()
        stamp_us = max(clock_us, self._last_stamp_us)
        queue = self._queue
        size_bytes = self._gathered_bytes
        self._queue = []
        self._queued_bytes = 0
        self._gathered_bytes = 0
        self._wait_until_us = 0  # Also if there is nothing to append: a deadline in the past would make the loop spin.
        batch = []
        senders = set()
        for sender, proposal in queue:
            entry = self._entry(stamp_us, sender, proposal)
            if entry is not None:
                batch.append(entry)
                senders.add(sender)
                if proposal.payload[:1] == NEEDS_ATTACHMENTS:  # The usual majority may not be the one that has them.
                    senders |= self._raft.progress.keys()
        if not batch and self._is_tick_due(stamp_us):
            batch.append(entries.encode_tick(stamp_us))
        if batch:
            self._last_stamp_us = stamp_us
            self._stamped_term = self._raft.current_term
            self._round_index = self._raft.log.last_index + len(batch)
            self._round_bytes = size_bytes
            self._round_begun_us = clock_us
            others = frozenset(senders - {self._raft.server_id})
            self._wait_factor = FORWARDED_FACTOR if others else 1
            self._raft.step(Submit(tuple(batch), others), now_us)

    def append_upgrade(self, version: ClusterVersion, now_us: int) -> None:
        """Append an entry that raises the cluster version, unless that was done in this term already."""
        if self._raft.accepts_submissions and self._last_upgrade < (self._raft.current_term, version.number):
            self._last_upgrade = self._raft.current_term, version.number
            self._raft.step(Submit((entries.encode_upgrade(version),), frozenset()), now_us)

    def _is_tick_due(self, stamp_us: int) -> bool:
        """Tell whether time must be written down now.

        A new leader does so at once if anything will ever be due, so that the log tells when its term began.
        """
        due_us = self._tick_us()
        return due_us <= stamp_us or (due_us != NEVER_US and self._stamped_term != self._raft.current_term)

    def _tick_us(self) -> int:
        """Return when something is due on the cluster clock, unless a stamp in the log has reached that time."""
        if self._due_index != self._replica.applied_index:  # Only applying can bring that time forward.
            self._due_index = self._replica.applied_index
            self._due_us = self._replica.machine.next_deadline_us()
        return NEVER_US if self._due_us is None or self._due_us <= self._last_stamp_us else self._due_us

    def _entry(self, stamp_us: int, sender: int, proposal: Propose) -> bytes | None:
        """Encode a proposal; None if it is in the log already, or must wait for the one before it."""
        if proposal.session == OPENS_SESSION:
            return entries.encode_open_session(stamp_us, sender, proposal.sequence, proposal.acknowledged)
        session = self._replica.sessions.get(proposal.session)
        applied = 0 if session is None else session.sequence
        appended = self._appended.get(proposal.session)
        is_repeated = proposal.sequence <= applied
        leaves_gap = appended is not None and proposal.sequence != max(appended, applied) + 1
        if is_repeated or leaves_gap:
            return None
        self._appended[proposal.session] = proposal.sequence
        return entries.encode_batch(
            stamp_us, proposal.session, proposal.sequence, proposal.acknowledged, proposal.payload
        )
