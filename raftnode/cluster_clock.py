"""The cluster clock: time that the log carries, and each server's reading of it in between.

Cluster time counts microseconds from the cluster's first start. The leader stamps entries with its reading; applying an
entry sets the applied time to its stamp. In between, every server extrapolates with its own monotonic clock from the
latest time that it has heard of. Wall clocks play no part.

Nothing expires early as long as the stamps of a log never run faster than real time. But servers may disagree: two
that were cut off have kept counting while the other three were down. So each reading belongs to the term of the last
entry in its server's log, and these rules hold:

* Only servers with the same last term exchange readings. Their logs agree up to the end of the shorter one (Log
  Matching), and their readings come from the leader of that term. Each hop makes a reading late, never early.
* When a server's last term changes because it takes entries from a leader, the leader's reading replaces its own,
  even if that is earlier. When a snapshot replaces the log, the snapshot's time does.
* A leader listens to nobody. It begins with the latest reading of its last term that it and its voters have.
* A follower listens only to its leader. If its own clock is faster, its reading goes back to the leader's, but with
  each message only by as much as a clock can have gained since the last: the message may have been delayed. The answer
  to a question can't be older than the question, so it corrects any error.
* A reading that was saved to disk counts at the next start only if the log there has the same last term.

After a virtual machine was paused, its own clock may not show that. But its leader's reading is far ahead then
(:attr:`ClusterClock.missed_us`).

So no leader's log ever has a stamp that is ahead of a later leader's clock. After the whole cluster was down, time
continues from the latest reading that a server has saved.
"""

from __future__ import annotations

from collections.abc import Callable

from statemachine.interface.messages import AppendEntries, Message, RequestVote, RequestVoteResult
from statemachine.raft import Raft

DRIFT_US = 100
"""How far a follower's reading may go back with each message of its leader. Heartbeats are frequent enough to correct a
clock that is a thousandth too fast."""
DRIFT_PART = 500
"""It may also go back by this fraction of the time since the last message: a server may have been cut off for days."""
MISSED_US_MIN = 10_000_000
"""A server this far behind has stood still. Clocks that are a little slow lose much less between two messages."""
_NEVER_US = -(1 << 62)
_OF_VOTERS = (RequestVote, RequestVoteResult)


class ClusterClock:
    """One server's reading of cluster time."""

    __slots__ = ("_gained_us", "_heard_us", "_monotonic_us", "_offset_us", "missed_us")

    def __init__(self, monotonic_us: Callable[[], int], start_us: int = 0) -> None:
        """Begin at ``start_us``; ``monotonic_us`` reads the server's own clock, which never goes back."""
        self._monotonic_us = monotonic_us
        self._offset_us = start_us - monotonic_us()
        self._heard_us = _NEVER_US  # When a leader last told the time of this term, or this server began to lead.
        self._gained_us = 0  # How far readings have recently jumped ahead, less the time that has passed.
        self.missed_us = 0
        """How long the server's own clock has stood still in all, as far as that is known."""

    def now_us(self) -> int:
        """Return the current reading."""
        return self._monotonic_us() + self._offset_us

    def observe(self, reading_us: int, own_us: int) -> None:
        """Learn that cluster time was at least ``reading_us`` at ``own_us`` of the own clock."""
        if reading_us - own_us > self._offset_us:
            self._set(reading_us - own_us)

    def begin_at(self, reading_us: int, own_us: int) -> None:
        """Begin again with ``reading_us`` at ``own_us`` of the own clock, even if that is earlier."""
        self._offset_us = reading_us - own_us
        self._heard_us = _NEVER_US

    def lead(self) -> None:
        """Continue as the leader's clock."""
        self._heard_us = self._monotonic_us()

    def _set(self, offset_us: int) -> None:
        ahead_us = offset_us - self._offset_us
        if ahead_us > 0 and self._heard_us != _NEVER_US:
            # Heartbeats that have queued up during a pause move the reading in many small steps.
            self._gained_us = max(self._gained_us - (self._monotonic_us() - self._heard_us), 0) + ahead_us
            if self._gained_us > MISSED_US_MIN:
                self.missed_us += self._gained_us
                self._gained_us = 0
        self._offset_us = offset_us

    def hear_leader(
        self, raft: Raft, message: AppendEntries, reading_us: int, last_term_before: int, applied_us: int
    ) -> None:
        """Follow the leader's reading, which came with a message that ``raft`` has just handled.

        ``last_term_before`` is the last term before that message. Time is at least ``applied_us``.
        """
        if message.term != raft.current_term:
            return  # From a former leader.
        last_term = raft.log.last_term
        if last_term != last_term_before:
            self._set(max(reading_us, applied_us) - raft.now_us)
        elif last_term == message.term:
            offset_us = reading_us - raft.now_us
            least_us = self._offset_us - DRIFT_US
            if offset_us < least_us:
                offset_us = max(offset_us, least_us - (raft.now_us - self._heard_us) // DRIFT_PART)
            self._set(offset_us)
        else:
            return
        self._heard_us = raft.now_us

    def hear_answer(self, raft: Raft, reading_us: int, asked_us: int) -> None:
        """Follow the leader's reading, which it took after it was asked at ``asked_us`` of the own clock."""
        if not raft.is_leader and raft.log.last_term == raft.current_term:
            self._offset_us = min(self._offset_us, reading_us - asked_us)

    def hear_voter(self, raft: Raft, message: Message, reading_us: int, own_us: int) -> None:
        """Learn the time from a candidate or a voter, before ``raft`` handles the message.

        Servers that know a leader ignore this: a server that returns after days has been asking for votes all the time.
        """
        if isinstance(message, _OF_VOTERS) and raft.leader_id is None and message.last_log_term == raft.log.last_term:
            self.observe(reading_us, own_us)
