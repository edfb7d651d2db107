"""Carries out the requests of one server's clients through the cluster.

All changes that arrived since the node's last turn form one batch. The node asks for it
(:meth:`ClusterBackend.next_batch`) and has it replicated. When this server's own replica has applied it, the clients
are answered.

Reads wait for a read barrier and are then answered from the store. Large files travel in pieces
(:mod:`fileserver.cluster.large_files`).

No request waits longer than ``request_timeout``. A change that was never proposed by then is withdrawn, and the client
is told that it was not applied. Otherwise the outcome is unknown, and the change isn't proposed again, because its
client may write something newer in the meantime.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Final

import attrs

from fileserver.cluster.answer_times import AnswerTimes
from fileserver.cluster.clock_waiters import ClockWaiters
from fileserver.cluster.comparison import Comparison
from fileserver.cluster.disk_usage import DiskUsage
from fileserver.cluster.large_files import LargeFiles
from fileserver.cluster.members import parse_document
from fileserver.cluster.memory_watch import MEMORY_FULL_ELSEWHERE, MemoryWatch
from fileserver.cluster.status import redirect, redirect_to_leader, status_of, usage_of, why_in_vain, why_late
from fileserver.cluster.suspension import Suspension
from fileserver.config import ClusterConfig, ConfigError
from fileserver.connections.backend import (
    AdminBatch,
    ChangeBatch,
    ClockCallback,
    Failure,
    FailureKind,
    ReadBatch,
    SignInBatch,
    StatusBatch,
    Upload,
)
from fileserver.protocol.replies import OK, bad_request_reply
from fileserver.store.commands import Result
from fileserver.store.formats.batches import encode_batch
from fileserver.store.formats.results import RestoredResults
from fileserver.store.store import Store
from raftnode.histogram import Histogram
from raftnode.node.node import Node
from raftnode.node.read_barriers import BarrierPassed
from raftnode.runtime import Runtime
from raftnode.sessions.submissions import Submission

PENDING_BYTES_MAX: Final = 256 << 20
PENDING_BATCHES_MAX: Final = 50_000
"""With more changes than this under way, further ones are refused as overload."""
CHECK_US: Final = 250_000
"""How often to look for requests that have waited too long."""


@attrs.frozen(eq=False)
class _Changes:
    """A batch of changes that is under way."""

    batch: ChangeBatch
    since_us: int
    """When the first of them arrived."""


@attrs.frozen(eq=False)
class _Reads:
    """A batch of reads that wait for their barrier."""

    batch: ReadBatch
    since_us: int
    give_up_at_us: int


class ClusterBackend:
    """See the module's docstring. Fulfils `Backend` for the connections and `Application` for the node.

    Whoever runs it calls ``turn``, at the latest at ``deadline_us``, and runs ``watch`` as a task.
    """

    def __init__(self, config: ClusterConfig, node: Node, store: Store, runtime: Runtime) -> None:
        """``store`` is what the node's machine changes."""
        self.store: Final = store
        self.answer_times: Final = AnswerTimes()
        self.memory: Final = MemoryWatch()
        self.disk: Final = DiskUsage()
        self.comparison: Final = Comparison(store, node, runtime)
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
        self._changes: dict[_Changes, Submission] = {}
        self._reads: dict[_Reads, BarrierPassed] = {}
        self._clock_waiters = ClockWaiters()
        self._large_files = LargeFiles(node, self._now_us, self._timeout_us, self._timed_out, self.answer_times)
        self._told: list[Callable[[], None]] = []
        """Whom to tell of changes."""
        self._told_version = store.version
        self._unable: Failure | None = None
        """Why no request could be answered in time, if that is certain."""

    def _now_us(self) -> int:
        """Read the clock that tells how old requests are. It counts the time for which this server stood still."""
        return self._own_now_us() + self._node.clock.missed_us

    # For whoever runs it

    def turn(self) -> None:
        """Let the node take a turn. The replies that it leads to are ready to be sent afterwards."""
        self._node.disk_space.is_memory_full = self.memory.refusal is not None
        if self._suspension.look(self._now_us()):
            self._give_up_late_requests()
            self._large_files.withdraw_commands()
        self._large_files.submit_pieces()
        self._node.turn(self)
        if self._clock_waiters:
            self._clock_waiters.tell(self.store.clock_us)
        if self.store.version != self._told_version:
            self._told_version = self.store.version
            for callback in self._told:
                callback()

    def deadline_us(self) -> int:
        """Return when the next turn is due if nothing happens before."""
        large_files_us = self._large_files.deadline_us()
        node_us = self._node.deadline_us()
        return node_us if large_files_us is None else min(node_us, large_files_us - self._node.clock.missed_us)

    async def watch(self) -> None:
        """Answer requests that have waited too long, until cancelled."""
        while True:
            await self._runtime.sleep(CHECK_US)
            self._give_up_late_requests()

    # For the node

    @property
    def waiting_bytes(self) -> int | None:
        """About how much the changes that have arrived will take in the log; None if there are none."""
        batch = self._next_batch
        return None if batch is None else batch.content_bytes + len(batch) * self._overhead_bytes

    def next_batch(self) -> Submission:
        """Return these changes as one batch."""
        batch, self._next_batch = self._next_batch, None
        assert batch is not None, "there are changes"
        changes = _Changes(batch, self._waiting_since_us)
        payload = encode_batch(batch.fields)
        self._overhead_bytes = max(len(payload) - batch.content_bytes, 0) // len(batch)
        submission = Submission(payload, partial(self._applied, changes))
        self._changes[changes] = submission
        return submission

    def _applied(self, changes: _Changes, results: Sequence[Result]) -> None:
        """Answer the clients of a batch that this server's replica has applied."""
        del self._changes[changes]
        batch = changes.batch
        self.answer_times.changes.add(len(batch), self._now_us() - changes.since_us)
        if isinstance(results, RestoredResults):
            results = results.completed(self.store.find_version(batch.names))
        if len(results) == len(batch):
            batch.applied(results)
        else:
            batch.failed(Failure(FailureKind.NOT_APPLIED, "the batch could not be read"))

    # For the connections; see `Backend`

    def submit(self, batch: ChangeBatch) -> None:
        """Add changes to the next batch."""
        if self._next_batch is None:
            self._next_batch, self._waiting_since_us = batch, self._now_us()
        else:
            self._next_batch.absorb(batch)
        if self._node.takes_batch(self.waiting_bytes):
            self._node.wake()

    def submit_upload(self, upload: Upload) -> None:
        """Begin to replicate a large file."""
        self._large_files.add(upload)
        self._node.wake()

    def read(self, batch: ReadBatch) -> None:
        """Answer reads as soon as the store is recent enough."""
        elsewhere = None if isinstance(batch, SignInBatch) else redirect(self._config, self._node.raft)
        failure = elsewhere or self._unable
        if failure is not None:
            batch.failed(failure)
        else:
            self._wait_for_barrier(batch, self._timeout_us)

    def look(self, batch: StatusBatch) -> None:
        """Answer requests for the status, soon in any case: people ask for it to find out what is wrong."""
        if self._node.raft.leader_id is None:
            batch.ready()
        else:
            self._wait_for_barrier(batch, batch.patience_us)

    def confirm_users(self, batch: AdminBatch) -> None:
        """Wait for a barrier, but not for long if there are no users: the last servers to be stopped have no majority.

        That needs a server that has caught up with a leader since its start, and has applied all it knows of.
        """
        raft, applied_index = self._node.raft, self._node.replica.applied_index
        known_index = max(raft.known_commit_index, min(self._last_index_at_start, raft.log.last_index))
        has_caught_up = applied_index > self._applied_index_at_start and not raft.may_have_forgotten
        is_complete = has_caught_up and applied_index >= known_index
        batch.is_barrier_optional = is_complete and not self.store.users.by_name
        if batch.is_barrier_optional and raft.leader_id is None:
            batch.ready()
        else:
            self._wait_for_barrier(batch, batch.patience_us if batch.is_barrier_optional else self._timeout_us)

    def _wait_for_barrier(self, batch: ReadBatch, patience_us: int) -> None:
        now_us = self._now_us()
        reads = _Reads(batch, now_us, now_us + patience_us)
        self._reads[reads] = passed = partial(self._answer_reads, reads)
        self._node.read_barrier(passed)

    def _answer_reads(self, reads: _Reads) -> None:
        del self._reads[reads]
        took_us = self._now_us() - reads.since_us
        self.answer_times.reads.add(len(reads.batch), took_us)
        if isinstance(reads.batch, StatusBatch):
            self._status_times.add(len(reads.batch), took_us)
        reads.batch.ready()

    def clock_us(self) -> int:
        """Return the cluster clock as this server extrapolates it."""
        return max(self._node.clock.now_us(), self.store.clock_us)

    def wait_for_clock(self, deadline_us: int, callback: ClockCallback) -> None:
        """Call back once the store has reached the deadline."""
        if self.store.clock_us >= deadline_us:
            callback(None)
        else:
            self._clock_waiters.add(deadline_us, callback, self._now_us() + self._timeout_us)

    def tell_changes(self, callback: Callable[[], None]) -> None:
        """Call back after every turn that has changed the store."""
        self._told.append(callback)

    def refusal(self) -> Failure | None:
        """Return why no change can be accepted now, if so."""
        node = self._node
        if self._suspension.look(self._now_us()):
            return Failure(
                FailureKind.NOT_APPLIED, "this server was suspended, and the request may be old: send it again"
            )
        if node.refuses_changes:
            return Failure(FailureKind.NOT_APPLIED, "no room on the disk of the leader, or on a majority's")
        if node.submissions.pending_bytes > PENDING_BYTES_MAX or len(node.submissions) > PENDING_BATCHES_MAX:
            return Failure(FailureKind.BUSY, "too many changes wait for the cluster already", retry_seconds=1)
        memory_full = MEMORY_FULL_ELSEWHERE if node.disk_space.refuses_growth else None
        return redirect(self._config, node.raft) or self._unable or self.memory.refusal or memory_full

    def change_members(self, members_index: int, document: bytes) -> bytes:
        """Begin to change the members, if this server leads; return the reply."""
        raft = self._node.raft
        if not raft.is_leader:
            return redirect_to_leader(raft).reply()
        if members_index != raft.configuration_index:
            return b"ERR_VERSION %d\r\n" % raft.configuration_index
        try:
            target = parse_document(json.loads(document))
        except (ConfigError, ValueError, RecursionError) as error:
            return bad_request_reply(f"the members can't be read: {error}")
        why = self._node.change_members(target)
        if why is None:
            return OK
        is_temporary = raft.configuration_index > raft.commit_index or not raft.committed_in_term
        return Failure(FailureKind.BUSY, why).reply() if is_temporary else bad_request_reply(why)

    def move_leader(self, server_id: int) -> bytes:
        """Begin to let another server lead, if this one leads now; return the reply."""
        if not self._node.raft.is_leader:
            return redirect_to_leader(self._node.raft).reply()
        why = self._node.transfer_leadership(server_id)
        return OK if why is None else bad_request_reply(why)

    def compare(self, checkpoint: bytes, digest: bytes) -> bytes:
        """Stop serving if this server hasn't what most servers have at a checkpoint; return the reply."""
        why = self.comparison.why_not_compared(checkpoint, digest)
        return OK if why is None else bad_request_reply(why)

    def status(self) -> Mapping[str, object]:
        """Return the values of the `status` reply."""
        usage = usage_of(self.answer_times, self._status_times, self.disk, self.memory)
        status = status_of(self._config, self._node, self.store, self.clock_us(), self.memory, usage)
        return {**status, "checkpoint": self.comparison.status()}

    # Timeouts

    def _give_up_late_requests(self) -> None:
        now_us = self._now_us()
        why = why_in_vain(self._node, self._own_now_us(), self._timeout_us)
        self._unable = None if why is None else Failure(FailureKind.NOT_APPLIED, why)
        oldest_us = now_us - self._timeout_us
        if self._next_batch is not None and (self._waiting_since_us <= oldest_us or self._unable):
            batch, self._next_batch = self._next_batch, None
            batch.failed(self._timed_out(applied_maybe=False))
            batch.flush()
        for changes, submission in [*self._changes.items()]:
            if changes.since_us <= oldest_us or (self._unable and not submission.proposed):
                self._give_up_changes(changes)
        self._give_up_reads([reads for reads in self._reads if reads.give_up_at_us <= now_us or self._unable])
        self._clock_waiters.give_up(now_us, self._timed_out(applied_maybe=False))
        self._large_files.give_up_late()

    def _give_up_changes(self, changes: _Changes) -> None:
        self.answer_times.changes.add(len(changes.batch), self._now_us() - changes.since_us)
        withdrawn = self._node.withdraw(self._changes.pop(changes))
        changes.batch.failed(self._timed_out(applied_maybe=not withdrawn))
        changes.batch.flush()

    def _give_up_reads(self, late: Sequence[_Reads]) -> None:
        if late:
            self._node.forget_barriers({self._reads[reads] for reads in late})
        for reads in late:
            del self._reads[reads]
            self.answer_times.reads.add(len(reads.batch), self._now_us() - reads.since_us)
            reads.batch.failed(self._timed_out(applied_maybe=False))
            reads.batch.flush()

    def _timed_out(self, *, applied_maybe: bool) -> Failure:
        if self._unable is not None:
            return Failure(FailureKind.OUTCOME_UNKNOWN, self._unable.why) if applied_maybe else self._unable
        kind = FailureKind.OUTCOME_UNKNOWN if applied_maybe else FailureKind.NOT_APPLIED
        return Failure(kind, f"{why_late(self._node)} (waited {self._timeout_us / 1e6:g} s)", timed_out=True)
