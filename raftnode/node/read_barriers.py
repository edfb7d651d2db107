"""Reads that wait until this server's files are recent enough to answer them (thesis 6.4).

A barrier is a question to the leader: how far was the log committed when I asked? Once this server has applied that
much, the reads behind the barrier may be answered. A read never joins a barrier in flight, so a barrier is always
younger than its reads. Several barriers may be in flight (:mod:`raftnode.pacing`). An answer then also serves the reads
of older barriers, but never those of younger ones.

Under load, a new batch of this server's changes serves as a barrier too, and saves the question and the leader's round
of messages. Its entry enters the log after the reads began, so it follows everything that was committed by then. But
reads must not depend on disks: if the batch isn't applied soon, they ask the leader after all, and so do later reads
for a while.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection
from typing import Final

import attrs

from raftnode.sessions.submissions import Submission

BarrierPassed = Callable[[], None]

BATCH_WAIT_US: Final = 50_000
"""After this long, reads stop waiting for a batch. The next turn notices that, so a heartbeat's time may be added."""
BATCH_PAUSE_US: Final = 2_000_000
"""For this long afterwards, no reads wait for batches."""


@attrs.define(slots=True)
class Question:
    """A barrier that the leader hasn't confirmed yet."""

    reads: list[BarrierPassed]
    asked_at_us: int


@attrs.define(slots=True)
class ReadBarriers:
    """The reads of one server, by how far their barriers have got."""

    _next_number: int = 1
    gathering: list[BarrierPassed] = attrs.field(factory=list)
    """Reads that wait for the next barrier."""
    in_flight: dict[int, Question] = attrs.field(factory=dict)
    """The unconfirmed barriers by number, oldest first."""
    confirmed: deque[tuple[int, list[BarrierPassed]]] = attrs.field(factory=deque)
    """Reads that wait for a log index to be applied."""
    behind_batches: deque[tuple[Submission, int, list[BarrierPassed]]] = attrs.field(factory=deque)
    """Reads that wait for a batch to be applied, and until when they do."""
    _paused_until_us: int = 0

    def __len__(self) -> int:
        """Count the waiting reads."""
        return sum(map(len, self._all()))

    def _all(self) -> tuple[list[BarrierPassed], ...]:
        confirmed = (reads for _, reads in self.confirmed)
        asked = (question.reads for question in self.in_flight.values())
        return self.gathering, *asked, *confirmed, *(reads for _, _, reads in self.behind_batches)

    def add(self, passed: BarrierPassed) -> None:
        """Call ``passed`` when the applied state includes everything that is committed now."""
        self.gathering.append(passed)

    @property
    def is_due(self) -> bool:
        """Whether to ask for a barrier now, even under load."""
        return bool(self.gathering) and not self.in_flight

    def begin(self, now_us: int) -> int:
        """Return the number of the next barrier, which all gathered reads share."""
        assert self.gathering
        number = self._next_number
        self._next_number += 1
        self.in_flight[number] = Question(self.gathering, now_us)
        self.gathering = []
        return number

    def confirm(self, number: int, read_index: int) -> None:
        """Let the reads of this barrier and of older ones pass once ``read_index`` is applied."""
        for oldest in list(self.in_flight):
            if oldest > number:
                break
            self.confirmed.append((read_index, self.in_flight.pop(oldest).reads))

    def fail(self, number: int) -> None:
        """Move the reads of all barriers in flight to the next one: the leader changed, or messages were lost."""
        if number in self.in_flight:
            asked = [passed for question in self.in_flight.values() for passed in question.reads]
            self.gathering = asked + self.gathering
            self.in_flight.clear()

    def put_behind(self, batch: Submission, now_us: int) -> None:
        """Let the gathered reads pass once a batch is applied. It must not have been proposed yet."""
        assert not batch.proposed, "its entry might be older than the reads"
        if now_us >= self._paused_until_us:
            self.behind_batches.append((batch, now_us + BATCH_WAIT_US, self.gathering))
            self.gathering = []

    def give_up_late_batches(self, now_us: int) -> None:
        """Move the reads behind batches to the next barrier if the oldest batch takes too long."""
        if not self.behind_batches:
            return
        _, until_us, _ = self.behind_batches[0]
        if now_us >= until_us:
            self._paused_until_us = now_us + BATCH_PAUSE_US
            while self.behind_batches:
                _, _, reads = self.behind_batches.pop()
                self.gathering = reads + self.gathering

    def release(self, applied_index: int) -> None:
        """Call back the reads whose index or batch is applied, oldest first."""
        while self.behind_batches:
            batch, _, reads = self.behind_batches[0]
            if not batch.is_applied:
                break
            self.behind_batches.popleft()
            for passed in reads:
                passed()
        while self.confirmed:
            read_index, reads = self.confirmed[0]
            if read_index > applied_index:
                break
            self.confirmed.popleft()
            for passed in reads:
                passed()

    def forget(self, given_up: Collection[BarrierPassed]) -> None:
        """Drop reads whose clients no longer wait, so that they don't pile up while there is no leader."""
        for waiting in self._all():
            waiting[:] = [passed for passed in waiting if passed not in given_up]
        self.in_flight = {number: question for number, question in self.in_flight.items() if question.reads}
