"""ReadIndex: reads that need no log entry (thesis 6.4).

A read may be answered from applied state once that state includes everything that was committed when the read began.
The leader knows that index as soon as an entry of its own term is committed. But another leader may have been elected
meanwhile, so it has to hear from a majority first.

The leader numbers its rounds of contact with the followers, and they repeat the number in their answers. A read is
confirmed when a majority has answered a round that began after it. Reads that come meanwhile share the next round,
which waits for the one in flight unless the caller has chosen to overlap them (``OverlapReads``).
Messages with entries count as contact, as do heartbeats.
"""

from __future__ import annotations

from collections import deque

from statemachine.interface.immutable import immutable
from statemachine.interface.messages import ReadIndexResult, ServerId
from statemachine.interface.ready import BarrierConfirmed
from statemachine.state.core import Core


@immutable
class PendingRead:
    """A barrier that the leader has to confirm."""

    requester: ServerId
    barrier: int
    read_index: int
    """The commit index when the read began."""
    round_number: int
    """The first round that began after the read."""


class PendingReads:
    """All barriers that one leader has to confirm, its own and those of its followers."""

    def __init__(self, raft: Core) -> None:
        """Begin with none."""
        self._raft = raft
        self.early: list[tuple[ServerId, int]] = []
        """Barriers that wait for an entry of the leader's term to be committed."""
        self.pending: deque[PendingRead] = deque()
        """Barriers that wait for a round, in order of their rounds."""

    def add(self, requester: ServerId, barrier: int, round_number: int) -> None:
        """Add a barrier; ``round_number`` is that of the next round.

        1. "If the leader has not yet marked an entry from its current term committed, it waits until it has done so."
        2. "The leader saves its current commit index in a local variable readIndex" (6.4).
        """
        if self._raft.committed_in_term:
            self.pending.append(PendingRead(requester, barrier, self._raft.commit_index, round_number))
        else:
            self.early.append((requester, barrier))

    def term_committed(self, round_number: int) -> None:
        """Go on with the barriers that waited for an entry of this term to be committed."""
        early, self.early = self.early, []
        for requester, barrier in early:
            self.add(requester, barrier, round_number)

    def need_round_after(self, round_number: int) -> bool:
        """Return whether to begin another round for the reads that wait."""
        if not self.pending:
            return False
        if self._raft.overlaps_reads:
            return self.pending[-1].round_number > round_number
        return self.pending[0].round_number > round_number

    def confirm(self, round_number: int) -> None:
        """Confirm the barriers of a round that a majority has answered, and of those before it.

        3. "The leader issues a new round of heartbeats and waits for their acknowledgments from a majority of the
           cluster. Once these acknowledgments are received, the leader knows that there could not have existed a leader
           for a greater term at the moment it sent the heartbeats" (6.4).
        """
        while self.pending and self.pending[0].round_number <= round_number:
            read = self.pending.popleft()
            if read.requester == self._raft.server_id:
                self._raft.output.barriers.append(BarrierConfirmed(read.barrier, read.read_index))
            else:
                self._answer(read.requester, read.barrier, read.read_index)

    def fail(self) -> None:
        """Fail all barriers: this server no longer leads."""
        barriers = [(read.requester, read.barrier) for read in self.pending]
        for requester, barrier in barriers + self.early:
            if requester == self._raft.server_id:
                self._raft.output.barriers_failed.append(barrier)
            else:
                self._answer(requester, barrier, read_index=0)

    def _answer(self, requester: ServerId, barrier: int, read_index: int) -> None:
        self._raft.answer(requester, ReadIndexResult(self._raft.current_term, barrier, read_index))
