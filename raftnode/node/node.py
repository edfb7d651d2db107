"""One server's part in the cluster: Raft with a network, a disk and a clock, and an application on top.

The node changes only in its turns. Whatever happens is noted first: messages by the
:class:`~raftnode.network.inbox.Inbox`, finished saves by the saver, new work by calls such as :meth:`Node.submit`. A
turn takes all of it at once, so everything that arrived meanwhile shares one message per server, one flush and one
round of replies. :meth:`Node.turn` shows the order of the steps; a turn never waits.

* **Changes** are submitted in batches under this server's session (:mod:`raftnode.sessions`). The leader puts them into
  the log. Every server applies them, and this one's own replica yields their results.
* **Reads** wait for a barrier (:mod:`raftnode.node.read_barriers`).
* **Time** is carried by the log. When something is due, such as the expiry of a file, and no entry is in flight, the
  leader appends a tick.

What is sent never relies on a state that isn't on disk yet (:mod:`statemachine.interface.ready`).
"""

from __future__ import annotations

import random
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from typing import Final, NamedTuple, Protocol

from raftnode.attachments import NEEDS_ATTACHMENTS, ApplicationMessage, Attachments
from raftnode.cluster_clock import MISSED_US_MIN, ClusterClock
from raftnode.cluster_id import new_nonce
from raftnode.disk_tasks.disk_space import DiskSpace
from raftnode.disk_tasks.entry_reader import EntryReader
from raftnode.disk_tasks.log_end_recorder import keep_log_end
from raftnode.disk_tasks.repairer import Repairer
from raftnode.disk_tasks.reserve_sizer import StateTotals
from raftnode.disk_tasks.saved_clock import keep_clock, latest_time_us
from raftnode.disk_tasks.saver import DiskSpeed, Saver
from raftnode.disk_tasks.scrubber import Scrubber
from raftnode.disk_tasks.snapshot_keeper import SnapshotKeeper, load_at_start
from raftnode.network import codec
from raftnode.network.date_report import DateReport
from raftnode.network.inbox import Inbox, LinkChange
from raftnode.network.proposals import OPENS_SESSION, ProposalMessage, ProposalQuery, Proposals, ProposalStatus
from raftnode.node.catching_up import CatchingUp
from raftnode.node.commit_guard import CommitGuard
from raftnode.node.entry_gate import EntryGate
from raftnode.node.options import NodeOptions
from raftnode.node.peer_status import PeerStatus
from raftnode.node.read_barriers import BarrierPassed, ReadBarriers
from raftnode.pacing import Pacer
from raftnode.runtime import Runtime, Say
from raftnode.sessions.entries import HEADER_BYTES, version_of
from raftnode.sessions.log_appender import LogAppender
from raftnode.sessions.proposer import Proposer
from raftnode.sessions.replica import Machine, Replica
from raftnode.sessions.submissions import Submission
from raftnode.storage.recovery import Recovered
from raftnode.storage.storage import Storage
from raftnode.versions import FIRST_VERSION, ClusterVersion, require_supported
from statemachine.interface.configuration import Configuration
from statemachine.interface.events import (
    ChangeMembers,
    Event,
    OverlapReads,
    PeerConnected,
    PeerDisconnected,
    PeerWatching,
    Persisted,
    ReadBarrier,
    Receive,
    SnapshotReplaced,
    Timeout,
    TransferLeadership,
)
from statemachine.interface.messages import AppendEntries, ReadIndexResult, TimeoutNow
from statemachine.interface.ready import ChunkToSend, Outgoing, Ready
from statemachine.raft import Raft
from statemachine.state.disk import Restored, SnapshotMeta

APPLY_SLICE_US: Final = 4_000
"""How long entries are applied before the node looks at messages again."""
APPLY_COUNT: Final = 64
"""How many entries are fetched from the log at once."""
_NOT_FOR_RAFT: Final = (ApplicationMessage, DateReport, ProposalQuery, ProposalStatus)


class _Leader(NamedTuple):
    """A term and its leader, if that is known."""

    server_id: int | None
    term: int


class MessageSender(Protocol):
    """The part of a transport that a node uses."""

    def send(self, to: int, message: bytes, *, urgent: bool = False) -> bool:
        """Send a message now or soon; return False if it was dropped. Urgent messages overtake others."""

    def send_in_background(self, to: int, *parts: bytes) -> bool:
        """Send the parts as one message that all others overtake; return False if it was dropped."""

    def set_peers(self, addresses: Mapping[int, str], members_index: int) -> None:
        """Exchange messages with these servers, and with no others, from now on.

        The members last changed at ``members_index`` of the log.
        """

    def supported_version(self, server_id: int) -> int | None:
        """Return the highest cluster version that a server supports; None if it isn't connected."""

    def require_version(self, version: ClusterVersion) -> None:
        """Exchange messages only with servers that support this cluster version."""


class Application(Protocol):
    """The program that a node serves."""

    @property
    def waiting_bytes(self) -> int | None:
        """About how much the changes that have arrived will take in the log; None if there are none."""

    def next_batch(self) -> Submission:
        """Return these changes as one batch."""


class Node:
    """See the module's docstring. All methods are for the thread that takes the turns."""

    def __init__(  # noqa: PLR0915 - many are docstrings
        self,
        options: NodeOptions,
        storage: Storage,
        recovered: Recovered,
        machine: Machine,
        generator: random.Random,
        runtime: Runtime,
        transport: MessageSender,
        inbox: Inbox,
        wake: Callable[[], None],
        log: Say,
    ) -> None:
        """Restore what the disk had. ``wake`` asks for a turn; ``log`` records what an operator may want to know.

        Raises:
            SnapshotCorrupt, ValueError: the snapshot to start from is damaged.
            ReleaseTooOld: the data has a higher cluster version than the supported one.
        """
        self.options: Final = options
        self.inbox: Final = inbox
        self.wake: Final = wake
        self._runtime = runtime
        self._now_us = runtime.now_us
        self._storage = storage
        self._transport = transport
        self._log = log
        self.replica: Final = Replica(machine, options.versions[-1].number)
        if recovered.snapshot is not None:
            load_at_start(self.replica, storage.snapshots, recovered.snapshot)
        self._required_version = max(self.replica.version, _version_in(recovered))
        """Other servers have to support it, even while this one hasn't applied its log."""
        require_supported(self._required_version, options.versions[-1].number)
        if self._required_version != FIRST_VERSION:
            transport.require_version(self._required_version)
        self._version = FIRST_VERSION
        """The cluster version that transport and storage have been told of."""
        self._take_over_term = 0
        self._take_over_at_us = 0
        """When to replace the leader of that term if it still holds the cluster version back."""
        members = self.replica.members or options.configuration
        self.raft: Final = Raft(
            options.server_id, members, options.raft, generator, _restored(recovered), self._now_us()
        )
        self._are_peers_outdated = self.raft.configuration is not options.configuration
        """Whether the transport still has the list of members that it began with, which may lag behind the log."""
        if self._are_peers_outdated:
            self.raft.choose_peers()
        self.commit_guard: Final = CommitGuard(self.raft, recovered.commit)
        self.scrubber: Final = Scrubber(storage, options.scrub_period_us, log, runtime)
        self._entry_reader = EntryReader(self.raft, storage, self._step, self.scrubber.suspect, runtime)
        clock_us = latest_time_us(recovered, self.raft.log, self.replica, self._entry_reader.backwards())
        self.clock: Final = ClusterClock(self._now_us, clock_us)
        self._pacer = Pacer(self._now_us, runtime.busy_us)
        self._appender = LogAppender(self.raft, self.replica, self.clock, self._pacer, options.round_bytes_enough)
        self._proposer = Proposer(
            self.raft,
            self.replica,
            self._appender,
            new_nonce(generator, options.started_at_ms),
            self._send_proposals,
        )
        self._proposer.is_paused = self._version < options.versions[0]
        self.submissions: Final = self._proposer.submissions
        """This server's batches that have no result yet."""
        self._barriers = ReadBarriers()
        self.catching_up: Final = CatchingUp(self.raft, self.replica)
        self._saved: list[Ready] = []
        """What is on disk by now, but not yet reported to Raft."""
        self._saver = Saver(storage, self._saved.append, wake, self._disk_is_full, options.in_place_bytes_max, runtime)
        self._snapshots = SnapshotKeeper(
            self.raft,
            self.replica,
            storage,
            self._saver,
            self._step,
            log,
            _snapshot_log_bytes(options, generator),
            self._snapshot_installed,
            self._snapshot_lacks_room,
            self.scrubber.suspect,
            runtime,
        )
        self._repairer = Repairer(
            self.raft, self.replica, storage, self._saver, self._snapshots, self.scrubber, self._step, runtime
        )
        self._attachments: Attachments | None = None
        self._gate: EntryGate | None = None
        self._is_saturated = False
        self.disk_space: Final = DiskSpace(
            self.raft, storage, self._step, log, self._snapshots.free_disk, self._snapshots.shorten_log, runtime
        )
        self._followed = _Leader(server_id=None, term=0)
        """The leader and term of the last turn."""
        self._barrier_asked_of = _Leader(server_id=None, term=0)
        """The leader and term that were last asked for a barrier."""
        self._watching_flag = 0
        self.on_connected: Final[list[Callable[[int], None]]] = []
        self.on_date_report: Callable[[int, DateReport], None] = lambda _server_id, _report: None
        self.receivers: dict[int, Callable[[int, ApplicationMessage], None]] = {}
        """What handles each kind of the application's messages, other than those about attachments."""
        self._another_leads = runtime.signal()
        self.removed: Final = runtime.signal()
        """Set when this server isn't a member of the cluster any more, so that it should stop."""

    # For the application

    def attach(self, attachments: Attachments) -> None:
        """Let snapshots and entries refer to data outside of them. Call this before the first turn."""
        self._attachments = self._saver.attachments = self._snapshots.attachments = attachments
        self._gate = EntryGate(self.raft, self.disk_space, attachments, self._now_us, self.wake)

    def set_saturated(self, is_saturated: bool) -> None:
        """Note whether the backlog of unsaved attachments is too long to apply further entries.

        Slowing down the log isn't enough: entries may be compressed, or may have been saved before a restart.
        """
        if self._is_saturated and not is_saturated:
            self.wake()
        self._is_saturated = is_saturated

    @property
    def is_applying_paused(self) -> bool:
        """Whether committed entries have to wait until attachments are saved."""
        if not self._is_saturated or self.replica.is_halfway:
            return False
        # A leader with a full disk continues, since only applying deletes can free space.
        return not (self.raft.is_leader and self.disk_space.is_full)

    @property
    def is_left_behind(self) -> bool:
        """Whether this server can't save or apply what the others have committed, because its disk is full."""
        is_paused = self.is_applying_paused and self.replica.applied_index < self.raft.commit_index
        return self.disk_space.is_left_behind or (is_paused and self.disk_space.is_full)

    def send(self, to: int, message: ApplicationMessage | DateReport, *, is_background: bool = False) -> bool:
        """Send a message to the application of another server; return False if it was dropped."""
        clock_us = self.clock.now_us()
        flags = self.disk_space.own_flags()
        if is_background:
            assert isinstance(message, ApplicationMessage), "dates are never sent in the background"
            return self._transport.send_in_background(to, *codec.encode_in_parts(message, clock_us, flags))
        return self._transport.send(to, codec.encode(message, clock_us, flags))

    def measure_state_with(self, measure: Callable[[], StateTotals], count_changes: Callable[[], int]) -> None:
        """Size the reserve and schedule snapshots by the application's figures too.

        The log understates them: entries may copy data or be compressed, and a short one can have thousands of changes.
        """
        self._snapshots.measure_state_with(measure, count_changes)

    def would_snapshot_free_space(self) -> bool:
        """Return whether a snapshot would free enough disk space to be worth writing."""
        return self._snapshots.would_free_space()

    def count_uncovered_changes(self) -> int:
        """Count the changes since the last snapshot."""
        return self._snapshots.count_uncovered_changes()

    def request_snapshot(self) -> None:
        """Take a snapshot soon, whether or not one is due."""
        self._snapshots.request()

    async def retire_log(self) -> bool:
        """Continue the log in a new file, and recycle no earlier one. Return False if the disk is full."""
        return await self._saver.retire_log()

    def submit(self, submission: Submission) -> None:
        """Have every server apply a batch exactly once, however long that takes."""
        self.submissions.add(submission)
        self.wake()

    def takes_batch(self, waiting_bytes: int | None) -> bool:
        """Tell whether the next turn would ask the application for a batch, if this much has arrived."""
        is_due = waiting_bytes is not None and self._proposer.is_batch_due(waiting_bytes)
        return is_due and not self.disk_space.pauses_changes

    def withdraw(self, submission: Submission) -> bool:
        """Stop waiting for a batch. Return True if it was never proposed, so that it won't ever be applied."""
        return self.submissions.withdraw(submission)

    def read_barrier(self, passed: BarrierPassed) -> None:
        """Call ``passed`` when the applied state includes everything that any server has acknowledged by now."""
        self._barriers.add(passed)
        if self._barriers.is_due or self._now_us() >= self._pacer.rested_at_us:
            self.wake()

    def set_watching(self, is_watching: bool) -> None:
        """Choose whether to get every entry as soon as it is committed, instead of with the next heartbeat."""
        self._watching_flag = codec.WATCHING_FLAG if is_watching else 0
        if is_watching and not self.raft.is_leader:
            self.read_barrier(lambda: None)  # The request carries the flag, so the leader needn't wait for a heartbeat.

    def forget_barriers(self, given_up: set[BarrierPassed]) -> None:
        """Don't call these any more."""
        self._barriers.forget(given_up)

    @property
    def refuses_changes(self) -> bool:
        """Whether the leader has said that disks are full, so that changes would be refused."""
        return self.disk_space.refuses_changes

    @property
    def is_up_to_date_leader(self) -> bool:
        """Whether this server leads, and has applied everything that earlier leaders committed."""
        return self.raft.is_leader and self.raft.log.term_at(self.replica.applied_index) == self.raft.current_term

    @property
    def log_bytes(self) -> int:
        """The size of the log on disk."""
        return self._storage.log_bytes

    @property
    def disk_speed(self) -> DiskSpeed:
        """How long saves take."""
        return self._saver.speed

    @property
    def disk_wait_us(self) -> int:
        """How long the current save has been pending; 0 if there is none."""
        return self._saver.timer.waited_us

    def supported_version(self, server_id: int) -> int | None:
        """Return the highest cluster version that a server supports; None if it isn't connected to this one."""
        if server_id == self.options.server_id:
            return self.options.versions[-1].number
        return self._transport.supported_version(server_id)

    @property
    def has_caught_up_once(self) -> bool:
        """Whether all that was committed before this server's start is applied here. Its session comes after that."""
        return self.submissions.session != 0

    @property
    def members_index(self) -> int:
        """The log index that identifies the present members on all servers; 0 if the members never changed."""
        index = self.raft.configuration_index  # Raft doesn't know the index of an entry that a snapshot has replaced.
        return index if index > self.replica.applied_index else self.replica.members_index

    def change_members(self, target: Configuration) -> str | None:
        """Begin to change the members; return why that isn't possible now, if so. Only the leader can do it."""
        why = self.raft.why_no_change(target) or self.disk_space.why_attachments_would_be_lost(target.voters)
        if why is None:
            self._step(ChangeMembers(target))
        return why

    def transfer_leadership(self, server_id: int) -> str | None:
        """Begin to hand over to another server; return why that isn't possible, if so. Only the leader can do it."""
        voters = self.raft.configuration.voters
        if server_id not in voters:
            return f"server {server_id} has no vote, so it can't lead; these can: {', '.join(map(str, sorted(voters)))}"
        if not PeerStatus.as_seen_by(self.raft, server_id).alive:
            return f"server {server_id} doesn't answer the leader: start it first"
        self._step(TransferLeadership(server_id))
        return None

    async def hand_over(self, timeout_seconds: float) -> None:
        """Let another server lead before this one stops; wait until it does, or until the time is up."""
        if not self.raft.is_leader:
            return
        self._another_leads = self._runtime.signal()
        self._step(TransferLeadership())
        has_successor = not self.raft.accepts_submissions  # Raft begins no transfer unless another voter answers.
        if has_successor:
            await self._runtime.wait_until(self._another_leads, self._now_us() + round(timeout_seconds * 1e6))

    # Running

    def tasks(self) -> tuple[Callable[[], Awaitable[None]], ...]:
        """Return the tasks to run alongside the turns, until cancelled.

        They raise DiskFailed when the disk failed for good, and LogCorrupt if only a restart can repair the log.
        """
        return (
            self._saver.run,
            self.disk_space.run,
            self._entry_reader.run,
            *self._snapshots.tasks(),
            self.scrubber.scrub_regularly,
            self.scrubber.check_suspects,
            self._repairer.run,
            partial(keep_clock, self.clock, self.raft, self.commit_guard.commit_to_save, self._storage, self._runtime),
            partial(keep_log_end, self._storage, self._runtime),
            partial(self.catching_up.watch, self._runtime),
        )

    def deadline_us(self) -> int:
        """Return when the next turn is due if nothing happens before."""
        deadline_us = min(self.raft.deadline_us, self._proposer.deadline_us(self._now_us))
        if self._barriers.gathering and self._barriers.in_flight:
            return min(deadline_us, self._pacer.rested_at_us)
        return deadline_us

    def turn(self, application: Application) -> None:
        """Handle everything that has happened since the last turn, and everything that follows from it."""
        raft = self.raft
        barriers = self._barriers
        now_us = self._now_us()

        # Tell Raft what has happened.
        missed_us = self.clock.missed_us
        self._receive(now_us)
        if self.clock.missed_us != missed_us:
            # This server was suspended. Its clients may have given up and written newer data through another server,
            # so the application has to time out their requests before anything is proposed.
            self.wake()
            return
        if self._saved:
            self._report_saved(now_us)
        if raft.is_removed:
            self.removed.set()
        if (raft.leader_id, raft.current_term) != self._followed:
            self._notice_leader()
        if self._version.number < self.options.versions[-1].number:
            self._follow_version(now_us)
        is_rested = now_us >= self._pacer.rested_at_us
        if is_rested != raft.overlaps_reads:
            raft.step(OverlapReads(is_rested), now_us)

        # Add the application's new changes and reads.
        waiting_bytes = application.waiting_bytes
        if waiting_bytes is not None and self.takes_batch(waiting_bytes):  # The first test saves most turns a call.
            self._add_batch(application.next_batch(), now_us)
        self._proposer.propose(now_us)
        if barriers.behind_batches:
            barriers.give_up_late_batches(now_us)
        if barriers.gathering and not self._proposer.is_paused:
            self._ask_for_barrier(now_us)

        # Send and save. A small save completes at once, and reporting it may commit entries and produce more output.
        if raft.has_output:
            self._carry_out()
        while self._saved:
            self._report_saved(now_us)
            if raft.has_output:
                self._carry_out()

        has_applied = self._apply()
        if has_applied and (self.takes_batch(application.waiting_bytes) or self._proposer.has_more):
            self.wake()  # The next round can begin.
        if now_us >= self._pacer.charge_at_us:
            self._pacer.charge_work(now_us)

    def _step(self, event: Event) -> None:
        """Step an event of this server's own between turns; the next turn does what follows."""
        self.raft.step(event, self._now_us())
        self.wake()

    # The steps of a turn

    def _receive(self, now_us: int) -> None:
        for server_id, arrival in self.inbox.take():
            if isinstance(arrival, codec.Envelope):
                self._receive_message(server_id, arrival, now_us)
            elif arrival is LinkChange.REFUSED_AS_REMOVED:
                self._refused_as_removed()
            elif arrival is LinkChange.CONNECTED:
                self.raft.step(PeerConnected(server_id), now_us)
                for callback in self.on_connected:
                    callback(server_id)
                self._proposer.connected(server_id)
            else:
                self.raft.step(PeerDisconnected(server_id), now_us)
                self.disk_space.disconnected(server_id)
        if self._gate is not None and self._gate.held:
            for message in self._gate.release():
                self._receive_entries(message.leader_id, message, self._gate.reading_us, now_us)
        if self._gate is not None and self._gate.held_proposals:
            for sender in [*self._gate.held_proposals]:
                self._proposer.receive(sender, self._gate.admit_proposals(sender, Proposals(())))
        if now_us >= self.raft.deadline_us:
            self.raft.step(Timeout(self._saver.held_up_us), now_us)

    def _receive_message(self, sender: int, envelope: codec.Envelope, now_us: int) -> None:
        self.disk_space.hear(sender, envelope.flags & ~codec.WATCHING_FLAG)
        message = envelope.message
        gate = self._gate
        if isinstance(message, Proposals):
            # A sender that stood still without noticing proposes old changes. It learns the time before it tries again.
            is_old = envelope.clock_us < self.clock.now_us() - MISSED_US_MIN
            if not is_old or message.items[0].session == OPENS_SESSION:
                if gate is not None:
                    message = gate.admit_proposals(sender, message)
                self._proposer.receive(sender, message)
        elif isinstance(message, AppendEntries):
            if gate is not None:
                may_wait = bool(gate.held)
                for entry in message.entries:  # A call for each would slow down all changes.
                    may_wait |= entry[HEADER_BYTES : HEADER_BYTES + 1] == NEEDS_ATTACHMENTS
                if may_wait:
                    message = gate.admit(message, envelope.clock_us)
            self._receive_entries(sender, message, envelope.clock_us, now_us)
        elif isinstance(message, ReadIndexResult):
            self._receive_answer(sender, message, envelope.clock_us, now_us)
        elif isinstance(message, _NOT_FOR_RAFT):
            self._pass_on(sender, message)
        else:
            is_watching = (envelope.flags & codec.WATCHING_FLAG) != 0
            was_watching = sender in self.raft.watching
            if is_watching != was_watching:
                self.raft.step(PeerWatching(sender, is_watching), now_us)
            if self.raft.leader_id is None:
                self.clock.hear_voter(self.raft, message, envelope.clock_us, now_us)
            self.raft.step(Receive(sender, message), now_us)

    def _pass_on(self, sender: int, message: ApplicationMessage | DateReport | ProposalQuery | ProposalStatus) -> None:
        if isinstance(message, ProposalQuery):
            is_held = self._gate is not None and sender in self._gate.held_proposals
            if not is_held:
                self._proposer.receive_query(sender, message)
        elif isinstance(message, ProposalStatus):
            self._proposer.receive_status(message)
        elif isinstance(message, DateReport):
            self.on_date_report(sender, message)
        elif message.kind in self.receivers:
            self.receivers[message.kind](sender, message)
        elif self._attachments is not None:
            self._attachments.receive(sender, message)

    def _receive_entries(self, sender: int, message: AppendEntries, reading_us: int, now_us: int) -> None:
        if not self.commit_guard.admits(message):
            return
        last_term = self.raft.log.last_term
        self.raft.step(Receive(sender, message), now_us)
        self.clock.hear_leader(self.raft, message, reading_us, last_term, self.replica.clock_us)

    def _receive_answer(self, sender: int, message: ReadIndexResult, reading_us: int, now_us: int) -> None:
        """Pass on the answer to a barrier, and correct the cluster clock by the question that it belongs to.

        Paired with a later question, the reading would set the cluster clock back too far.
        """
        known_count = len(self.raft.output.barriers)
        self.raft.step(Receive(sender, message), now_us)
        for confirmed in self.raft.output.barriers[known_count:]:
            question = self._barriers.in_flight.get(confirmed.barrier)
            if question is not None:
                self.clock.hear_answer(self.raft, reading_us, question.asked_at_us)

    def _report_saved(self, now_us: int) -> None:
        """Tell Raft what is on disk now, and send the messages that had to wait for it."""
        saved = self._saved[:]
        self._saved.clear()
        for ready in saved:
            if ready.messages_after_save:
                self._send(ready.messages_after_save)
            if ready.must_save:
                if ready.stretches:
                    last = ready.stretches[-1]
                    persisted = Persisted(last.term, last.last_index, ready.hard_state)
                else:
                    persisted = Persisted(term=0, index=0, hard_state=ready.hard_state)
                self.raft.step(persisted, now_us)
                self.disk_space.check()
            if ready.chunks_received and any(received.chunk.done for received in ready.chunks_received):
                self._snapshots.received()

    def _notice_leader(self) -> None:
        leader = _Leader(self.raft.leader_id, self.raft.current_term)
        has_led = self._followed.server_id == self.options.server_id
        self._followed = leader
        self._proposer.leader_changed()
        if leader.server_id not in (None, self.options.server_id):
            self._another_leads.set()
        if self.raft.is_leader:
            self.clock.lead()
        self._log("leader", leader=leader.server_id, term=leader.term, role=self.raft.role.value)
        flush_us = max(self._saver.held_up_us, self._saver.speed.latest_us)
        if has_led and flush_us >= self.options.raft.election_timeout_us_max:
            seconds = round(flush_us / 1e6, 1)
            self._log("this server doesn't lead any more", why=f"its disk hangs: a flush has taken {seconds} s")
        if self.raft.votes_are_slow:
            self._log("no leader yet", why="disks are slow, and each vote waits for two saves")

    def _follow_version(self, now_us: int) -> None:
        """Act on a cluster version that has risen. As the leader, raise it if all members support a higher one.

        A leader first applies the entries of earlier terms, which may have raised it already.
        """
        raft = self.raft
        oldest = self.options.versions[0]
        version = self.replica.version
        if version != self._version:
            self._version = version
            self._transport.require_version(max(version, self._required_version))
            self._saver.upgrade_log()
            self._log("cluster version", number=version.number)
            self._proposer.is_paused = version.number < oldest.number
        if raft.leader_id is None or raft.log.term_at(self.replica.applied_index) != raft.current_term:
            return
        if raft.is_leader:
            servers = raft.configuration.members | raft.progress.keys()  # Removed ones may still get entries.
            supported = (each for each in self.options.versions if self._all_support(servers, each))
            target = max(supported, default=oldest)
            if version.number < target.number:
                self._appender.append_upgrade(target, now_us)
        elif self._proposer.is_paused and self._is_held_back(now_us):
            raft.step(Receive(raft.leader_id, TimeoutNow(raft.current_term)), now_us)  # Take over, and raise it.

    def _is_held_back(self, now_us: int) -> bool:
        """Return whether a leader of an earlier release waits for a missing member before it raises the version.

        Such a leader stays below our oldest version, but never at the first one. It may support the same highest
        version as we do, so the handshake doesn't identify it. But a leader of this release raises the version at
        once, so we wait and see.
        """
        raft = self.raft
        oldest = self.options.versions[0]
        if self._version == FIRST_VERSION or self.replica.applied_index < raft.known_commit_index:
            return False
        if self._take_over_term != raft.current_term:
            self._take_over_term = raft.current_term
            self._take_over_at_us = now_us + self.options.raft.election_timeout_us_max
        return now_us >= self._take_over_at_us and not self._all_support(raft.configuration.members, oldest)

    def _all_support(self, servers: Iterable[int], version: ClusterVersion) -> bool:
        return all((self.supported_version(server) or 0) >= version.number for server in servers)

    def _add_batch(self, batch: Submission, now_us: int) -> None:
        self.submissions.add(batch)
        if self.raft.overlaps_reads:
            return  # A barrier of their own answers reads sooner.
        if self._barriers.gathering and len(batch.payload) < self.options.round_bytes_enough and self._saver.is_fast:
            self._barriers.put_behind(batch, now_us)

    def _ask_for_barrier(self, now_us: int) -> None:
        is_due = self.raft.overlaps_reads or self._barriers.is_due
        if is_due and self.raft.leader_id is not None:
            self._barrier_asked_of = self._followed
            self.raft.step(ReadBarrier(self._barriers.begin(now_us)), now_us)

    def _refused_as_removed(self) -> None:
        if self.raft.may_have_forgotten:  # It may have been added later than the other server knows.
            return
        if self._are_peers_outdated:  # This turn updates them. If the refusal is true, it will be repeated.
            return
        self.removed.set()

    def _carry_out(self) -> None:
        """Send and save what Raft says, in this order."""
        ready = self.raft.ready()
        if ready.peers is not None:
            known = self.raft.configuration.addresses
            addresses = {server: known.get(server, "") for server in sorted(ready.peers)}
            self._transport.set_peers(addresses, self.members_index)
            self._are_peers_outdated = False
        if ready.messages:
            self._send(ready.messages)
        for chunk in ready.chunks_to_send:
            self._send_chunk(chunk)
        if ready.entries_to_read:
            self._entry_reader.read(ready.entries_to_read)
        if ready.messages_after_save or ready.must_save or ready.chunks_received:
            is_overlapping = False
            if self.raft.is_leader and self.raft.overlaps_reads and ready.stretches:
                # An earlier round may be committed during this flush, and its clients shouldn't wait for that.
                is_overlapping = ready.stretches[0].first_index > ready.commit_index + 1
            self._saver.save(ready, delays_others=is_overlapping)
        if ready.barriers or ready.barriers_failed:
            self._settle_barriers(ready)

    def _settle_barriers(self, ready: Ready) -> None:
        for number in ready.barriers_failed:
            self._barriers.fail(number)
        for confirmed in ready.barriers:
            self._barriers.confirm(confirmed.barrier, confirmed.read_index)
        if self._barriers.is_due and (ready.barriers or self._has_new_leader()):
            self.wake()

    def _has_new_leader(self) -> bool:
        """Tell whether a failed barrier can be asked for again at once: not of the leader that has just refused."""
        leader = _Leader(self.raft.leader_id, self.raft.current_term)
        return leader.server_id is not None and leader != self._barrier_asked_of

    def _apply(self) -> bool:
        """Apply what is committed, for a few milliseconds at most, and let reads pass that waited for it.

        Return whether anything was applied.
        """
        raft = self.raft
        replica = self.replica
        if raft.incoming is not None and not raft.incoming.complete:
            self._saver.overtake(replica.applied_index)
        if self._snapshots.installing:
            return False
        is_paused = self._is_saturated and self.is_applying_paused  # Testing the flag first saves a call.
        has_news = replica.applied_index < raft.commit_index and not is_paused
        is_replaying = has_news and not self.submissions.session
        if is_replaying and self._snapshots.is_outpaced and not replica.is_halfway:
            # Let the snapshot catch up, since nothing else slows down a backlog. No change is served anyway before
            # this server has a session.
            self._snapshots.check(0)
            return False
        if has_news:
            now_us = self._now_us()
            applied_bytes = self._apply_entries(now_us)
            self.clock.observe(replica.clock_us, now_us)
            if raft.is_leader:  # The stamp of the last entry tells when its round began.
                self._pacer.round_took(self.clock.now_us() - replica.clock_us, self._saver.speed.average_us)
            self._snapshots.check(applied_bytes)
            self.disk_space.check()
            is_version_low = self._version.number < self.options.versions[-1].number
            may_change_version = is_version_low and (raft.is_leader or replica.version != self._version)
            if replica.applied_index < raft.commit_index or may_change_version:
                self.wake()
        if self._barriers.confirmed or self._barriers.behind_batches:
            self._barriers.release(replica.applied_index)
        return has_news

    def _apply_entries(self, now_us: int) -> int:
        """Apply at least a part of one committed entry, and return the size of the entries that are finished."""
        raft = self.raft
        replica = self.replica
        until_us = now_us + APPLY_SLICE_US
        applied_bytes = 0
        was_halfway = replica.is_halfway
        while True:
            first_index = replica.applied_index + 1
            if replica.is_halfway:
                last_index = first_index
            else:
                last_index = min(raft.commit_index, first_index + APPLY_COUNT - 1)
            is_in_memory = first_index > raft.log.memory_base
            read = raft.log.entries if is_in_memory else self._entry_reader.committed
            for index, entry in enumerate(read(first_index, last_index), first_index):
                outcome = replica.apply(index, entry)
                if not replica.is_halfway:
                    applied_bytes += len(entry)
                if outcome is not None:
                    self._proposer.applied(outcome, now_us)
                if replica.applied_index == raft.commit_index:
                    return applied_bytes
                if self._now_us() >= until_us or (self._is_saturated and self.is_applying_paused):
                    return applied_bytes
                if replica.is_halfway:
                    break
                if was_halfway:  # Clients wait during a long entry, so they get a turn before the next one.
                    return applied_bytes

    # Sending

    def _send(self, messages: list[Outgoing]) -> None:
        clock_us = self.clock.now_us()
        flags = self.disk_space.own_flags() | self._watching_flag
        encoded_of = None
        data = b""
        for outgoing in messages:
            if outgoing.message is not encoded_of:  # Several servers get the same message.
                encoded_of = outgoing.message
                data = codec.encode(encoded_of, clock_us, flags)
            self._transport.send(outgoing.to, data, urgent=outgoing.urgent)

    def _send_proposals(self, to: int, message: ProposalMessage) -> None:
        self._transport.send(to, codec.encode(message, self.clock.now_us(), self.disk_space.own_flags()))

    def _send_chunk(self, wanted: ChunkToSend) -> None:
        data = self._snapshots.read_chunk(wanted)
        if data is None:
            self._step(SnapshotReplaced(wanted.to))
        else:
            flags = self.disk_space.own_flags() | self._watching_flag
            message = codec.encode(wanted.with_data(data), self.clock.now_us(), flags)
            self._transport.send_in_background(wanted.to, message)

    # What the disk's tasks report

    def _disk_is_full(self, why: str) -> None:
        self._log("the disk is full: changes wait until there is room", why=why)
        self._storage.remove_spares()

    def _snapshot_lacks_room(self, lacks_room: bool) -> None:
        self.disk_space.set_snapshot_lacks_room(lacks_room)

    def _snapshot_installed(self) -> None:
        """Go on from a snapshot that has replaced the replica's state."""
        if self.raft.log.last_index == self.replica.applied_index:  # It has replaced the log, too.
            self.clock.begin_at(self.replica.clock_us, self._now_us())
        self._proposer.restored()
        self.disk_space.check()
        self.wake()


def _restored(recovered: Recovered) -> Restored:
    """Return what Raft begins with."""
    snapshot = recovered.snapshot
    meta = SnapshotMeta(snapshot.index, snapshot.term, snapshot.size_bytes) if snapshot is not None else None
    return Restored(
        hard_state=recovered.hard_state,
        snapshot=meta,
        stretches=recovered.stretches,
        unloaded_index=recovered.unloaded_index,
        lost_entry=recovered.lost_entry,
    )


def _version_in(recovered: Recovered) -> ClusterVersion:
    """Return the highest cluster version in the log after the snapshot."""
    return max(
        (version_of(entry) for stretch in recovered.stretches for entry in stretch.entries), default=FIRST_VERSION
    )


def _snapshot_log_bytes(options: NodeOptions, generator: random.Random) -> int:
    """Vary the log size that leads to a snapshot, so that the servers don't all make theirs at the same time."""
    return int(options.snapshot_log_bytes * generator.uniform(0.8, 1.2))
