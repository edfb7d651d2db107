"""One server's consensus module: events in, output out.

:class:`Raft` changes only in :meth:`Raft.step`. An event says what happened, and when. :meth:`Raft.ready` then returns
everything that has to be done, once for a whole batch of events. The caller does it in the order that
:mod:`statemachine.interface.ready` gives, and steps a ``Timeout`` when :attr:`Raft.deadline_us` has come. There are no
ticks, so an idle server sleeps until it has something to do.

The parts::

    Raft              routes events and messages to the present role, and changes roles
      Core            what all roles share: term, vote, log, commit index, what is on disk
      Following       follows a leader, or waits for one
      Candidacy       pre-vote and vote
      Leadership      commits, reads, transfer; with Replication, which knows the progress of each follower

These hold after every step, and the lab's ``InvariantChecker`` checks them in tests and simulation: terms and the
commit index never decrease; a vote is never changed within a term; a committed entry is never overwritten.
"""

from __future__ import annotations

import random
from collections.abc import Mapping
from typing import Final, assert_never

from statemachine.interface.configuration import Configuration
from statemachine.interface.events import (
    ChangeMembers,
    EntriesRead,
    Event,
    HardState,
    LimitMemory,
    OverlapReads,
    PeerConnected,
    PeerDisconnected,
    PeerWatching,
    Persisted,
    ReadBarrier,
    Receive,
    SnapshotInstalled,
    SnapshotRefused,
    SnapshotReplaced,
    SnapshotTaken,
    Submit,
    Timeout,
    TransferLeadership,
)
from statemachine.interface.messages import (
    AppendEntries,
    AppendEntriesResult,
    Committed,
    InstallSnapshot,
    InstallSnapshotResult,
    Message,
    ReadIndex,
    ReadIndexResult,
    Removed,
    RequestVote,
    RequestVoteResult,
    ServerId,
    TimeoutNow,
)
from statemachine.interface.options import Options
from statemachine.interface.ready import Ready
from statemachine.roles.candidacy import Candidacy
from statemachine.roles.following import Following
from statemachine.roles.leader.leadership import Leadership
from statemachine.roles.leader.progress import Progress
from statemachine.roles.role import Role, RoleState
from statemachine.state import snapshots
from statemachine.state.core import Core
from statemachine.state.disk import Restored

_OF_LEADERS: Final = frozenset((AppendEntries, InstallSnapshot))


class Raft(Core):
    """A server's Raft. Callers may read the properties below and these attributes, and write none.

    ``server_id``, ``options``, ``now_us``; ``configuration``, ``configuration_index``, ``is_removed``;
    ``current_term``, ``voted_for``, ``may_have_forgotten``, ``lost_entry``; ``log``, ``commit_index``,
    ``known_commit_index``, ``snapshot``, ``incoming``; ``leader_id``, ``is_leader``.
    """

    def __init__(
        self,
        server_id: ServerId,
        configuration: Configuration,
        options: Options,
        generator: random.Random,
        restored: Restored,
        now_us: int,
    ) -> None:
        """Start as a follower with what the disk has.

        Args:
            server_id: This server.
            configuration: The members as of the snapshot. Without one, or if they hadn't changed by then, those with
                which the cluster began.
            options: Times and limits.
            generator: Draws election timeouts and numbers for reads. It must not repeat them after a restart.
            restored: What the disk has.
            now_us: The time on the clock that events will use.

        Raises:
            ValueError: The disk's contents contradict each other.
        """
        super().__init__(server_id, configuration, options, generator, restored, now_us)
        self._state: RoleState = Following(self, leader_id=None)
        # These two repeat what the role says, because the caller reads them many times for each event.
        self.leader_id: ServerId | None = None
        """The current term's leader, or None while it is unknown."""
        self.is_leader = False
        """Whether this server leads the current term, as far as it knows."""
        # The only voter has no leader to wait for. But after the loss of its disk, a server only knows the members with
        # which the cluster began. The cluster may have grown since, so its leader gets the usual time to call.
        if self.configuration.is_quorum({server_id}) and not self.may_have_forgotten:
            self.election_timer.hurry(now_us)

    # What the caller can read

    @property
    def role(self) -> Role:
        """This server's part in the current term."""
        return self._state.role

    @property
    def accepts_submissions(self) -> bool:
        """Whether Submit would be accepted: this server leads and isn't handing over."""
        return isinstance(self._state, Leadership) and self._state.transfer_target is None

    @property
    def persisted_index(self) -> int:
        """The log is on disk up to here."""
        return self.disk.persisted_index

    @property
    def hard_state_is_saved(self) -> bool:
        """Whether the current term and vote are on disk."""
        return self.disk.hard_state_is_saved

    @property
    def progress(self) -> Mapping[ServerId, Progress]:
        """What a leader knows of each other server; empty in other roles."""
        return self._state.replication.progress if isinstance(self._state, Leadership) else {}

    @property
    def round_number(self) -> int:
        """How many rounds of contact with its followers this leader has begun; 0 in other roles."""
        return self._state.replication.round_number if isinstance(self._state, Leadership) else 0

    @property
    def answering(self) -> list[ServerId]:
        """The followers that have answered this leader lately; empty in other roles."""
        return self._state.replication.answering() if isinstance(self._state, Leadership) else []

    def why_no_change(self, target: Configuration) -> str | None:
        """Return why the members can't be changed to these now; None if this server leads and can begin."""
        if not isinstance(self._state, Leadership):
            return "this server doesn't lead"
        return self._state.why_no_change(target)

    @property
    def forgetful(self) -> frozenset[ServerId]:
        """The servers whose votes don't count yet, as far as a candidate has heard."""
        return frozenset(self._state.forgetful) if isinstance(self._state, Candidacy) else frozenset()

    @property
    def awaited(self) -> frozenset[ServerId]:
        """The silent servers that a candidate waits for, because too few of the others have data."""
        return self._state.awaited if isinstance(self._state, Candidacy) else frozenset()

    @property
    def votes_are_slow(self) -> bool:
        """Whether election timeouts are longer than usual, because votes take long to save."""
        return self.election_timer.timeout_us > self.options.election_timeout_us_max

    @property
    def vote_save_us(self) -> int:
        """How long the last vote took to save; 0 while there is a leader."""
        return self.election_timer.vote_save_us

    # What the caller does

    @property
    def deadline_us(self) -> int:
        """When to step the next ``Timeout``."""
        return self._state.deadline_us

    def step(self, event: Event, now_us: int) -> None:  # noqa: C901 - one case for each event
        """Take one event that happened at ``now_us``. The next ready value has what follows from it."""
        if now_us > self.now_us:
            self.now_us = now_us
        match event:
            case Receive():
                self._receive(event.sender, event.message)
            case Submit():
                self._state.submit(event)
            case Persisted():
                self._persisted(event)
            case Timeout():
                self.disk.wait_us = event.disk_wait_us
                self._state.timeout()
            case ReadBarrier():
                self._state.read_barrier(event.barrier)
            case OverlapReads():
                self.overlaps_reads = event.is_enabled
            case EntriesRead():
                self._state.entries_read(event)
            case LimitMemory():
                last_index = min(event.last_index, self.commit_index, self.persisted_index)
                self.log.limit_memory(event.bytes_max, last_index)
            case SnapshotTaken():
                snapshots.snapshot_taken(self, event)
            case SnapshotInstalled() | SnapshotRefused():
                snapshots.finish_incoming(self, self.leader_id, event)
            case SnapshotReplaced():
                self._state.snapshot_replaced(event.to)
            case TransferLeadership():
                self._state.transfer_leadership(event.target)
            case ChangeMembers():
                self._state.change_members(event.target)
            case PeerConnected() | PeerDisconnected() | PeerWatching():
                self._peer_changed(event)
            case _:
                assert_never(event)

    @property
    def has_output(self) -> bool:
        """Whether :meth:`ready` may return something to do. Asking is cheaper than an empty ready value."""
        if isinstance(self._state, Leadership) and self._state.has_output:
            return True
        return self.disk.hard_state_due or not self.output.is_empty

    def ready(self) -> Ready:
        """Return everything that has to be done since the last call."""
        if isinstance(self._state, Leadership):
            self._state.add_output()
        ready = self.output
        self.output = Ready()
        ready.commit_index = self.commit_index
        if self.disk.hard_state_due:
            ready.hard_state = HardState(self.current_term, self.voted_for, self.may_have_forgotten)
            self.disk.save_hard_state(ready.hard_state, self.now_us)
        if ready.stretches:
            self.disk.save_entries(ready.stretches[-1])
        return ready

    def _peer_changed(self, event: PeerConnected | PeerDisconnected | PeerWatching) -> None:
        if isinstance(event, PeerConnected):
            self._state.peer_connected(event.server)
        elif isinstance(event, PeerDisconnected):
            self._state.peer_disconnected(event.server)
        elif not event.is_watching:
            self.watching.discard(event.server)
        else:
            self.watching.add(event.server)
            if isinstance(self._state, Leadership):
                self._state.replication.is_due = True

    def _persisted(self, event: Persisted) -> None:
        if event.hard_state is not None:
            took_us = self.disk.hard_state_saved(event.hard_state, self.now_us)
            if took_us is not None:
                if self.leader_id is None:
                    self.election_timer.vote_saved(took_us, self.now_us)
                self._state.hard_state_saved()
        if self.disk.entries_saved(event.term, event.index):
            self._state.entries_saved()

    # Roles

    def become_follower(self, term: int, leader_id: ServerId | None) -> None:
        """Convert to follower, in a later term or in this one."""
        if term > self.current_term:
            self.enter_term(term)
        if not isinstance(self._state, Following):
            self.election_timer.draw(self.now_us)
        if leader_id is not None:
            self.election_timer.leader_found(self.now_us)
        self._enter(Following(self, leader_id))

    def become_candidate(self, *, leadership_transfer: bool = False) -> None:
        """Convert to candidate; begin with a pre-vote unless the leader itself asked for the election."""
        candidacy = Candidacy(self)
        self._enter(candidacy)
        if leadership_transfer:
            candidacy.begin_election(leadership_transfer=True)
        else:
            candidacy.ask_for_pre_votes()

    def become_leader(self) -> None:
        """Convert to leader."""
        self.election_timer.leader_found(self.now_us)
        self._enter(Leadership(self))

    def members_changed(self) -> None:
        """Use the latest configuration in the log."""
        self._state.members_changed()
        self.choose_peers()

    def choose_peers(self) -> None:
        """Say whom to exchange messages with: all members, the leader, and the followers that a leader still tells."""
        peers = self.configuration.members | self.progress.keys()
        if self.leader_id is not None:
            peers |= {self.leader_id}
        self.output.peers = peers - {self.server_id}

    def _enter(self, state: RoleState) -> None:
        self._state.leave()
        had_removed = not self.progress.keys() <= self.configuration.members
        self._state = state
        self.leader_id = state.leader_id
        self.is_leader = isinstance(state, Leadership)
        if had_removed:
            self.choose_peers()

    # Messages

    def _receive(self, sender: ServerId, message: Message) -> None:
        """Apply the rules that all RPCs share, then hand the message to the role.

        "If RPC request or response contains term T > currentTerm: set currentTerm = T, convert to follower." "If
        AppendEntries RPC received from new leader: convert to follower" (Figure 3.1, Rules for Servers).
        """
        is_from_leader = type(message) in _OF_LEADERS
        if message.term > self.current_term and not self._keeps_term(message):
            self.become_follower(message.term, sender if is_from_leader else None)
        elif is_from_leader and message.term == self.current_term and sender != self.leader_id:
            assert not self.is_leader, "two leaders in one term"
            self.become_follower(message.term, sender)

        state = self._state
        match message:
            case AppendEntries():
                state.append_entries(sender, message)
            case AppendEntriesResult():
                state.append_entries_result(sender, message)
            case Committed():
                state.committed(sender, message)
            case ReadIndex():
                state.read_index(sender, message)
            case ReadIndexResult():
                state.read_index_result(sender, message)
            case RequestVote():
                state.request_vote(sender, message)
            case RequestVoteResult():
                state.request_vote_result(sender, message)
            case InstallSnapshot():
                state.install_snapshot(sender, message)
            case InstallSnapshotResult():
                state.install_snapshot_result(sender, message)
            case TimeoutNow():
                state.timeout_now(sender, message)
            case Removed():
                state.removed(sender, message)
            case _:
                assert_never(message)

    def _keeps_term(self, message: Message) -> bool:
        """Return whether a message of a later term leaves this server's term alone.

        A pre-vote only asks, and its grant names a term that hasn't begun (thesis 9.6). "If a server receives a
        RequestVote request within the minimum election timeout of hearing from a current leader, it does not update its
        term or grant its vote" (4.2.3), unless that leader is handing over.
        """
        if isinstance(message, RequestVote):
            return message.pre_vote or (self._state.hears_leader and not message.leadership_transfer)
        return isinstance(message, RequestVoteResult) and message.pre_vote and message.vote_granted
