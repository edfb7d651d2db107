"""A simulated server. Its disk and its clock survive a restart; everything else is recreated.

A server acts only through :meth:`SimulatedServer.soon` and ``at``, and when messages or requests arrive. While it is
paused, computing, or waiting for its disk, whatever arrives is kept for later, as a kernel does for a process. Actions
of an earlier process are dropped.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import cache, partial
from itertools import accumulate, cycle
from pathlib import Path
from random import Random
from typing import Any, TypeAlias, cast
from unittest.mock import patch

import attrs

from fileserver.model.access.users import ANONYMOUS, NO_RIGHTS, WITHOUT_USERS, Author, Rights
from fileserver.model.commands import Proposal, Result
from fileserver.model.versions import USER_LIFECYCLE_SINCE
from fileserver.server.backend.cluster_backend import ClusterBackend
from fileserver.server.backend.machine import PREVIOUS, SUPPORTED, StoreMachine, served_versions
from fileserver.server.backend.members import configuration_of
from fileserver.server.backend.pending_changes import PendingChanges
from fileserver.server.blobs.blob_store import BlobStore
from fileserver.server.blobs.messages import decode
from fileserver.server.directory import replay
from fileserver.server.directory.new_cluster import NewCluster, make_new_cluster
from fileserver.server.frontends.conversation import Conversation
from fileserver.server.frontends.line import LineConversation
from fileserver.server.frontends.memcached.conversation import MemcachedConversation
from fileserver.server.resources.compactor import Compactor
from fileserver.server.resources.eraser import Eraser
from fileserver.server.resources.indexer import index_history
from fileserver.server.resources.net_trimmer import net_trimmer_for
from fileserver.server.resources.pruner import pruner_for
from fileserver.server.resources.reclaimer import Reclaimer
from fileserver.server.resources.sealing import sealing_job_for
from fileserver.server.resources.small_sealing import SmallSealing
from fileserver.server.resources.user_dates import user_dates_for
from fileserver.server.service.access import AccessControl
from fileserver.server.service.batches import ChangeBatch
from fileserver.server.service.caller import Caller
from fileserver.server.service.scheduler import BUDGET_MAX
from fileserver.server.service.service import Service
from fileserver.store.formats.batches import Payload, blobs_in
from fileserver.store.meter import Meter
from fileserver.store.store import Store
from fileserver.store.tables.files.packing_limits import PackingLimits
from fileserver.store.tables.history.history import History
from lab.simulation.checks.consistency import ConsistencyChecker
from lab.simulation.checks.lost_majority import Log
from lab.simulation.checks.model import batch_in
from lab.simulation.checks.requests import Violation, in_one_piece
from lab.simulation.cluster.blob_files import BlobFiles, WatchedBlobs
from lab.simulation.cluster.damaged_view import DamagedView
from lab.simulation.cluster.disks import TimedDisk
from lab.simulation.cluster.runtime import SimulatedRuntime
from lab.simulation.cluster.simulated_disk import SimulatedCrash
from lab.simulation.cluster.simulated_time import Action
from lab.simulation.cluster.tcp import Channel
from lab.simulation.cluster.turns import Turns
from lab.simulation.cluster.wall_clocks import WallClocks
from lab.simulation.environment import Cluster, Environment, config_of
from lab.simulation.options import FaultKind, RunOptions
from lab.simulation.trace import REPORTS
from raftnode.attachments import ApplicationMessage
from raftnode.disk_tasks.snapshot_keeper import load_limit
from raftnode.network import codec, handshake
from raftnode.network.inbox import Inbox
from raftnode.node.node import APPLY_SLICE_US, Node
from raftnode.node.options import NodeOptions
from raftnode.sessions.replica import Machine
from raftnode.sessions.submissions import Lane, Submission
from raftnode.storage.errors import Corrupt, DiskFailed, DiskFull, LogCorrupt, SnapshotCorrupt, StorageError
from raftnode.storage.findings import Repair
from raftnode.storage.log_format import StorageIdentity
from raftnode.storage.recovery import Recovered
from raftnode.storage.storage import Storage
from raftnode.versions import FIRST_VERSION, ClusterVersion
from statemachine.interface.events import Stretch
from statemachine.interface.messages import Message

DIRECTORY = Path("/data")
REPLY_LATENCY_US = 200
RESULT_BYTES_MAX = 200
"""The size of a result in a snapshot, however large the files are."""
OPERATOR_TOKEN = b"operators-token"
STRANGER = Author(b"stranger", WITHOUT_USERS)
AS_OPERATOR = b"auth operator %b\r\n" % OPERATOR_TOKEN
USUAL_SLICE_FILES = Meter().slice_files
TICK_US = 1_000_000
STARVED_TICKS = 5
"""A scheduler that stays busy for longer is starving a client: no simulated workload takes this long."""
_DAMAGING_FAULTS = {FaultKind.ROT, FaultKind.DAMAGE}
AnyConnection: TypeAlias = Conversation[Any]

_WORK_US = (*[1] * 30, BUDGET_MAX)
"""What passes between readings of the work clock. Now and then a unit is slow, so queries and jobs are interrupted."""


class _AccessWithStranger(AccessControl):
    """Knows a client that ``anyone`` doesn't stand for, since simulated clusters let that user read everything."""

    def rights(self, caller: Caller) -> Rights:
        """Give the stranger no permissions once there are users, without taking its credential for a revoked one."""
        rights = super().rights(caller)
        return Rights.of(()) if rights is NO_RIGHTS and caller.author == STRANGER else rights


class _StrictLine(LineConversation):
    def crashed(self, error: Exception) -> None:
        """Fail the run. A real server would only close this connection."""
        raise error


class _StrictMemcached(MemcachedConversation):
    def crashed(self, error: Exception) -> None:
        """Fail the run. A real server would only close this connection."""
        raise error


class WatchedChanges(PendingChanges):
    """Batches must decode to what was put into them, since the model reads the same bytes."""

    def __init__(self, wall_clocks: WallClocks, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._wall_clocks = wall_clocks

    def _submission(self, batch: ChangeBatch, lane: Lane, since_us: int) -> Submission:
        submission = super()._submission(batch, lane, since_us)
        proposals, _ = batch_in(submission.payload)
        if [*map(_meaning, proposals)] != [*map(_meaning, batch.proposals)]:
            raise Violation(f"{batch.proposals} is read back as {proposals}")
        return submission

    def _encode(self, batch: ChangeBatch) -> bytes:
        payload = super()._encode(batch)
        _, date_us = batch_in(payload)
        if date_us and not self._wall_clocks.is_about_now(date_us):
            raise Violation(f"a batch has the date {date_us} at {self._wall_clocks.true_us()}")
        return payload

    def _applied(self, batch: ChangeBatch, results: Sequence[Result]) -> None:
        if len(results) > len(batch.proposals):
            raise Violation(f"{len(batch.proposals)} proposals have {len(results)} results")
        super()._applied(batch, results)


def _meaning(proposal: Proposal) -> tuple[object, ...]:
    """Return a proposal without the differences between its forms in the log."""
    commands = [*map(in_one_piece, proposal.commands)]
    staged = None
    if proposal.staged is not None:
        sizes = proposal.staged.sizes if proposal.is_transaction else None
        staged = proposal.staged.number, sizes
    return commands, proposal.once, proposal.is_transaction, proposal.author or ANONYMOUS, staged


@cache
def _refuses(cluster_id: int, others_cluster_id: int) -> bool:
    """Ask the product's handshake, since the simulated network has no connections."""
    ours = handshake.Hello(cluster="simulated", server_id=1, cluster_id=cluster_id)
    theirs = attrs.evolve(ours, server_id=2, cluster_id=others_cluster_id)
    return handshake.refusal_reason(theirs, ours, {2}) is not None


class WatchedNode(Node):
    """A node that is checked in every turn."""

    def __init__(self, cluster: Cluster, *arguments: Any, **named_arguments: Any) -> None:
        """Take the arguments of a node, too."""
        self._cluster = cluster
        self.check_saving: Callable[[Sequence[Stretch]], None] = lambda _runs: None
        super().__init__(*arguments, **named_arguments)

    def _carry_out(self) -> None:
        if self.raft.output.stretches:
            # The server may crash while it saves entries that the disk then keeps, and never load them again.
            self._cluster.raft_checker.stepped(self.raft)
        self.check_saving(self.raft.output.stretches)
        super()._carry_out()

    def _apply(self) -> bool:
        # Once entries are applied, they may be dropped from memory, and can't be checked any more.
        self._cluster.raft_checker.stepped(self.raft)
        self._cluster.durability.stepped(self.raft)
        return super()._apply()


class WatchedMachine:
    """A machine that reports every entry to the consistency checker, and takes some time for each."""

    def __init__(self, server: SimulatedServer, machine: Machine, store: Store) -> None:
        """``store`` holds the machine's state."""
        self._machine = machine
        self._store = store
        self._server = server
        self._consistency = server.consistency
        self.next_deadline_us = self._machine.next_deadline_us
        self.upgrade = self._machine.upgrade
        self.results_to_keep = self._machine.results_to_keep
        self.unpack_results = self._machine.unpack_results
        self.snapshot = self._machine.snapshot
        self.unload = self._machine.unload
        self.begin_restore = self._machine.begin_restore

    def apply(self, clock_us: int, session: int, payload: Payload) -> Sequence[Result] | None:
        """See Machine. Some runs pause after every few files, and each server does so in other places."""
        work_us = self._server.apply_us
        meter = self._store.meter
        if self._server.environment.options.halfway:
            meter.slice_files = 1 + self._server.server_id % 3
            meter.slice_steps = 300
        if self._store.is_halfway:  # Smaller slices don't make the same batch more work.
            work_us = work_us * meter.slice_files // USUAL_SLICE_FILES
        self._server.work_us += work_us
        start = payload.tell()
        batch = payload.read()
        payload.seek(start)
        results: Sequence[Result] | None = self._machine.apply(clock_us, session, payload)
        self._damage_checkpoint()  # Hashing can begin during a pause.
        if results is None:
            if self._server.rng.random() < self._server.environment.options.halfway / 4:
                self._server.work_us += APPLY_SLICE_US  # This ends the turn.
                self._server.interrupted_us += APPLY_SLICE_US
            return None
        server = self._server
        index = server.node.replica.applied_index + 1
        self._consistency.model.cluster_version = self._store.cluster_version
        self._consistency.model.is_net_on = bool(self._store.net.setting_us)
        self._consistency.applied(index, clock_us, session, batch, results)
        if self._consistency.clocks_are_true:
            self._consistency.model.users.check_not_early(server.environment.wall_clocks.latest_us())
        server.cluster.blobs.uses(index, blobs_in(batch))
        self._check_state(index)
        return results

    def _damage_checkpoint(self) -> None:
        server = self._server
        checkpoint = self._store.checkpoint
        if checkpoint is not None and checkpoint.name == server.checkpoint_to_damage:
            server.checkpoint_to_damage = None
            view = DamagedView(checkpoint.view, server.rng, self._consistency.blob_bytes)
            server.damaged_views[checkpoint.name] = view
            self._store.checkpoint = attrs.evolve(checkpoint, view=cast("Any", view))

    def pack_results(self, results: Sequence[Result]) -> bytes:
        """See Machine."""
        packed = self._machine.pack_results(results)
        if len(packed) > RESULT_BYTES_MAX * (len(results) + 1):
            raise Violation(f"{len(results)} results take {len(packed)} bytes in a snapshot")
        return packed

    def begin_to_advance(self, clock_us: int) -> bool:
        """See Machine. Now and then claim that there is more to do, so that entries are applied in several steps."""
        if self._server.rng.random() < self._server.environment.options.halfway:
            return False
        return self._machine.begin_to_advance(clock_us)

    def advance(self, clock_us: int) -> None:
        """See Machine."""
        self._server.work_us += self._server.apply_us
        self._machine.advance(clock_us)
        index = self._server.node.replica.applied_index + 1
        self._consistency.model.cluster_version = self._store.cluster_version
        self._consistency.model.is_net_on = bool(self._store.net.setting_us)
        self._consistency.time_came(index, clock_us)
        self._check_state(index)

    def _check_state(self, index: int) -> None:
        """Compare the whole state, but not after every entry: reading it completes what the store had put off."""
        server = self._server
        self._consistency.past.applied(index, self._store.history, is_purging=bool(self._store.purges.pending))
        if any(staged.session not in server.node.replica.sessions for staged in self._store.stagings.staged()):
            raise Violation(f"server {server.server_id} keeps an upload of a session that has ended")
        server.cluster.blobs.applied(index, self._store)
        if index % server.environment.options.state_checked_every == 0:
            self._consistency.state_is(server.server_id, index, self._store, server.node.replica.history)

    def end_session(self, session: int) -> None:
        """See Machine."""
        self._machine.end_session(session)
        index = self._server.node.replica.applied_index + 1
        self._consistency.session_ended(index, session)
        self._server.cluster.blobs.session_ended(index, self._store)


class SimulatedServer:
    """See the module's docstring. Fulfils :class:`lab.simulation.cluster.runtime.Host`."""

    storage: Storage
    node: WatchedNode
    store: Store
    machine: Machine
    blobs: BlobStore
    backend: ClusterBackend
    service: Service
    runtime: SimulatedRuntime
    has_known_leader: bool
    """Whether it has known a leader since its last start."""
    interrupted_us: int = 0
    """The time that the simulator has added to end turns in the middle of an entry. Real servers don't spend it."""
    _turns: Turns
    _busy_ticks: float
    """For how many ticks the scheduler has had turns to give without a break, apart from `interrupted_us`."""

    def __init__(
        self,
        environment: Environment,
        server_id: int,
        servers: Mapping[int, SimulatedServer],
        restart: Callable[[SimulatedServer], None],
    ) -> None:
        """Prepare a server with an empty disk.

        ``servers`` are those of its cluster, and will include it. ``restart`` is called when it has ended, or couldn't
        start, and should start it again after a while.
        """
        self.environment = environment
        self.cluster = environment.cluster
        """The one that its files belong to."""
        self._cluster_id = 0
        """The product's id of that cluster, as far as the server knows it."""
        self.server_id = server_id
        self._servers = servers
        self._restart = restart
        self.disk = self.make_disk(environment.seed * 100 + server_id)
        self.blob_files = BlobFiles(self)
        self.rng = Random(f"server {environment.seed} {server_id}")
        self.clock = environment.clocks.add(start_us=self.rng.randrange(1_000_000_000))
        self.boots = 0
        self.up = False
        self.has_left = False
        """Whether the server has stopped because it is no longer a member."""
        self.is_replaced = False
        """Whether the server has met its cluster's successor, and so refuses to start from its directory."""
        self.retired: str | None = None
        """Why it will never start again."""
        self.has_rot = False
        """Whether its disk was damaged, so that it may have lost entries."""
        self.has_new_disk = False
        """Whether its disk was exchanged since it ended."""
        self.options: RunOptions = environment.options
        """Its own settings, which it reads when it starts."""
        self.release = self._draw_first_release()
        """The highest cluster version that it supports when it next starts."""
        self._required_version = FIRST_VERSION
        self.checkpoint_to_damage: bytes | None = None
        self.damaged_views: dict[bytes, DamagedView] = {}
        """By the name of their checkpoint, since the last start."""
        self.busy_us = 0
        self.thread_delay_us = 0
        self.apply_us = environment.options.apply_us
        """The processor time that it takes to apply an entry."""
        self._is_new = environment.options.founders
        self.ready_us = 0
        """When it can act again: it is paused, computing, or waiting for its disk."""
        self._threads_done_us = 0
        self._disk_done_us = 0
        """When its disk and its processor are done."""
        self._backlog: list[Action] = []
        self._updated: deque[AnyConnection] = deque()
        self._clients: dict[AnyConnection, Callable[[bytes], None]] = {}
        self._messages: list[tuple[int, bytes]] = []
        """Messages that wait for the next turn, with their senders."""
        self._arrivals: list[tuple[AnyConnection, bytes]] = []
        """Data from clients that wasn't handled yet."""

    # What it is made of; tests replace parts

    def make_disk(self, seed: int) -> TimedDisk:
        """Return an empty disk."""
        return TimedDisk(seed)

    def make_machine(self, store: Store) -> Machine:
        """Return the application for a run of this server."""
        return WatchedMachine(self, StoreMachine(store), store)

    def make_runtime(self) -> SimulatedRuntime:
        """Return the clock and the tasks for a run of this server."""
        return SimulatedRuntime(self)

    @property
    def work_us(self) -> int:
        """How long the current action has kept the processor busy."""
        return self.clock.charged_us

    @work_us.setter
    def work_us(self, work_us: int) -> None:
        self.clock.charged_us = work_us

    @property
    def _name(self) -> str:
        return f"server {self.server_id}"

    @property
    def directory(self) -> Path:
        """The directory of its files."""
        return DIRECTORY / str(self.server_id)

    @property
    def is_leader(self) -> bool:
        """Whether it runs and believes that it leads."""
        return self.up and self.node.raft.is_leader

    @property
    def has_old_files(self) -> bool:
        """Whether its files belong to a cluster of which a majority is lost."""
        return self.cluster is not self.environment.cluster

    @property
    def is_abandoned(self) -> bool:
        """Whether its files belong to a cluster that was given up, although a majority of it has come back."""
        return self.cluster in self.environment.abandoned

    @property
    def consistency(self) -> ConsistencyChecker:
        """The checker of what it applies."""
        return self.environment.abandoned.get(self.cluster, self.environment).consistency

    @property
    def cluster_id(self) -> int:
        """What it says in its handshakes, also after a restart. 0 if it doesn't know."""
        if self.up:
            self._cluster_id = self.node.replica.cluster_id or self._cluster_id
        return self._cluster_id

    def refuses(self, other: SimulatedServer) -> bool:
        """Return whether it won't talk to a server.

        An erased server joins whichever cluster reaches it first. Simulated operators see to it that the new one does.
        """
        is_kept_away = other.is_abandoned and not self.cluster_id
        return is_kept_away or _refuses(self.cluster_id, other.cluster_id) or other.release < self._required_version

    def hello(self) -> handshake.Hello:
        """Return what it says about clusters in its handshakes."""
        ended_ids = list(self.node.replica.predecessors)
        if self.is_replaced:
            ended_ids.append(self.cluster_id)
        ended = " ".join(map(str, ended_ids))
        return handshake.Hello(cluster="", server_id=self.server_id, cluster_id=self.cluster_id, ended_clusters=ended)

    def peers_in_reach(self) -> list[SimulatedServer]:
        """Return the members of its cluster with which it could complete a handshake now."""
        members = self.node.raft.configuration.members
        return [other for other in self.others_up() if other.server_id in members and self._can_reach(other)]

    def _can_reach(self, other: SimulatedServer) -> bool:
        both_are_ready = max(self.ready_us, other.ready_us) <= self.environment.loop.now_us
        links = {(self.server_id, other.server_id), (other.server_id, self.server_id)}
        return both_are_ready and links.isdisjoint(self.environment.network.cut)

    def meet(self, other: SimulatedServer) -> None:
        """Hear a server's hello. If that ends the cluster, tell the peers and stop."""
        if self.up and other.up and not self.is_replaced and handshake.ends(other.hello(), self.hello()):
            self.is_replaced = True
            self.announce_end()
            self.crash("its cluster has been replaced", power_cut=False)

    def announce_end(self) -> None:
        """See :meth:`raftnode.network.transport.Transport.announce_end`."""
        for peer in self.peers_in_reach():
            peer.meet(self)

    def is_damaged_at(self, checkpoint: bytes) -> bool:
        """Return whether it has hashed a damaged file at this checkpoint."""
        return checkpoint in self.damaged_views and self.damaged_views[checkpoint].is_damaged

    @property
    def has_pending_changes(self) -> bool:
        """Whether it has submitted changes whose outcome it doesn't know yet."""
        return len(self.node.submissions) > 0

    # Doing things in time

    def soon(self, action: Action) -> None:
        """See Host."""
        self.at(0, action)

    def at(self, true_us: int, action: Action) -> None:
        """See Host."""
        boots = self.boots
        self.environment.loop.at(true_us, lambda: self._perform(boots, action))

    def blocking_call(self, function: Callable[[], object], done: Callable[[object], None]) -> None:
        """See Host. The call happens either at the beginning or at the end of the time that it takes."""
        early = self.rng.random() < 0.5
        wait_us = 0 if early else max(self.rng.randrange(1, 2 * self.disk.flush_us_max), self.disk.flush_us_min)

        def call() -> None:
            self.disk.spent_us = 0
            try:
                result = function()
            except (StorageError, OSError, ValueError) as error:
                result = error
            spent_us, self.disk.spent_us = self.disk.spent_us, 0
            self._in_thread(spent_us if early else 0, lambda: done(result))

        self._in_thread(wait_us, call)

    def _in_thread(self, duration_us: int, then: Action) -> None:
        end_us = self.environment.loop.now_us + duration_us
        self._threads_done_us = max(self._threads_done_us, end_us)
        self.at(end_us, then)

    @property
    def calls_done_us(self) -> int:
        """When the blocking calls that have begun will have ended, in threads and in place."""
        return max(self._threads_done_us, self._disk_done_us)

    def _perform(self, boots: int, action: Action) -> None:
        if boots != self.boots or not self.up:
            return
        if self._backlog or self.environment.loop.now_us < self.ready_us:
            if not self._backlog:
                self._catch_up_later()
            self._backlog.append(action)
            return
        self._do(action)

    def _catch_up_later(self) -> None:
        boots = self.boots
        self.environment.loop.at(self.ready_us, lambda: self._catch_up(boots))

    def _catch_up(self, boots: int) -> None:
        """Perform the actions that were kept."""
        backlog = self._backlog
        done = 0
        while boots == self.boots and self.up and done < len(backlog):
            if self.environment.loop.now_us < self.ready_us:
                del backlog[:done]
                self._catch_up_later()
                return
            self._do(backlog[done])
            done += 1
        if boots == self.boots:
            backlog.clear()

    def _do(self, action: Action) -> None:
        """Perform an action. If it raises what ends a real server, end this one."""
        try:
            action()
        except SimulatedCrash:
            self.crash("in the middle of a call", power_cut=True)
        except DiskFailed as error:
            self.crash(f"disk failed: {error}", power_cut=False)
        except LogCorrupt as error:
            self._report_damage(str(error))
            self.crash(f"log damaged: {error}", power_cut=False)
        else:
            # The server does nothing else while it computes, or waits for a flush made in place.
            spent_us = self.disk.spent_us + self.work_us
            if spent_us:
                self.busy_us += self.work_us
                self.disk.spent_us = self.work_us = 0
                self._disk_done_us = self.environment.loop.now_us + spent_us
                self.ready_us = max(self.ready_us, self._disk_done_us)

    def pause(self, duration_us: int) -> None:
        """Stop it as SIGSTOP does."""
        self.ready_us = max(self.ready_us, self.environment.loop.now_us + duration_us)
        self._report_pause()

    def resume(self) -> None:
        """End a pause. The server still waits for its disk."""
        ready_us = max(self._disk_done_us, self.environment.loop.now_us)
        if self.ready_us > ready_us:
            self.ready_us = ready_us
            self._report_pause()
            self._catch_up_later()

    def _report_pause(self) -> None:
        self.environment.watcher.paused(self.environment.loop.now_us, self.server_id, self.ready_us)

    # Its life

    def start(self) -> None:
        """Start from what is on disk, unless that is damaged or the disk is full."""
        assert not self.up, "it runs already"
        if self.is_replaced:
            return
        self.boots += 1
        self.has_known_leader = False
        self.ready_us = self._disk_done_us = self._threads_done_us = self.environment.loop.now_us
        self.work_us = 0
        self._backlog.clear()
        self._arrivals.clear()
        self._messages.clear()
        self.damaged_views.clear()
        self._required_version = FIRST_VERSION
        if self.release != self.final_release and self.boots > 1 and self.rng.random() < 0.7:
            self.release = self.final_release
        try:
            self._recover()
        except SimulatedCrash:
            self._end(power_cut=True)
        except (DiskFull, DiskFailed) as error:
            self._end(power_cut=False)
            self.environment.tell("no start", self._name, str(error))
            self._restart(self)
        except Corrupt as error:
            self._end(power_cut=False)
            self.retired = str(error)
            self._report_damage(str(error))
        else:
            self.disk.spent_us = 0
            self.up = True
            self._start_tasks()
            self._report_start()

    def _start_tasks(self) -> None:
        """Start the background tasks that this run's load needs. Their order affects what a seed does."""
        load = self.environment.load
        reclaimer = Reclaimer(self.store, self.node, self.runtime, self._log, self.blobs.has_migrated)
        pruner = pruner_for(self.service, self.node, self.runtime, self.backend.date)
        eraser = Eraser(self.store, self.node, self.storage, self.runtime, self._log)
        compactor = Compactor(
            self.service, self.runtime.signal, self.runtime.sleep, lambda: self.node.is_up_to_date_leader
        )
        tasks = [*self.node.tasks(), *self.blobs.tasks()]
        if load.big:
            tasks += reclaimer.tasks()
        if self.server_id % 2:  # The other servers sort only what their searches need, and have to agree.
            tasks.append(partial(index_history, self.store, self.runtime.sleep))
        if load.edits:
            tasks.append(compactor.run)
        if load.medium:
            memory_bytes = self.environment.options.blobs.memory_bytes
            sealing = sealing_job_for(self.store, self.node, self.blobs, self.runtime, memory_bytes)
            headroom = self.backend.headroom
            small = SmallSealing(self.store, sealing, headroom, self.runtime.sleep, memory_bytes, idle_polls=2)
            tasks += [*sealing.tasks(), headroom.run, small.run]
        exchange_dates = partial(self.backend.date_exchange.run, self._log)
        tasks += [self.backend.watch, exchange_dates, self._run_turns, self._run_ticks, self._leave_when_removed]
        if load.verifiers:
            tasks += [self.backend.comparison.run, self._stop_if_different]
        if load.keepers:
            tasks += [pruner.run, eraser.run]
        if load.users and self.release.number >= USER_LIFECYCLE_SINCE:
            tasks.append(user_dates_for(self.service, self.node, self.runtime, self.backend.date).run)
        if self.environment.options.net_age_us:
            budget = self.backend.net_budget
            trimmer = net_trimmer_for(self.store, budget, self.node, self.runtime, self.backend.date, self._log)
            tasks += [budget.run, trimmer.run]
        if self.environment.options.faults:  # Other runs are scenarios, which count and filter their messages.
            tasks.append(self._exchange_digests)
        for task in tasks:
            self.runtime.start(task)

    def _wall_clock(self) -> Callable[[], int]:
        """Return the wall clock for this boot. It is only wrong where the product promises to notice that."""
        environment = self.environment

        def may_jump() -> bool:
            return self.store.dates.date_us > 0 and bool(environment.options.faults or environment.load.keepers)

        # Runs without faults are scenarios, which may change the members by themselves.
        faults = {*environment.options.faults}
        model = environment.consistency.model
        keeps_members = bool(faults) and not faults & {FaultKind.MEMBERS, FaultKind.RECOVERY}
        is_outvoted = keeps_members and environment.options.servers >= 3 and model.date_offset_us is not None
        return environment.wall_clocks.boot(self.server_id, is_outvoted=is_outvoted, may_jump=may_jump)

    async def _exchange_digests(self) -> None:
        await self.backend.digest_exchange.run_until_outvoted()
        raise Violation(f"server {self.server_id} stops as outvoted, although its log is sound")

    async def _stop_if_different(self) -> None:
        await self.backend.comparison.differs.wait()
        if not any(map(self.is_damaged_at, self.damaged_views)):
            raise Violation(f"server {self.server_id} stops after a comparison, although its files are sound")
        self.soon(partial(self.crash, "differs from the others", power_cut=False))

    async def _leave_when_removed(self) -> None:
        node = self.node
        await node.removed.wait()
        self.soon(self._leave)

    def _leave(self) -> None:
        self.has_left = True
        self.crash("left the cluster", power_cut=False)

    def _report_start(self) -> None:
        environment = self.environment
        raft = self.node.raft
        environment.tell("start", self._name, f"run {self.boots}")
        environment.watcher.started(environment.loop.now_us, self.server_id)
        self.cluster.raft_checker.started(raft)
        admits_loss = self.has_rot and raft.may_have_forgotten
        self.cluster.durability.started(raft, may_forget=admits_loss or self.has_new_disk)
        self.blob_files.check_durable()
        self.has_new_disk = False
        for other in self.others_up():
            other.soon(partial(other.node.inbox.connected, self.server_id))

    def others_up(self) -> list[SimulatedServer]:
        """Return the other servers that run."""
        return [other for other in self._servers.values() if other is not self and other.up]

    def _report_damage(self, why: str) -> None:
        self.environment.tell("refusal", self._name, why)
        if not self.has_rot:
            raise Violation(f"server {self.server_id} takes a crash for damage: {why}")

    def _draw_packing_limits(self) -> PackingLimits:
        if not self.options.packs_files:
            return PackingLimits()
        rng = Random(f"packing {self.environment.seed} {self.server_id} {self.boots}")
        return PackingLimits(
            unpacked_min=rng.choice((0, 0, 5)),
            unpacked_max=rng.choice((0, 0, 5, 1000)),
            page_files=rng.choice((2, 3, 8)),
        )

    def _scrub_period_us(self) -> int:
        """Return the period for this boot. Where files get damaged, a repair or the next start may come first."""
        if not _DAMAGING_FAULTS & {*self.options.faults}:
            return 3600 * TICK_US
        rng = Random(f"scrubbing {self.environment.seed} {self.server_id} {self.boots}")
        return rng.choice((1, 3, 60)) * TICK_US

    def _recover(self) -> None:
        environment = self.environment
        self.runtime = self.make_runtime()
        self._turns = Turns(self.runtime)
        distrusted: list[Path] = []
        while True:
            self.storage, recovered = self._open_storage(distrusted)
            history = History(self.options.history_bytes, self.options.history_changes)
            self.store = Store(
                history, packing=self._draw_packing_limits(), first_net_age_us=environment.options.net_age_us
            )
            self.machine = self.make_machine(self.store)
            try:
                self.node = WatchedNode(
                    self.cluster,
                    NodeOptions(
                        server_id=self.server_id,
                        configuration=configuration_of(self.cluster.first_members),
                        # After a recovery, cluster.json has "new_cluster": false.
                        raft=attrs.evolve(self.options.raft, may_found=not self.cluster.earlier_log),
                        snapshot_log_bytes=self.options.snapshot_log_bytes,
                        round_bytes_enough=self.options.round_bytes_enough,
                        in_place_bytes_max=self.options.in_place_bytes_max,
                        scrub_period_us=self._scrub_period_us(),
                        versions=served_versions(self.release.number),
                    ),
                    self.storage,
                    recovered,
                    self.machine,
                    Random(f"node {environment.seed} {self.server_id} {self.boots}"),
                    self.runtime,
                    transport=self,
                    inbox=Inbox(self._turns.wake, self._log),
                    wake=self._turns.wake,
                    log=self._log,
                )
                break
            except SnapshotCorrupt as error:
                self.storage.close()
                if error.path in distrusted:
                    raise
                distrusted.append(error.path)
        self.blob_files.check_entries(recovered.stretches)
        self.node.check_saving = self.blob_files.check_entries
        self.blobs = WatchedBlobs(self, self._log)
        self.backend = ClusterBackend(
            config_of(self.options),
            self.node,
            self.store,
            self.blobs,
            self.runtime,
            self._wall_clock(),
            partial(WatchedChanges, self.environment.wall_clocks),
        )
        self._updated.clear()
        self._clients.clear()
        self.reading_pauses: dict[AnyConnection, Callable[[], int]] = {}
        """Draws how long the client of a connection leaves its next replies unread."""
        self._unread: set[AnyConnection] = set()
        self._busy_ticks = 0
        access = _AccessWithStranger(self.store, OPERATOR_TOKEN)
        self.service = Service(
            self.backend,
            self.runtime.now_us,
            self._turns.wake,
            access,
            may_stop=True,
            work_us=accumulate(cycle(_WORK_US)).__next__,
            blob_bytes=self.options.blob_bytes,
            free_bytes=lambda: self.environment.free_bytes,
        )

    def _open_storage(self, distrusted: Collection[Path] = ()) -> tuple[Storage, Recovered]:
        identity = StorageIdentity(self.environment.config.cluster, self.server_id)
        segment_bytes = self.environment.options.segment_bytes
        # The other servers load all entries, so that their blobs can be checked.
        limit = load_limit(self.options.snapshot_log_bytes) if self.server_id % 2 else None
        return Storage.open(
            self.directory,
            identity,
            self.disk,
            distrusted,
            segment_bytes,
            is_new=self._is_new,
            accepts_loss=self._accepts_loss,
            limit=limit,
        )

    def _accepts_loss(self, repair: Repair) -> bool:
        """Continue with what is left, as a server with peers does. Faults never damage a single server."""
        self._report_damage(str(repair.damage))
        saved_index = max(self.blob_files.saved_before_damage, self.node.raft.persisted_index)
        self.blob_files.saved_before_damage = saved_index
        self.environment.network.hang_up(self.server_id)  # No connection outlives a process.
        return True

    def record_log_end(self) -> None:
        """Do now what the server does within a second."""
        self._do(self.storage.record_log_end)

    def crash(self, why: str, *, power_cut: bool) -> None:
        """End at once, as by kill -9. A power cut also loses what wasn't flushed."""
        if self.up:
            self._end(power_cut=power_cut)
            environment = self.environment
            environment.network.reset_connections(self.server_id)
            environment.tell("end", self._name, why)
            environment.watcher.ended(environment.loop.now_us, self.server_id, why)
            for other in self.others_up():
                if self.rng.random() < environment.options.notices_crashes:
                    other.soon(partial(other.node.inbox.disconnected, self.server_id))
            self._restart(self)

    def _end(self, *, power_cut: bool) -> None:
        self.up = False
        self.boots += 1
        self.disk.crash()
        self.runtime.drop()
        self.disk.spent_us = self.work_us = 0
        if power_cut:
            self.disk.power_cut(self.rng, self.rng.choice(self.environment.options.survivals))
        else:
            self.disk.process_killed()
        for lost in [*self._clients.values()]:
            lost(b"")
        self._clients.clear()

    def drop(self) -> None:
        """End the server because the simulation is over."""
        if self.up:
            self.up = False
            self.disk.crash()
            self.runtime.drop()

    def stop(self) -> None:
        """Stop cleanly."""
        self._do(self.storage.close)
        self.crash("clean stop", power_cut=False)

    def exchange_disk(self) -> None:
        """Replace the disk by an empty one."""
        assert not self.up, "it runs"
        self.disk = self.make_disk(self.rng.randrange(1 << 32))
        self.blob_files = BlobFiles(self)
        self.has_rot = False
        self.has_new_disk = True
        self._is_new = False
        self.has_left = False
        self.is_replaced = False
        self.retired = None
        self.cluster = self.environment.cluster
        self._cluster_id = 0

    def take_image(self) -> TimedDisk:
        """Return a copy of the disk, for `roll_back`."""
        assert not self.up, "it runs"
        return self.disk.copy_to(self.make_disk(self.rng.randrange(1 << 32)))

    def roll_back(self, image: TimedDisk) -> None:
        """Replace the disk by an earlier copy."""
        assert not self.up, "it runs"
        self.disk = image
        self.blob_files.saved_before_damage = max(self.blob_files.saved_before_damage, self.node.raft.persisted_index)
        self.has_new_disk = True

    def read_log(self) -> Log:
        """Return the whole log up to the last entry on its disk."""
        assert not self.up, "it runs"
        storage, recovered = self._open_storage()
        storage.close()
        if recovered.stretches:
            return self.cluster.log_until(recovered.last_index, recovered.stretches[-1].term)
        if recovered.snapshot is not None:
            return self.cluster.log_until(recovered.snapshot.index, recovered.snapshot.term)
        return self.cluster.earlier_log

    @property
    def final_release(self) -> ClusterVersion:
        """The highest cluster version that the server supports once it is upgraded."""
        return PREVIOUS if self.environment.options.released_only else SUPPORTED

    def _draw_first_release(self) -> ClusterVersion:
        seed = self.environment.seed
        if Random(f"release {seed} {self.server_id}").random() < self.environment.options.old_servers:
            return PREVIOUS
        return self.final_release

    def make_new_cluster(self) -> NewCluster:
        """Make a new cluster of its files, as bin/fileserver recover does."""
        assert not self.up, "it runs"
        self.release = self.final_release
        server = self.environment.config.server(self.server_id)
        # The net's first setting isn't in the log, because it is a constant outside the simulator.
        with patch.object(replay, "Store", partial(Store, first_net_age_us=self.environment.options.net_age_us)):
            return make_new_cluster(self.disk, self.directory, server)

    def enter(self, cluster: Cluster, cluster_id: int) -> None:
        """Belong to the new cluster that was made of its files."""
        self.cluster = cluster
        self._cluster_id = cluster_id

    def old_bytes(self) -> list[tuple[Path, int]]:
        """Return the files that may rot, and how many bytes of each are older than the last saves."""
        found: list[tuple[Path, int]] = []
        last_segment = None
        for name in sorted(self.disk.names(self.directory)):
            path = self.directory / name
            if name.endswith(".snap"):
                found.append((path, len(self.disk.content(path))))
            elif name.endswith(".seg"):
                if last_segment is not None:
                    found.append((last_segment, len(self.disk.content(last_segment))))
                last_segment = path
        return found

    # For the node: the transport

    def send(self, to: int, message: bytes, *, urgent: bool = False) -> bool:
        """See Sender."""
        self.transmit(to, message, Channel.URGENT if urgent else Channel.MAIN)
        return True

    def send_in_background(self, to: int, *parts: bytes) -> bool:
        """See Sender."""
        self.transmit(to, b"".join(parts), Channel.BACKGROUND)
        return True

    def transmit(self, to: int, message: bytes, channel: Channel) -> None:
        """Check a message, and hand it to the network."""
        environment = self.environment
        decoded = codec.decode(message).message
        if isinstance(decoded, ApplicationMessage) and decoded.kind not in REPORTS:
            self.blob_files.check_sent(decode(decoded), self._servers[to].blob_files)
        elif isinstance(decoded, Message):
            self.cluster.raft_checker.sent(self.server_id, to, decoded)
            self.cluster.durability.sent(self.server_id, to, decoded)
        environment.note("sends", self.server_id, message)
        leaves_us = environment.loop.now_us + self.disk.spent_us + self.work_us
        environment.network.send(self.server_id, to, message, leaves_us, channel)

    def set_peers(self, addresses: Mapping[int, str], members_index: int) -> None:
        """See Sender. The simulated network connects all servers."""

    def supported_version(self, server_id: int) -> int | None:
        """See Sender."""
        other = self._servers.get(server_id)
        return other.node.options.versions[-1].number if other is not None and other.up else None

    def require_version(self, version: ClusterVersion) -> None:
        """See Sender."""
        self._required_version = version

    def receive(self, sender: int, message: bytes) -> None:
        """Receive a message. Messages that arrive close together are handled in one turn."""
        self._perform(self.boots, lambda: self._take(sender, message))

    def _take(self, sender: int, message: bytes) -> None:
        self._messages.append((sender, message))
        if len(self._messages) == 1:
            turn_us = self.environment.options.turn_us
            if turn_us:
                self.busy_us += turn_us
                self.at(self.environment.loop.now_us + turn_us, self._deliver)
            else:
                self._deliver()

    def _deliver(self) -> None:
        messages, self._messages = self._messages, []
        for sender, message in messages:
            self.node.inbox.deliver(sender, [message])

    # As in ClientLoop

    async def _run_ticks(self) -> None:
        while True:
            before_us = self.interrupted_us
            await self.runtime.sleep(TICK_US)
            if differing := self.backend.digest_exchange.status():
                raise Violation(f"server {self.server_id} reports that sound servers differ from it: {differing}")
            self._busy_ticks += 1 - (self.interrupted_us - before_us) / TICK_US
            self.service.tick()
            self._flush()
            self._wake_for_deadline()
            if self._busy_ticks > STARVED_TICKS:
                raise Violation(f"a client of server {self.server_id} doesn't get its turn")

    async def _run_turns(self) -> None:
        await self._turns.run(self._turn, self._deadline_us)

    def _turn(self) -> None:
        self.backend.turn()
        if conflict := self.node.commit_guard.conflict:
            raise Violation(f"leader {conflict.leader_id} lacks the committed entry {conflict.index}")
        self._flush()
        self.service.turn()
        self._flush()

    def _deadline_us(self) -> int:
        own_us = self.service.scheduler.deadline_us()
        if own_us is None:
            return self.node.deadline_us()
        self.environment.events["throttled"] += 1
        return min(own_us, self.node.deadline_us())

    def _wake_for_deadline(self) -> None:
        """Have the scheduler's deadline looked at. A real event loop does that before every wait."""
        if self.service.scheduler.deadline_us() is not None:
            self._turns.wake()

    def _log(self, event: str, **details: object) -> None:
        environment = self.environment
        if event == "leader":
            raft = self.node.raft
            if raft.leader_id is not None:
                self.has_known_leader = True
            environment.events["elected"] += raft.is_leader
            environment.watcher.follows(
                environment.loop.now_us, self.server_id, raft.role, raft.current_term, raft.leader_id
            )
            environment.tell("leader", self._name, f"{raft.role.value} of term {raft.current_term}: {raft.leader_id}")
        elif event in ("snapshot made", "snapshot installed"):
            self.blob_files.check_durable()
        elif event == "a file is damaged":
            environment.tell("refusal", self._name, str(details["why"]))
            if not self.has_rot and FaultKind.DISK_ERROR not in self.options.faults:
                raise Violation(f"server {self.server_id} raises a false alarm: {details['why']}")
        elif event == "file repaired":
            environment.events[f"repaired {Path(str(details['path'])).suffix}"] += 1
        elif event.startswith("content is damaged"):
            self.blob_files.check_alarm(details["path"])
        environment.tell("log", self._name, f"{event} {details}" if details else event)

    # For clients

    def connect(
        self, client: Callable[[bytes], None], *, memcached: bool = False, is_relayed: bool = False
    ) -> AnyConnection:
        """Connect a client or the gateway. It is called with replies, and with no bytes when the connection is lost."""
        new = partial(_StrictMemcached, allow_flush=False) if memcached else _StrictLine
        connection: AnyConnection = new(
            self.service, lambda: self._updated.append(connection), "127.0.0.1", self.options.max_file_bytes
        )
        if isinstance(connection, _StrictLine):
            connection.is_relayed = is_relayed
            connection.guards_folders = False  # The store still gets such commands, from S3 and from older servers.
        self._clients[connection] = client
        return connection

    def disconnect(self, connection: AnyConnection) -> None:
        """Close a client's connection."""
        if self._clients.pop(connection, None) is not None:
            self.reading_pauses.pop(connection, None)
            connection.lose()
            self._wake_for_deadline()

    def receive_from_client(self, connection: AnyConnection, data: bytes) -> None:
        """Receive data from a client. Data that arrives close together is handled in one pass."""
        self._arrivals.append((connection, data))
        if len(self._arrivals) == 1:
            pass_us = self.environment.options.pass_us
            if pass_us:
                self.at(self.environment.loop.now_us + pass_us, self._pass)
            else:
                self._pass()

    def _pass(self) -> None:
        arrivals, self._arrivals = self._arrivals, []
        self.service.begin_pass()
        for connection, data in arrivals:
            connection.receive(data)
        self.service.end_pass()
        self._flush()
        self._wake_for_deadline()

    def _flush(self) -> None:
        while self._updated:
            self._reply(self._updated.popleft())
        if not self.service.scheduler.has_work:
            self._busy_ticks = 0

    def _reply(self, connection: AnyConnection, *, may_pause: bool = True) -> None:
        client = self._clients.get(connection)
        if client is None:
            return
        if connection.output.is_lost:
            self.environment.events["shed"] += 1
        elif may_pause and self._is_unread(connection):
            connection.output.sent(0)
            return
        data = b"".join(connection.output.buffers)
        connection.output.sent(len(data))
        if data:
            self.reply(client, data)
        if connection.output.is_closed and not connection.output.unsent_bytes:
            self.disconnect(connection)
            self.reply(client, b"")

    def _is_unread(self, connection: AnyConnection) -> bool:
        """Return whether the client pauses, and perhaps let it begin to."""
        draw_us = self.reading_pauses.get(connection)
        if draw_us and connection not in self._unread and connection.output.buffers:
            pause_us = draw_us()
            if pause_us:
                self._unread.add(connection)
                self.at(self.environment.loop.now_us + pause_us, partial(self._end_pause, connection))
        return connection in self._unread

    def _end_pause(self, connection: AnyConnection) -> None:
        self._unread.remove(connection)
        self._reply(connection, may_pause=False)
        self._flush()
        self._wake_for_deadline()

    def reply(self, client: Callable[[bytes], None], data: bytes) -> None:
        """Send replies to a client."""
        self.environment.loop.after(REPLY_LATENCY_US + self.disk.spent_us + self.work_us, partial(client, data))
