"""Executes the requests of one server's clients through the cluster.

All changes that arrived since the node's last turn form one batch. The node asks for it
(:meth:`ClusterBackend.next_batch`) and has it replicated. When this server's own replica has applied it, the clients
are answered. Queries wait for a read barrier.

No request waits longer than ``request_timeout``. A change that was never proposed by then is withdrawn, and the client
is told that it was not applied. Otherwise the outcome is unknown, and the change isn't proposed again, because its
client may write something newer in the meantime. For stagings, the time counts from the last piece that was applied.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final, assert_never

import attrs

from fileserver.config import ClusterConfig, ConfigError
from fileserver.model.admin import ChangeMembers, Compare, MoveLeader
from fileserver.model.blobs import Extent
from fileserver.model.commands import Result, name_in
from fileserver.model.errors import Busy, Error, Invalid, NotApplied, OutcomeUnknown, Reason, WrongVersion, invalid
from fileserver.model.values import replace
from fileserver.server.backend.clock_waiters import ClockWaiters
from fileserver.server.backend.comparison import Comparison
from fileserver.server.backend.members import parse_document
from fileserver.server.backend.status import status_of, usage_of
from fileserver.server.backend.suspension import Suspension
from fileserver.server.backend.unavailability import redirect_to_leader, timeout_cause, unavailability, upgrade_needed
from fileserver.server.blobs.blob_store import BlobStore
from fileserver.server.resources.disk_usage import DiskUsage
from fileserver.server.resources.memory_watch import MemoryWatch
from fileserver.server.service.answer_times import AnswerTimes
from fileserver.server.service.backend import ClockCallback
from fileserver.server.service.batches import Barrier, ChangeBatch, QueryBatch
from fileserver.store.formats.results import RestoredResults
from fileserver.store.store import Store
from raftnode.histogram import Histogram
from raftnode.node.node import Node
from raftnode.node.read_barriers import BarrierPassed
from raftnode.runtime import Runtime
from raftnode.sessions.submissions import Lane, Submission

PENDING_BYTES_MAX: Final = 256 << 20
PENDING_BATCHES_MAX: Final = 50_000
"""With more changes than this in flight, further ones are refused as overload."""
FULL_DISK_PENDING_BYTES_MAX: Final = 64 << 10
"""The limit for deletes in flight while disks are full. More could use up the space reserved for elections."""
CHECK_US: Final = 250_000
"""How often to look for requests that have waited too long."""
STATUS_TIMEOUT_US: Final = 250_000
"""How long the status waits for a recent state before it reports the current one."""
OPTIONAL_BARRIER_TIMEOUT_US: Final = 1_000_000


@attrs.define(eq=False)
class _Changes:
    """A batch of changes in flight."""

    submission: Submission
    since_us: int
    """When the first of them arrived."""


@attrs.define(eq=False)
class _Queries:
    """A batch of queries that waits for its barrier."""

    passed: BarrierPassed
    since_us: int
    give_up_at_us: int
    is_optional: bool
    """Whether they are answered even if the barrier doesn't pass."""


class ClusterBackend:
    """The `Backend` of the service, and the `Application` of the node.

    Its owner calls ``turn``, at the latest at the node's deadline, and runs ``watch`` as a task.
    """

    def __init__(
        self,
        config: ClusterConfig,
        node: Node,
        store: Store,
        blobs: BlobStore,
        runtime: Runtime,
        date_us: Callable[[], int],
    ) -> None:
        """``store`` is what the node's machine changes. ``date_us`` reads the wall clock, for the dates of files."""
        self._date_us: Final = date_us
        self.store: Final = store
        self.blobs: Final = blobs
        self._load: Final = blobs.load
        self.answer_times: Final = AnswerTimes()
        self.memory: Final = MemoryWatch()
        self.disk: Final = DiskUsage()
        self.comparison: Final = Comparison(store, blobs, node, runtime)
        self._status_times: Final = Histogram(())
        """The part of the answer times of reads that is due to monitoring."""
        self._config = config
        self._node = node
        self._runtime = runtime
        self._last_index_at_start = node.raft.log.last_index
        self._applied_index_at_start = node.replica.applied_index
        self._own_now_us = runtime.now_us
        self._timeout_us = config.request_timeout_us
        self._suspension = Suspension(
            max(self._timeout_us, 2 * node.raft.options.election_timeout_us_max), self._now_us()
        )
        self._next_batch: ChangeBatch | None = None
        self._waiting_since_us = 0
        """When the first change of the next batch arrived."""
        self._overhead_bytes = 0
        """How much each change of the last batch took in the log in addition to its content."""
        self._changes: dict[ChangeBatch, _Changes] = {}
        self._pending_content_bytes = 0
        """The memory that their content takes. In the log, it may be compressed to next to nothing."""
        self._bulk_progress_us = 0
        """When a step of a staging was last applied."""
        self._queries: dict[QueryBatch, _Queries] = {}
        self._undated_queries: list[QueryBatch] = []
        self._clock_waiters = ClockWaiters()
        self._unavailable: NotApplied | None = None
        """Why no request could be answered in time, if that is certain."""

    def _now_us(self) -> int:
        """Read the clock that tells how old requests are. It counts the time for which this server stood still."""
        return self._own_now_us() + self._node.clock.missed_us

    def _was_suspended(self) -> bool:
        missed_us = self._node.clock.missed_us
        return self._suspension.look(self._own_now_us() + missed_us, missed_us)

    # For the owner

    def turn(self) -> None:
        """Let the node take a turn. The replies that it leads to are ready to be sent afterwards."""
        self._node.disk_space.is_memory_full = self.memory.refusal is not None
        if self._was_suspended():
            self._give_up_late_requests()
        self._node.turn(self)
        self.blobs.turn()
        self.comparison.notice_checkpoint()
        if self._undated_queries or not self.store.first_date_us:
            self._date_older_files()
        if self._clock_waiters:
            self._clock_waiters.tell(self.store.clock_us)

    def _date_older_files(self) -> None:
        """Let the leader propose an empty batch after an upgrade. Its date becomes that of the existing files."""
        if not self._awaits_date:
            waiting, self._undated_queries = self._undated_queries, []
            for batch in waiting:
                if batch in self._queries:  # Otherwise it has timed out.
                    self._barrier_passed(batch)
        elif self._node.raft.is_leader and not self._changes:
            self._node.submit(self._submission(ChangeBatch(lambda _batch, _results: None), Lane.SMALL, self._now_us()))

    @property
    def _awaits_date(self) -> bool:
        """Whether older files are about to get their date. Reads wait for that, but not for room on a full disk."""
        return self.store.lacks_date and not self._node.refuses_changes

    async def watch(self) -> None:
        """Answer requests that have waited too long, until cancelled."""
        while True:
            await self._runtime.sleep(CHECK_US)
            if self._give_up_late_requests():
                self._node.wake()

    # For the node

    @property
    def waiting_bytes(self) -> int | None:
        """About how much the changes that have arrived will take in the log; None if there are none."""
        batch = self._next_batch
        return None if batch is None else batch.content_bytes + len(batch.proposals) * self._overhead_bytes

    def next_batch(self) -> Submission:
        """Return these changes as one batch."""
        batch, self._next_batch = self._next_batch, None
        assert batch is not None, "there are changes"
        submission = self._submission(batch, Lane.SMALL, self._waiting_since_us)
        self._overhead_bytes = max(len(submission.payload) - batch.content_bytes, 0) // (len(batch.proposals) or 1)
        return submission

    def _submission(self, batch: ChangeBatch, lane: Lane, since_us: int) -> Submission:
        payload = batch.encode(self.store.cluster_version, max(self._date_us(), 1))  # 0 would mean no date.
        submission = Submission(payload, partial(self._applied, batch), lane)
        self._changes[batch] = _Changes(submission, since_us)
        self._pending_content_bytes += batch.content_bytes
        return submission

    def _applied(self, batch: ChangeBatch, results: Sequence[Result]) -> None:
        """Answer the clients of a batch that this server's replica has applied."""
        if self._finish(batch).lane is Lane.BULK:
            self._bulk_progress_us = self._now_us()
        if isinstance(results, RestoredResults):
            names = (name_in(command) for proposal in batch.proposals for command in proposal.commands)
            results = results.completed(self.store.find_version(names))
        batch.applied(results)

    def _finish(self, batch: ChangeBatch) -> Submission:
        changes = self._changes.pop(batch)
        self._pending_content_bytes -= batch.content_bytes
        if changes.submission.lane is not Lane.BULK:
            self.answer_times.changes.add(len(batch.proposals), self._now_us() - changes.since_us)
        return changes.submission

    # For the service; see `Backend`

    @property
    def session(self) -> int:
        """This server's session; 0 while it has none."""
        return self._node.submissions.session

    def submit(self, batch: ChangeBatch) -> None:
        """Add changes to the next batch."""
        if self._next_batch is None:
            self._next_batch, self._waiting_since_us = batch, self._now_us()
        else:
            self._next_batch.absorb(batch)
        if self._node.takes_batch(self.waiting_bytes):
            self._node.wake()

    def submit_bulk(self, batch: ChangeBatch) -> None:
        """Submit a step of a staging in the session's bulk lane."""
        self._node.submit(self._submission(batch, Lane.BULK, self._now_us()))

    def submit_slow(self, batch: ChangeBatch) -> None:
        """Submit changes as an entry of their own, in the session's slow lane."""
        self._node.submit(self._submission(batch, Lane.SLOW, self._now_us()))

    def has_room(self, size_bytes: int) -> bool:
        """Return False if this server's disk is known to be too small for more content."""
        return self.disk.has_room(size_bytes)

    def load(self, extent: Extent, done: Callable[[list[bytes] | None], None]) -> None:
        """Get content from the blobs. It arrives between turns, so ask for one that sends it."""

        def send_soon(pieces: list[bytes] | None) -> None:
            done(pieces)
            self._node.wake()

        self._load(extent, send_soon)

    def synchronize(self, batch: QueryBatch) -> None:
        """Complete a batch of queries as soon as the store is recent enough."""
        match batch.barrier:
            case Barrier.READ | Barrier.SIGN_IN:
                error = (self._redirect() if batch.barrier is Barrier.READ else None) or self._unavailable
                if error is None:
                    self._wait_for_barrier(batch, self._timeout_us, is_optional=False)
                else:
                    batch.failed(error)
            case Barrier.STATUS:
                self._wait_for_barrier(batch, STATUS_TIMEOUT_US, is_optional=True)
            case Barrier.ADMIN:
                # The last servers to be stopped have no majority. They obey if they know that there are no users.
                is_optional = self._has_applied_everything and not self.store.users.by_name
                timeout_us = OPTIONAL_BARRIER_TIMEOUT_US if is_optional else self._timeout_us
                self._wait_for_barrier(batch, timeout_us, is_optional=is_optional)
            case _:
                assert_never(batch.barrier)

    @property
    def _has_applied_everything(self) -> bool:
        """Whether this server has caught up with a leader since its start, and has applied all that it knows of."""
        raft, applied_index = self._node.raft, self._node.replica.applied_index
        known_index = max(raft.known_commit_index, min(self._last_index_at_start, raft.log.last_index))
        has_caught_up = applied_index > self._applied_index_at_start and not raft.may_have_forgotten
        return has_caught_up and applied_index >= known_index

    def _wait_for_barrier(self, batch: QueryBatch, timeout_us: int, *, is_optional: bool) -> None:
        if is_optional and self._node.raft.leader_id is None:
            batch.ready()
            return
        now_us = self._now_us()
        passed = partial(self._barrier_passed, batch)
        self._queries[batch] = _Queries(passed, now_us, now_us + timeout_us, is_optional)
        self._node.read_barrier(passed)

    def _barrier_passed(self, batch: QueryBatch) -> None:
        if batch.barrier is Barrier.READ and self._awaits_date:
            self._undated_queries.append(batch)
        else:
            self._finish_queries(batch)
            batch.ready()

    def _finish_queries(self, batch: QueryBatch) -> _Queries:
        queries = self._queries.pop(batch)
        took_us = self._now_us() - queries.since_us
        self.answer_times.reads.add(batch.queries, took_us)
        if batch.barrier is Barrier.STATUS:
            self._status_times.add(batch.queries, took_us)
        return queries

    def set_watching(self, is_watching: bool) -> None:
        """Ask the leader for each change at once while any client watches."""
        self._node.set_watching(is_watching)

    def is_busy(self) -> bool:
        """Return whether any request is in flight, or the log has entries that aren't committed yet."""
        raft = self._node.raft
        return bool(self._next_batch or self._changes or self._queries) or raft.commit_index < raft.log.last_index

    def clock_us(self) -> int:
        """Return the cluster clock as this server extrapolates it."""
        return max(self._node.clock.now_us(), self.store.clock_us)

    def wait_for_clock(self, deadline_us: int, callback: ClockCallback) -> None:
        """Call back once the store has reached the deadline."""
        self._clock_waiters.add(deadline_us, callback, self._now_us() + self._timeout_us)

    def refusal(self) -> Error | None:
        """Return why no change can be accepted now, if so."""
        node = self._node
        if self._was_suspended():
            return NotApplied(Reason.SUSPENDED)
        if node.refuses_changes:
            return self._refusal_on_full_disks()
        if (
            node.submissions.pending_bytes > PENDING_BYTES_MAX
            or self._pending_content_bytes > PENDING_BYTES_MAX
            or len(node.submissions) > PENDING_BATCHES_MAX
        ):
            return Busy(Reason.OVERLOADED)
        memory_full = NotApplied(Reason.MEMORY_FULL_ELSEWHERE) if node.disk_space.refuses_growth else None
        return self._redirect() or self._unavailable or self.memory.refusal or memory_full

    def _refusal_on_full_disks(self) -> Error:
        """Return `DISK_FULL` only if deletes can be executed, since the service lets those pass."""
        node = self._node
        if not node.disk_space.takes_deletes:
            return NotApplied(Reason.DISK_EXHAUSTED)
        if node.submissions.pending_bytes + (self.waiting_bytes or 0) > FULL_DISK_PENDING_BYTES_MAX:
            return Busy(Reason.DISK_FULL)
        return self._redirect() or self._unavailable or NotApplied(Reason.DISK_FULL)

    def _redirect(self) -> Error | None:
        """Send clients to the leader if the configuration says so and another server leads."""
        raft = self._node.raft
        return None if self._config.forward or raft.is_leader or raft.leader_id is None else redirect_to_leader(raft)

    def upgrade_needed(self, cluster_version: int) -> Error:
        """Return the error for a command that needs a higher cluster version than the one in use."""
        if self._node.replica.applied_index < min(self._last_index_at_start, self._node.raft.log.last_index):
            return NotApplied(Reason.CATCHING_UP)  # The rest of its log may have the upgrade.
        return upgrade_needed(self._node, cluster_version)

    def administer(self, request: ChangeMembers | MoveLeader | Compare) -> Error | None:
        """Begin what an admin asks for, or return why that isn't possible."""
        if isinstance(request, Compare):
            return self.comparison.compare(request.name, request.digest)
        if not self._node.raft.is_leader:
            return redirect_to_leader(self._node.raft)
        if isinstance(request, ChangeMembers):
            return self._change_members(request)
        why = self._node.transfer_leadership(request.server_id)
        return None if why is None else invalid(why)

    def _change_members(self, request: ChangeMembers) -> Error | None:
        raft = self._node.raft
        if request.members_index != raft.configuration_index:
            return WrongVersion(raft.configuration_index)
        try:
            target = parse_document(json.loads(request.document))
        except (ConfigError, ValueError, RecursionError) as error:
            return Invalid(Reason.BAD_MEMBERS, (str(error),))
        why = self._node.change_members(target)
        if why is None:
            return None
        is_temporary = raft.configuration_index > raft.commit_index or not raft.committed_in_term
        return Busy(Reason.OTHER, (why,)) if is_temporary else invalid(why)

    def status(self) -> Mapping[str, object]:
        """Return the server's status."""
        usage = usage_of(self.answer_times, self._status_times, self.disk, self.memory)
        status = status_of(self._config, self._node, self.store, self.blobs, self.clock_us(), self.memory, usage)
        return {**status, "checkpoint": self.comparison.status()}

    # Timeouts

    def _give_up_late_requests(self) -> bool:
        """Fail the requests that have waited too long; return whether any request was waiting."""
        now_us = self._now_us()
        self._unavailable = unavailable = unavailability(self._node, self._own_now_us(), self._timeout_us)
        if self._next_batch is None and not (self._changes or self._queries or self._clock_waiters):
            return False
        oldest_us = now_us - self._timeout_us
        if self._next_batch is not None and (self._waiting_since_us <= oldest_us or unavailable):
            waiting, self._next_batch = self._next_batch, None
            waiting.failed(self._timed_out())
        stagings_progress = self._bulk_progress_us > oldest_us and not self._was_suspended()
        for batch, changes in [*self._changes.items()]:
            is_late = changes.since_us <= oldest_us and not (stagings_progress and changes.submission.lane is Lane.BULK)
            if batch.is_awaited and (is_late or (unavailable and not changes.submission.proposed)):
                error = self._timed_out()
                is_withdrawn = self._node.withdraw(self._finish(batch))
                unknown = OutcomeUnknown(error.reason, error.details, error.waited_seconds)
                batch.failed(error if is_withdrawn else unknown)
        self._give_up_queries([each for each, it in self._queries.items() if it.give_up_at_us <= now_us or unavailable])
        self._clock_waiters.give_up(now_us, self._timed_out())
        return True

    def _give_up_queries(self, late: Sequence[QueryBatch]) -> None:
        if late:
            self._node.forget_barriers({self._queries[batch].passed for batch in late})
        for batch in late:
            if self._finish_queries(batch).is_optional:
                batch.ready()
            else:
                batch.failed(self._timed_out())

    def _timed_out(self) -> NotApplied:
        return self._unavailable or replace(timeout_cause(self._node), waited_seconds=self._timeout_us / 1e6)
