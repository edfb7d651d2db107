"""The changes of one server's clients, from their arrival until this server's replica has applied them.

A batch is *gathering* until the node asks for it, so all changes since the node's last turn share one log entry. Then
it is *in flight*. Either way it is completed exactly once, with its results or with an error.

A change that was never proposed when its time is up is withdrawn, and the client is told that it was not applied.
Otherwise the outcome is unknown, and the change isn't proposed again, because its client may write something newer in
the meantime. For stagings, the time counts from the last piece that was applied.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

import attrs

from fileserver.model.commands import Result, name_in
from fileserver.model.errors import Error, OutcomeUnknown
from fileserver.server.backend.request_clock import RequestClock
from fileserver.server.service.accounting.answer_times import AnswerTimes
from fileserver.server.service.batches import ChangeBatch, confirmation
from fileserver.store.formats.results import RestoredResults
from fileserver.store.store import Store
from raftnode.node.node import Node
from raftnode.sessions.submissions import Lane, Submission


@attrs.define(eq=False)
class _Changes:
    """A batch of changes in flight."""

    submission: Submission
    since_us: int
    """When the first of them arrived."""


@attrs.define(eq=False)
class PendingChanges:
    """The `Application` of the node."""

    _node: Node
    _store: Store
    _clock: RequestClock
    _times: AnswerTimes
    _date_us: Callable[[], int]
    _check_memory: Callable[[bool], Error | None]
    gathering: ChangeBatch | None = attrs.field(default=None, init=False)
    _gathering_since_us: int = attrs.field(default=0, init=False)
    _overhead_bytes: int = attrs.field(default=0, init=False)
    """How much each change of the last batch took in the log in addition to its content."""
    in_flight: dict[ChangeBatch, _Changes] = attrs.field(factory=dict, init=False)
    content_bytes: int = attrs.field(default=0, init=False)
    """The memory that their content takes. In the log, it may be compressed to next to nothing."""
    _bulk_progress_us: int = attrs.field(default=0, init=False)
    """When a step of a staging was last applied."""
    has_early_batches: bool = attrs.field(default=False, init=False)
    """Whether batches were encoded before this server had caught up."""

    def gather(self, batch: ChangeBatch) -> None:
        """Add changes to the next batch."""
        if self.gathering is None:
            self.gathering = batch
            self._gathering_since_us = self._clock.now_us()
        else:
            self.gathering.absorb(batch)
        if self._node.takes_batch(self.waiting_bytes):
            self._node.wake()

    def submit(self, batch: ChangeBatch, lane: Lane) -> None:
        """Submit a batch as a log entry of its own."""
        self._node.submit(self._submission(batch, lane, self._clock.now_us()))

    @property
    def waiting_bytes(self) -> int | None:
        """About how much the changes that have arrived will take in the log; None if there are none."""
        batch = self.gathering
        return None if batch is None else batch.content_bytes + len(batch.proposals) * self._overhead_bytes

    def next_batch(self) -> Submission:
        """Return these changes as one batch."""
        batch, self.gathering = self.gathering, None
        assert batch is not None, "there are changes"
        submission = self._submission(batch, Lane.SMALL, self._gathering_since_us)
        self._overhead_bytes = max(len(submission.payload) - batch.content_bytes, 0) // (len(batch.proposals) or 1)
        return submission

    def encode_early_batches_again(self) -> None:
        """Add the date that this server has learned by catching up. Call this before the batches are proposed."""
        self.has_early_batches = False
        for batch, changes in [*self.in_flight.items()]:
            if not changes.submission.proposed:
                self._node.submissions.rewrite(changes.submission, self._encode(batch))

    def _encode(self, batch: ChangeBatch) -> bytes:
        return batch.encode(self._store.cluster_version, self._date_us())

    def _submission(self, batch: ChangeBatch, lane: Lane, since_us: int) -> Submission:
        if not self._node.submissions.session:
            self.has_early_batches = True
        submission = Submission(self._encode(batch), partial(self._applied, batch), lane)
        self.in_flight[batch] = _Changes(submission, since_us)
        self.content_bytes += batch.content_bytes
        return submission

    def _applied(self, batch: ChangeBatch, results: Sequence[Result]) -> None:
        """Answer the clients of a batch that this server's replica has applied."""
        since_us = self.in_flight[batch].since_us
        if self._finish(batch).lane is Lane.BULK:
            self._bulk_progress_us = self._clock.now_us()
        if isinstance(results, RestoredResults):
            names = (name_in(command) for proposal in batch.proposals for command in proposal.commands)
            results = results.completed(self._store.find_version(names))
        if len(results) == len(batch.proposals):
            batch.applied(results)
        else:
            self._propose_rest(batch, results, self._clock.now_us() if results else since_us)

    def _propose_rest(self, batch: ChangeBatch, results: Sequence[Result], since_us: int) -> None:
        """Propose again what the store has postponed (:mod:`fileserver.store.meter`)."""
        meter = self._store.meter
        memory_full = None
        if meter.awaits_confirmation:
            memory_full = self._check_memory(batch.postpones_only_recovery(results))
            if memory_full is None:
                self.submit(confirmation(meter), Lane.SMALL)
        for place, rest in enumerate(batch.partly_applied(results, memory_full)):
            if place:
                self.gather(rest)
            else:  # This client has probably used up the budget, so the others may pass.
                self._node.submit(self._submission(rest, Lane.SLOW, since_us))

    def _finish(self, batch: ChangeBatch) -> Submission:
        changes = self.in_flight.pop(batch)
        self.content_bytes -= batch.content_bytes
        if changes.submission.lane is not Lane.BULK:
            self._times.changes.add(len(batch.proposals), self._clock.now_us() - changes.since_us)
        return changes.submission

    def give_up_late(self) -> None:
        """Fail the changes that have waited too long, or that can't be proposed in time."""
        clock = self._clock
        oldest_us = clock.now_us() - clock.timeout_us
        if self.gathering is not None and (self._gathering_since_us <= oldest_us or clock.unavailable):
            waiting, self.gathering = self.gathering, None
            waiting.failed(clock.timed_out())
        stagings_progress = self._bulk_progress_us > oldest_us and not clock.was_suspended()
        for batch, changes in [*self.in_flight.items()]:
            is_progressing = stagings_progress and changes.submission.lane is Lane.BULK
            is_late = changes.since_us <= oldest_us and not is_progressing
            is_hopeless = clock.unavailable and not changes.submission.proposed
            if batch.is_awaited and (is_late or is_hopeless):
                error = clock.timed_out()
                is_withdrawn = self._node.withdraw(self._finish(batch))
                if is_withdrawn:
                    batch.failed(error)
                else:
                    batch.failed(OutcomeUnknown(error.reason, error.details, error.waited_seconds))
