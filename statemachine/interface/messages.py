"""The RPCs of Raft, named as in Figure 3.1 of the thesis.

A message names neither its sender nor its receiver; the transport knows both.

These fields are added to the figure's:

* ``pre_vote`` and ``leadership_transfer`` on RequestVote (thesis 9.6 and 4.2.3).
* ``round_number`` on requests of a leader, repeated in the answers. The leader counts its rounds of contact, so old
  answers confirm no new reads (6.4), and old requests don't make a dead leader look alive. A request of an earlier
  term is answered with ``NO_ROUND``: its sender may lead again by now, and have counted from the beginning.
* ``may_have_forgotten`` on a vote: the voter lost data (:mod:`statemachine.roles.candidacy`).
* ``last_log_term`` on a vote. Raft doesn't need it; it tells the caller whether the voter's clock is as recent as its
  own.
* ``conflict_index`` and ``conflict_term`` on a refusal, so the leader finds in few round trips where the logs agree
  (5.3).
"""

from __future__ import annotations

from typing import Final, TypeAlias

from statemachine.interface.immutable import immutable

ServerId: TypeAlias = int
"""A server's number in its cluster, 1 or more."""

NO_ROUND: Final = 0
"""The round in an answer that doesn't confirm any."""


@immutable
class RequestVote:
    """Ask for a vote (thesis 3.4), or whether the receiver would vote (pre-vote, 9.6)."""

    term: int
    """The election's term; for a pre-vote the one that the sender would begin."""
    candidate_id: ServerId
    last_log_index: int
    last_log_term: int
    pre_vote: bool = False
    """Only ask: neither side changes its term or vote."""
    leadership_transfer: bool = False
    """The leader itself told the sender to campaign, so receivers don't hold on to that leader."""


@immutable
class RequestVoteResult:
    """The answer to a RequestVote."""

    term: int
    """The voter's current term; for a granted pre-vote the term asked about."""
    vote_granted: bool
    pre_vote: bool = False
    may_have_forgotten: bool = False
    """The voter started with an empty or damaged disk and hasn't caught up yet. Not set if a damaged one refuses."""
    last_log_term: int = 0
    """The term of the last entry in the voter's log."""


@immutable
class AppendEntries:
    """Replicate entries; without entries, a heartbeat or a probe (thesis 3.5)."""

    term: int
    leader_id: ServerId
    prev_log_index: int
    prev_log_term: int
    entries_term: int
    """The term of all ``entries``; 0 if there are none."""
    entries: tuple[bytes, ...]
    leader_commit: int
    round_number: int


@immutable
class AppendEntriesResult:
    """The answer to an AppendEntries. Entries are acknowledged once they are on disk."""

    term: int
    success: bool
    match_index: int
    """On success the highest index known to agree with the leader's log; on refusal the refused prev_log_index."""
    conflict_index: int
    """On refusal the highest index at which the logs may agree: the follower's entry there is of no later term than
    the refused prev_log_term. 0 on success."""
    conflict_term: int
    """On refusal the term of the follower's entry at ``conflict_index``. 0 on success."""
    round_number: int


@immutable
class Committed:
    """Tell a follower that waits for it how far the log is committed. There is no answer."""

    term: int
    commit_index: int


@immutable
class InstallSnapshot:
    """Send a piece of a snapshot to a follower that needs entries from before the leader's log (thesis 5.1)."""

    term: int
    leader_id: ServerId
    last_included_index: int
    last_included_term: int
    offset: int
    """Position of ``data`` in the snapshot's file, in bytes."""
    data: bytes
    """Empty if the leader only asks whether everything before ``offset`` has arrived."""
    done: bool
    """This is the last chunk."""
    round_number: int


@immutable
class InstallSnapshotResult:
    """The answer to an InstallSnapshot."""

    term: int
    last_included_index: int
    """Identifies the snapshot."""
    offset: int
    """The next byte wanted; 0 if ``installed``."""
    installed: bool
    """The receiver has everything up to ``last_included_index`` and needs the log after it."""
    round_number: int


@immutable
class TimeoutNow:
    """Campaign at once: the leader hands over to the receiver (thesis 3.10)."""

    term: int


@immutable
class Removed:
    """Tell a server that it isn't a member of the cluster any more, and that this is committed."""

    term: int


@immutable
class ReadIndex:
    """Ask the leader from which index on a read may be answered (thesis 6.4)."""

    term: int
    barrier: int
    """A number that the sender uses once, and almost certainly not again after a restart."""


@immutable
class ReadIndexResult:
    """The answer to a ReadIndex, sent when a majority has confirmed that the sender still leads."""

    term: int
    barrier: int
    read_index: int
    """Reads may be answered once this index is applied; 0 if the sender can't tell."""


Message: TypeAlias = (
    RequestVote
    | RequestVoteResult
    | AppendEntries
    | AppendEntriesResult
    | Committed
    | InstallSnapshot
    | InstallSnapshotResult
    | TimeoutNow
    | Removed
    | ReadIndex
    | ReadIndexResult
)
