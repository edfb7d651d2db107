"""Checks the properties of Figure 3.2 after every step of every server, in tests and simulation.

* Election Safety: "at most one leader can be elected in a given term".
* Leader Append-Only: "a leader never overwrites or deletes entries in its log; it only appends new entries".
* Log Matching: "if two logs contain an entry with the same index and term, then the logs are identical in all entries
  up through the given index". By induction it is enough that index and term determine the entry and the term before
  it.
* Leader Completeness: "if a log entry is committed in a given term, then that entry will be present in the logs of the
  leaders for all higher-numbered terms". With Log Matching it is enough to check the last such entry.
* One change of members at a time: a leader appends a configuration only when the one before and an entry of its own
  term are committed, and any majority of one has a server in common with any majority of the other (thesis 4.3).
* State Machine Safety: "if a server has applied a log entry at a given index to its state machine, no other server will
  ever apply a different log entry for the same index". Entries are applied up to the commit index.

Each server's own fields are checked too: the term and the commit index never decrease, and a vote never changes
within a term.

The checker sees all servers at once and remembers what was ever true. It compares a server with its state after the
step before, so a check costs as much as the step changed, however long the log is.
"""

from __future__ import annotations

from bisect import bisect_left

import attrs

from statemachine.interface.configuration import CONFIGURATION_KIND, Configuration
from statemachine.interface.messages import AppendEntries, InstallSnapshot, Message, RequestVoteResult, ServerId
from statemachine.raft import Raft
from statemachine.roles.leader.progress import ProgressState
from statemachine.roles.role import Role


class InvariantViolation(AssertionError):
    """Raft's safety is broken, or a server's state contradicts itself."""


@attrs.define(slots=True)
class _Seen:
    """A server's state after its last step."""

    raft: Raft
    current_term: int
    voted_for: ServerId | None
    role: Role
    commit_index: int
    last_index: int
    stretches: list[tuple[int, int]]
    configuration: Configuration
    configuration_index: int


class InvariantChecker:
    """Watches a cluster. Every method raises :class:`InvariantViolation` if something is wrong."""

    def __init__(self) -> None:
        """Begin with a new cluster."""
        self._seen: dict[ServerId, _Seen] = {}
        self._leaders: dict[int, ServerId] = {}
        self._entries: dict[tuple[int, int], tuple[bytes, int]] = {}
        """By index and term: the entry, and the term of the entry before it."""
        self._committed: dict[int, int] = {}
        """By index: the term of the entry committed there."""
        self._commits_terms: list[int] = []
        self._commits_indexes: list[int] = []
        """The terms in which a leader committed entries, ascending, and the last index committed in each."""
        self._votes: dict[tuple[ServerId, int], ServerId] = {}

    def started(self, raft: Raft) -> None:
        """Check a server that has started."""
        if raft.may_have_forgotten and raft.current_term == 0:
            # Its disk is a new one, and its earlier votes are gone with the old one.
            self._votes = {vote: to for vote, to in self._votes.items() if vote[0] != raft.server_id}
        stretches = raft.log.stretches()
        _check_fields(raft, stretches)
        self._seen[raft.server_id] = seen = _Seen(
            raft, raft.current_term, raft.voted_for, raft.role, 0, 0, [], raft.configuration, raft.configuration_index
        )
        self._check_log(raft, seen, stretches)
        self._check_commits(raft, seen)
        _remember(raft, seen, stretches)

    def stepped(self, raft: Raft) -> None:
        """Check a server that has taken a step."""
        seen = self._seen[raft.server_id]
        stretches = raft.log.stretches()
        if _is_unchanged(raft, seen, stretches):
            return
        _check_monotonic(raft, seen)
        _check_fields(raft, stretches)
        self._check_log(raft, seen, stretches)
        if raft.role is Role.LEADER and (seen.role is not Role.LEADER or seen.current_term != raft.current_term):
            self._check_new_leader(raft)
        elif raft.role is Role.LEADER and raft.configuration is not seen.configuration:
            _check_members(raft, seen)
        if raft.configuration_index != seen.configuration_index:
            _check_configuration(raft)
        self._check_commits(raft, seen)
        _remember(raft, seen, stretches)

    def log_until(self, index: int, term: int) -> list[bytes]:
        """Return the entries of the log that ends with this one, from the first that any server has shown."""
        entries: list[bytes] = []
        while (index, term) in self._entries:
            entry, term = self._entries[index, term]
            entries.append(entry)
            index -= 1
        return entries[::-1]

    def sent(self, sender: ServerId, to: ServerId, message: Message) -> None:
        """Check a message. What it says must stay true even if the sender stops now."""
        term = message.term
        if isinstance(message, AppendEntries | InstallSnapshot):
            self._check_election_safety(term, sender)
        granted = isinstance(message, RequestVoteResult) and message.vote_granted and not message.pre_vote
        if granted and self._votes.setdefault((sender, term), to) != to:
            raise InvariantViolation(f"server {sender} voted twice in term {term}")

    def _check_election_safety(self, term: int, leader: ServerId) -> None:
        if self._leaders.setdefault(term, leader) != leader:
            raise InvariantViolation(f"servers {self._leaders[term]} and {leader} both lead term {term}")

    def _check_new_leader(self, raft: Raft) -> None:
        self._check_election_safety(raft.current_term, raft.server_id)
        before = bisect_left(self._commits_terms, raft.current_term)
        if before > 0:
            self._check_completeness(raft, max(self._commits_indexes[:before]))

    def _check_completeness(self, raft: Raft, index: int) -> None:
        """Check Leader Completeness for a leader of a later term than that of the commit."""
        if index > raft.log.base_index and raft.log.term_at(index) != self._committed[index]:
            raise InvariantViolation(
                f"leader {raft.server_id} of term {raft.current_term} lacks committed entry {index}"
            )

    def _check_log(self, raft: Raft, seen: _Seen, stretches: list[tuple[int, int]]) -> None:
        """Check Leader Append-Only and Log Matching for the entries that have changed."""
        log = raft.log
        unchanged_until = _common_last_index(seen, stretches, log.last_index)
        leads_on = seen.role is Role.LEADER and raft.role is Role.LEADER and seen.current_term == raft.current_term
        if leads_on and unchanged_until < seen.last_index:
            raise InvariantViolation(f"leader {raft.server_id} has overwritten entries behind {unchanged_until}")
        first_changed = max(unchanged_until, log.memory_base) + 1
        if first_changed > log.last_index:
            return
        previous_term = log.term_at(first_changed - 1)
        assert previous_term is not None, "just before the log, or within it"
        for index, entry in enumerate(log.entries(first_changed, log.last_index), first_changed):
            term = log.term_at(index)
            assert term is not None, "within the log"
            known_entry, known_previous = self._entries.setdefault((index, term), (entry, previous_term))
            if (known_entry, known_previous) != (entry, previous_term):
                raise InvariantViolation(f"server {raft.server_id}: another entry {index} of term {term}")
            previous_term = term

    def _check_commits(self, raft: Raft, seen: _Seen) -> None:
        """Check State Machine Safety for the entries that this step committed."""
        log = raft.log
        news = raft.commit_index > seen.commit_index
        for index in range(max(seen.commit_index + 1, log.base_index), raft.commit_index + 1):
            term = log.term_at(index)
            assert term is not None, "committed entries are in the log or just before it"
            if self._committed.setdefault(index, term) != term:
                raise InvariantViolation(f"server {raft.server_id}: another entry is committed at {index}")
        if news and raft.role is Role.LEADER and log.term_at(raft.commit_index) == raft.current_term:
            self._note_commit(raft)

    def _note_commit(self, raft: Raft) -> None:
        position = bisect_left(self._commits_terms, raft.current_term)
        if position < len(self._commits_terms) and self._commits_terms[position] == raft.current_term:
            self._commits_indexes[position] = raft.commit_index
        else:
            self._commits_terms.insert(position, raft.current_term)
            self._commits_indexes.insert(position, raft.commit_index)
        for other in self._seen.values():
            if other.role is Role.LEADER and other.current_term > raft.current_term:
                self._check_completeness(other.raft, raft.commit_index)


def _is_unchanged(raft: Raft, seen: _Seen, stretches: list[tuple[int, int]]) -> bool:
    """Return whether there is nothing new to check, as after most heartbeats. Leaders have more to check."""
    return (
        raft.current_term == seen.current_term
        and raft.commit_index == seen.commit_index
        and raft.log.last_index == seen.last_index
        and stretches == seen.stretches
        and raft.voted_for == seen.voted_for
        and raft.configuration is seen.configuration
        and raft.role is seen.role is Role.FOLLOWER
    )


def _common_last_index(seen: _Seen, stretches: list[tuple[int, int]], last_index: int) -> int:
    """Return the index up to which the log's terms are unchanged. They can only change where a stretch begins."""
    common = min(seen.last_index, last_index)
    if stretches == seen.stretches:
        return common
    first = max(seen.stretches[0][0] if seen.stretches else common + 1, stretches[0][0] if stretches else common + 1)
    places = sorted({first, *(index for index, _ in [*seen.stretches, *stretches] if index > first)})
    for index in places:
        if index > common:
            break
        if _term_of(seen.stretches, index) != _term_of(stretches, index):
            return index - 1
    return common


def _term_of(stretches: list[tuple[int, int]], index: int) -> int:
    position = bisect_left(stretches, (index + 1, 0)) - 1
    _, term = stretches[position]
    return term


def _check_configuration(raft: Raft) -> None:
    index = raft.configuration_index
    if index > raft.log.memory_base:
        (entry,) = raft.log.entries(index, index)
        _demand(raft, entry == raft.configuration.encode(), "it uses other members than those in its log")


def _check_members(raft: Raft, seen: _Seen) -> None:
    before = seen.configuration
    before_index = seen.configuration_index
    first_index = max(before_index, raft.log.memory_base) + 1
    for index, entry in enumerate(raft.log.entries(first_index, raft.configuration_index), first_index):
        if not entry.startswith(CONFIGURATION_KIND):
            continue
        now = Configuration.decode(entry)
        is_ready = before_index <= raft.commit_index and raft.committed_in_term
        _demand(raft, is_ready, "members were changed before the last change or an entry of this term was committed")
        shares_majorities = now.voters == before.voters or now.outgoing == before.voters
        _demand(raft, shares_majorities, "majorities of the old and the new members need not have a server in common")
        before = now
        before_index = index


def _remember(raft: Raft, seen: _Seen, stretches: list[tuple[int, int]]) -> None:
    seen.raft = raft
    seen.current_term = raft.current_term
    seen.voted_for = raft.voted_for
    seen.role = raft.role
    seen.commit_index = raft.commit_index
    seen.last_index = raft.log.last_index
    seen.stretches = stretches
    seen.configuration = raft.configuration
    seen.configuration_index = raft.configuration_index


def _check_monotonic(raft: Raft, seen: _Seen) -> None:
    _demand(raft, raft.current_term >= seen.current_term, "the term has decreased")
    _demand(raft, raft.commit_index >= seen.commit_index, "the commit index has decreased")
    if raft.current_term == seen.current_term and seen.voted_for is not None:
        _demand(raft, raft.voted_for == seen.voted_for, "the vote has changed within a term")


def _check_fields(raft: Raft, stretches: list[tuple[int, int]]) -> None:
    log = raft.log
    terms = [log.base_term, *[term for _, term in stretches], raft.current_term]
    _demand(raft, terms == sorted(terms), "terms decrease along the log")
    _demand(raft, log.base_index <= raft.commit_index <= log.last_index, "the commit index is outside the log")
    _demand(raft, log.base_index <= raft.persisted_index <= log.last_index, "the log on disk ends outside the log")
    _demand(raft, log.base_index <= log.memory_base, "entries in memory that the log doesn't have")
    on_disk_alone = log.memory_base if log.memory_base > log.base_index else 0
    _demand(
        raft,
        on_disk_alone <= min(max(raft.commit_index, raft.unloaded_index), raft.persisted_index),
        "entries were dropped from memory before they were committed and saved",
    )
    _demand(raft, raft.known_commit_index >= raft.commit_index, "more is committed than any leader said")
    if raft.role in (Role.CANDIDATE, Role.LEADER):
        _demand(raft, raft.voted_for == raft.server_id, "a candidate hasn't voted for itself")
    next_index_max = raft.log.last_index + 1
    for progress in raft.progress.values():
        _demand(
            raft,
            progress.match_index < progress.next_index <= next_index_max,
            "next and match index contradict each other",
        )
        inflight = progress.inflight
        size = sum([size for _, size in inflight]) if inflight else 0
        _demand(raft, progress.inflight_bytes == size, "the bytes in flight are miscounted")
        snapshot = progress.state is ProgressState.SNAPSHOT
        _demand(raft, snapshot == (progress.snapshot is not None), "a snapshot is sent in the wrong state")


def _demand(raft: Raft, holds: bool, what: str) -> None:
    if not holds:
        raise InvariantViolation(f"server {raft.server_id}, {raft.role.value} of term {raft.current_term}: {what}")
