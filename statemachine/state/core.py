"""What a server has in every role: term and vote, log and commit index, and what is on disk.

Each role has an object of its own (:mod:`statemachine.roles.role`) that works on this one. Changing the role is
declared here and executed by :class:`statemachine.raft.Raft`, which knows all of them.
"""

from __future__ import annotations

import random
from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import NamedTuple

from statemachine.interface.configuration import CONFIGURATION_KIND, Configuration
from statemachine.interface.events import HardState, Stretch
from statemachine.interface.messages import Message, ServerId
from statemachine.interface.options import Options
from statemachine.interface.ready import LogReset, Outgoing, Ready
from statemachine.state.disk import DiskState, IncomingSnapshot, Restored
from statemachine.state.election_timer import ElectionTimer


class _ConfigurationEntry(NamedTuple):
    log_index: int
    configuration: Configuration


class Core(ABC):
    """The state that all roles share, and the output that they add to."""

    def __init__(
        self,
        server_id: ServerId,
        configuration: Configuration,
        options: Options,
        generator: random.Random,
        restored: Restored,
        now_us: int,
    ) -> None:
        """Start with what the disk has; see :class:`statemachine.raft.Raft`."""
        self.server_id = server_id
        self.configuration = configuration
        """The latest one in the log, whether it is committed or not (thesis 4.1)."""
        self._configurations = [_ConfigurationEntry(0, configuration)]
        """The configurations that may still matter, by the indexes of their entries. The first one is committed."""
        self.is_removed = False
        """A leader has said that this server isn't a member of the cluster any more."""
        self.options = options
        self.generator = generator
        self.now_us = now_us

        self.current_term = restored.hard_state.current_term
        self.voted_for = restored.hard_state.voted_for
        self.may_have_forgotten = restored.hard_state.may_have_forgotten
        """Votes or entries may have been lost with an earlier disk; see :mod:`statemachine.roles.candidacy`."""
        self.lost_entry = restored.lost_entry
        """Where the log ended before it was damaged. None once the server has caught up."""
        self.log, log_agrees = restored.build_log()
        self.snapshot = restored.snapshot
        """The newest one on disk."""
        self.incoming: IncomingSnapshot | None = None
        self.commit_index = self.log.base_index
        self.known_commit_index = self.commit_index
        """The highest index that any leader has called committed. The log may not reach it yet."""
        self.watching: set[ServerId] = set()
        """The other servers that wait for every entry. Only a leader acts on this."""
        self.overlaps_reads = False
        """Whether several rounds that confirm reads may be in flight."""
        self.disk = DiskState(self.log.last_index)
        self.election_timer = ElectionTimer(options, generator, now_us)
        self.output = Ready()
        self._find_configurations(self.log.first_index, self.log.entries(self.log.first_index, self.log.last_index))
        self.unloaded_index = min(restored.unloaded_index, self.log.last_index)
        """Up to here, even uncommitted entries may be only on disk, since the start hasn't loaded them."""
        self.log.forget(self.unloaded_index)

        if self.log.base_term > self.current_term:
            # The snapshot has entries that others committed in a term that this server hadn't saved yet. So it hasn't
            # voted or acknowledged anything in that term: both wait for the save.
            self.enter_term(self.log.base_term)
        if not log_agrees:
            # The server stopped after keeping an installed snapshot and before resetting its log, or before it had
            # saved entries that a snapshot of its own covers. The snapshot has all that was acknowledged.
            self.output.log_reset = LogReset(self.log.base_index, self.log.base_term)

    # Roles

    @abstractmethod
    def become_follower(self, term: int, leader_id: ServerId | None) -> None:
        """Convert to follower, in a later term or in this one."""

    @abstractmethod
    def become_candidate(self, *, leadership_transfer: bool = False) -> None:
        """Convert to candidate; begin with a pre-vote unless the leader itself asked for the election."""

    @abstractmethod
    def become_leader(self) -> None:
        """Convert to leader."""

    @abstractmethod
    def members_changed(self) -> None:
        """Use a configuration that has come into the log, or return to the one before."""

    @abstractmethod
    def choose_peers(self) -> None:
        """Say whom to exchange messages with."""

    # Term and vote

    def enter_term(self, term: int, voted_for: ServerId | None = None) -> None:
        """Enter a later term."""
        assert term > self.current_term, "the term would decrease"
        self.current_term = term
        self.voted_for = voted_for
        self.disk.hard_state_due = True

    def vote_for(self, candidate: ServerId) -> None:
        """Vote in the current term."""
        assert self.voted_for in (None, candidate), "a vote is never changed within a term"
        if self.voted_for is None:
            self.voted_for = candidate
            self.disk.hard_state_due = True

    def remember(self) -> None:
        """Note that this server has caught up: what it may have forgotten doesn't matter any more.

        This is saved together with the entries that make it true. No message has to wait for it.
        """
        self.may_have_forgotten = False
        self.lost_entry = None
        self.output.hard_state = HardState(self.current_term, self.voted_for)

    # Messages

    def send(self, to: ServerId, message: Message, *, urgent: bool = True) -> None:
        """Send a message that relies on nothing unsaved."""
        self.output.messages.append(Outgoing(to, message, urgent))

    def send_after_save(self, to: ServerId, message: Message) -> None:
        """Send a message once everything up to now is saved."""
        self.output.messages_after_save.append(Outgoing(to, message, urgent=True))

    def answer(self, to: ServerId, message: Message) -> None:
        """Send a message that relies on nothing but the current term and vote."""
        if self.disk.hard_state_is_saved:
            self.send(to, message)
        else:
            self.send_after_save(to, message)

    # The log

    @property
    def committed_in_term(self) -> bool:
        """Whether an entry of the current term is committed, so that the commit index is known to be fresh."""
        return self.log.term_at(self.commit_index) == self.current_term

    def append_to_log(self, term: int, entries: tuple[bytes, ...]) -> None:
        """Append entries and have them saved."""
        first_index = self.log.last_index + 1
        self.output.stretches.append(Stretch(first_index, term, entries))
        self.log.append(term, entries)
        if self._find_configurations(first_index, entries):
            self.members_changed()

    def truncate_log(self, last_index: int) -> None:
        """Drop all entries after ``last_index``."""
        assert last_index >= self.commit_index, "a committed entry would be dropped"
        self.log.truncate(last_index)
        self.disk.truncated(last_index)
        if self.configuration_index > last_index:
            while self.configuration_index > last_index:
                self._configurations.pop()
            self.configuration = self._configurations[-1].configuration
            self.members_changed()

    def reset_log(self, index: int, term: int, configuration: Configuration | None) -> None:
        """Drop all entries and continue after an installed snapshot, here and on disk.

        The snapshot has no configuration if the members never changed.
        """
        self.configuration = configuration or self._configurations[0].configuration
        self._configurations = [_ConfigurationEntry(index, self.configuration)]
        self.members_changed()
        self.log.reset(index, term)
        self.output.stretches.clear()
        self.output.log_reset = LogReset(index, term)
        self.disk.truncated(0)
        self.disk.covered(index)

    def compact_log(self, first_index_kept: int) -> None:
        """Drop entries that a snapshot on disk covers."""
        self.log.compact(first_index_kept)
        self.disk.covered(self.log.base_index)
        while len(self._configurations) > 1 and self._configurations[1].log_index <= self.log.base_index:
            del self._configurations[0]

    def advance_commit_index(self, index: int) -> None:
        """Note that everything up to ``index`` is committed."""
        assert index <= self.log.last_index, "committed past the end of the log"
        if index > self.commit_index:
            self.commit_index = index
        if index > self.known_commit_index:
            self.known_commit_index = index

    # The members

    @property
    def configuration_index(self) -> int:
        """The index of the entry with the present configuration; 0 if the members never changed.

        If the configuration came from a snapshot, this is only some index up to the snapshot's, and servers differ.
        """
        return self._configurations[-1].log_index

    @property
    def committed_configuration(self) -> Configuration:
        """The latest configuration that is committed."""
        return next(each for index, each in reversed(self._configurations) if index <= self.commit_index)

    @property
    def may_lead(self) -> bool:
        """Whether this server may campaign.

        "A server that is not part of its own latest configuration should still start new elections, as it might still
        be needed until the Cnew entry is committed" (thesis 4.2.2).
        """
        if self.lost_entry is not None:
            return False
        if not self.options.may_found and (self.may_have_forgotten or not self.log.last_index):
            return False  # Its members may be those with which the cluster began, and may be itself alone.
        return self.server_id in self.configuration.electors or self.server_id in self.committed_configuration.electors

    def _find_configurations(self, first_index: int, entries: Sequence[bytes]) -> bool:
        """Use the last configuration among new entries; return whether there is one."""
        is_found = False
        for index, entry in enumerate(entries, first_index):
            if entry.startswith(CONFIGURATION_KIND):
                self.configuration = Configuration.decode(entry)
                self._configurations.append(_ConfigurationEntry(index, self.configuration))
                is_found = True
        return is_found
