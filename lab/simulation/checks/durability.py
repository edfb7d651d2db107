"""Checks that servers act only on votes that were given and on entries that were saved.

``raft_invariants`` compares what servers believe. This module compares it with what they sent and saved:

* A majority voted for every leader in its term. Votes are counted as they are sent.
* A leader commits only up to an entry of its own term (thesis 3.6.2), and only what a majority has saved.
* A restarted server still knows its saved term, vote and entries, and every vote that it told anybody.

So mistakes are found when they happen, rather than when a later crash makes the cluster forget something.
"""

from __future__ import annotations

from collections import defaultdict

from lab.simulation.raft_invariants import InvariantViolation
from statemachine.interface.configuration import Configuration
from statemachine.interface.messages import Message, RequestVote, RequestVoteResult
from statemachine.raft import Raft


class DurabilityChecker:
    """Checks a cluster. Every method raises :class:`InvariantViolation` if something is wrong."""

    def __init__(self) -> None:
        """Begin with servers that never ran."""
        self._rafts: dict[int, Raft] = {}
        """The latest process of each server, running or not."""
        self._told: dict[int, tuple[int, int]] = {}
        """By server: the last term in which it sent a vote, and the candidate."""
        self._voters: defaultdict[tuple[int, int], set[int]] = defaultdict(set)
        """By term and candidate: the servers that voted for it."""
        self._leaders: dict[int, tuple[int, int]] = {}
        """By server: the last term that it led, and its commit index then."""
        self._configurations: dict[int, Configuration] = {}
        """By server: its members after the last turn."""

    def configurations(self) -> list[Configuration]:
        """Return the members that any server knows of, running or not."""
        return [each for raft in self._rafts.values() for each in (raft.configuration, raft.committed_configuration)]

    def started(self, raft: Raft, *, may_forget: bool) -> None:
        """Check a server that has started; ``may_forget`` if its disk was damaged or lost."""
        before = self._rafts.get(raft.server_id)
        if may_forget:
            self._told.pop(raft.server_id, None)
        elif before is not None:
            _check_memory(before, raft)
            self._check_vote(raft)
        self._rafts[raft.server_id] = raft

    def sent(self, sender: int, to: int, message: Message) -> None:
        """Count the vote in a message, if there is one."""
        if isinstance(message, RequestVote) and not message.pre_vote:
            self._voted(sender, message.term, sender)
        elif isinstance(message, RequestVoteResult) and message.vote_granted and not message.pre_vote:
            self._voted(sender, message.term, to)

    def stepped(self, raft: Raft) -> None:
        """Check a server after its turn."""
        self._look(raft)
        self._configurations[raft.server_id] = raft.configuration

    def _look(self, raft: Raft) -> None:
        if not raft.is_leader:
            return
        term, commit_index = self._leaders.get(raft.server_id, (0, 0))
        if term != raft.current_term:
            self._check_elected(raft)
        elif raft.commit_index > commit_index:
            self._check_commit(raft)
        self._leaders[raft.server_id] = raft.current_term, raft.commit_index

    def _voted(self, voter: int, term: int, candidate: int) -> None:
        self._told[voter] = term, candidate
        self._voters[term, candidate].add(voter)

    def _check_elected(self, raft: Raft) -> None:
        voters = self._voters[raft.current_term, raft.server_id] | {raft.server_id}
        if not self._is_majority(raft, voters):
            raise InvariantViolation(
                f"server {raft.server_id} leads term {raft.current_term} by the votes of {sorted(voters)}"
            )

    def _check_commit(self, raft: Raft) -> None:
        index = raft.commit_index
        term = raft.log.term_at(index)
        if term != raft.current_term:
            raise InvariantViolation(
                f"leader {raft.server_id} of term {raft.current_term} has committed entry {index} of term {term}"
            )
        savers = {server for server, other in self._rafts.items() if _has_saved(other, index, term)}
        savers |= {server for server, other in self._rafts.items() if _has_lost(other, index, term)}
        if not self._is_majority(raft, savers):
            raise InvariantViolation(
                f"leader {raft.server_id} has committed entry {index}, which only {sorted(savers)} have saved"
            )

    def _is_majority(self, raft: Raft, servers: set[int]) -> bool:
        """Count without the product's own rule, which may be wrong. In this turn the members may have changed."""
        before = self._configurations.get(raft.server_id, raft.configuration)
        return any(
            all(2 * len(voters & servers) > len(voters) for voters in (each.voters, each.outgoing) if voters)
            for each in (before, raft.configuration)
        )

    def _check_vote(self, raft: Raft) -> None:
        if raft.server_id not in self._told:
            return
        term, candidate = self._told[raft.server_id]
        if raft.current_term < term or (raft.current_term == term and raft.voted_for != candidate):
            raise InvariantViolation(f"server {raft.server_id} has forgotten its vote for {candidate} in term {term}")


def _has_lost(raft: Raft, index: int, term: int | None) -> bool:
    """Return whether a server may have acknowledged an entry before its log was damaged. Its vote still protects it."""
    return raft.lost_entry is not None and raft.lost_entry >= (term or 0, index)


def _has_saved(raft: Raft, index: int, term: int | None) -> bool:
    return raft.persisted_index >= index and (raft.log.base_index >= index or raft.log.term_at(index) == term)


def _has_conflicting_snapshot(raft: Raft, before: Raft) -> bool:
    """Return whether a server crashed just after saving a snapshot that contradicts, and so replaces, its log."""
    if raft.snapshot is None:
        return False
    former_term = before.log.term_at(raft.snapshot.last_included_index)
    return former_term is not None and former_term != raft.snapshot.last_included_term


def _check_memory(before: Raft, raft: Raft) -> None:
    forgotten = None
    if before.hard_state_is_saved:
        if raft.current_term < before.current_term:
            forgotten = f"term {before.current_term}"
        elif raft.current_term == before.current_term and before.voted_for not in (None, raft.voted_for):
            forgotten = f"its vote for {before.voted_for} in term {before.current_term}"
    has_last_entry = _has_saved(raft, before.persisted_index, before.log.term_at(before.persisted_index))
    if not (has_last_entry or _has_conflicting_snapshot(raft, before)):
        forgotten = f"entry {before.persisted_index}, which it had saved"
    if forgotten is not None:
        raise InvariantViolation(f"server {raft.server_id} has forgotten {forgotten}")
