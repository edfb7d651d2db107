"""An in-memory server without sockets: the real parser, service, store, jobs and gateway, on a simulated clock."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import closing
from functools import partial
from http import HTTPStatus
from io import BytesIO
from random import Random
from types import coroutine
from typing import Final

from fileserver.model.access.users import BY_CERTIFICATE, Author
from fileserver.model.content.blobs import Extent
from fileserver.model.keeping.kept import DAY_US
from fileserver.server.alone import AloneBackend
from fileserver.server.frontends.line import LineConversation
from fileserver.server.resources import compactor, pruner
from fileserver.server.resources.cluster_date import ClusterDate
from fileserver.server.resources.sealing import IDLE_POLL_US, SealingJob
from fileserver.server.service.accounting.tally import RELAYED
from fileserver.server.service.scheduler import Account
from fileserver.server.service.service import Service
from fileserver.store.formats.survey import SnapshotSurvey
from fileserver.store.store import Store
from fileserver.store.tables.history.history import History
from tests.stage5_evidence.fuzzing.costs.gateway import Gateway, Pipe
from tests.stage5_evidence.fuzzing.costs.recipes import encode, repeated, single
from tests.stage5_evidence.fuzzing.costs.web import WebRequest, is_web

_DATE_US: Final = 1_800_000_000_000_000
_FILE_BYTES_MAX: Final = 1 << 30
_HISTORY_BYTES: Final = 1 << 16
"""Small, so that the history's own limit doesn't look like growth."""
_FREE_BYTES: Final = 36 << 20
_STEPS_PER_COST: Final = 10
_BUSY_US: Final = 30_000
_IDLE_US: Final = 2 * (pruner.POLL_US + pruner.PAUSE_US)
"""Has several slices of a search for due versions, wherever the pruner is in its cycle."""
_RECEIVED_AT_ONCE: Final = 1 << 16
_MONTH_US: Final = 32 * DAY_US
"""Longer than any rule of the search keeps something."""


@coroutine
def _sleep(pause_us: int) -> Generator[int, None, None]:
    yield pause_us


async def _load(extent: Extent) -> list[bytes] | None:
    return extent.from_memory()


def _unmeasured(turn: Callable[[], object]) -> object:
    return turn()


class _Signal:
    is_set = False

    def set(self) -> None:
        self.is_set = True

    async def wait(self) -> None:
        while not self.is_set:
            await _sleep(1000)


class Subject:
    """A server with one client."""

    def __init__(self, size: int, steps: Iterable[str]) -> None:
        """Build a state. Compaction and sealing get some time after each repetition."""
        self.store: Final = Store(History(_HISTORY_BYTES))
        self.take_turn: Callable[[Callable[[], object]], object] = _unmeasured
        """Replace this to measure the turns."""
        self.work_us: Callable[[], int] = lambda: 0
        """The scheduler's work clock. Replace this by one that follows what is measured."""
        self.sent_bytes = self.answer_bytes = self.charged = 0
        """These and `is_refused` describe the last step. Both the scheduler and the store charge."""
        self.is_refused = False
        self._size, self._random = size, Random(0)
        self._now_us, self._is_woken = 1, False
        self._backend = backend = AloneBackend(self._now, self._wake, self.store, _FILE_BYTES_MAX)
        date = ClusterDate(self.store, lambda: _DATE_US + self._now_us, self._now, backend.clock_us)
        backend._date = date  # noqa: SLF001 - the machine's date would make runs differ
        self._service = service = Service(
            backend, self._now, self._wake, work_us=self._work, free_bytes=lambda: _FREE_BYTES
        )
        service.scheduler.end_turn = partial(self._note_charge, service.scheduler.end_turn)
        self._client = LineConversation(service, self._wake, "", _FILE_BYTES_MAX)
        self._relayed: Final[dict[Pipe, LineConversation]] = {}
        jobs = (
            backend.pruner(service.scheduler, _sleep).run(),
            compactor.Compactor(service, _Signal, _sleep, lambda: True).run(),
            *(
                task()
                for task in SealingJob(self.store, self._execute, _load, _sleep, lambda: True, 1 << 20, 4 << 20).tasks()
            ),
        )
        self._due_us = {job: job.send(None) for job in jobs}
        for step in steps:
            self.run(step)
            if step.startswith("N"):
                self._idle(max(compactor.POLL_US, IDLE_POLL_US) + _BUSY_US)

    def run(self, step: str) -> None:
        """Run a step of a recipe."""
        self.sent_bytes = self.answer_bytes = self.charged = 0
        self.is_refused = False
        if step == "idle":
            self._idle(_IDLE_US)
        elif step == "month":
            self._now_us += _MONTH_US
            self._idle(_IDLE_US)
        elif step == "snapshot":
            self.answer_bytes = sum(map(len, self._snapshot()))
        elif step == "install":
            self.install(self._snapshot())
        elif is_web(single(step)):
            self._ask_gateway([WebRequest.parse(each, self._size) for each in repeated(step, self._size, 0)])
        else:
            data = b"".join(encode(step, self._size, self.store.version, self._random))
            self.sent_bytes = len(data)
            self._send(self._client, data)

    def install(self, chunks: Iterable[bytes]) -> None:
        """Replace the state by a snapshot, as a follower does."""
        chunks, survey, made = [*chunks], SnapshotSurvey(self.store.sealer.table), []
        for chunk in chunks:
            self.take_turn(partial(survey.feed, chunk))
        self.take_turn(lambda: made.append(self.store.unload()))
        while made:
            self.take_turn(lambda: next(made[0], True) and made.clear())
        restore = self.store.begin_restore()
        for chunk in chunks:
            self.take_turn(partial(restore.feed, chunk))
        self.take_turn(restore.finish)

    def reconnect(self) -> None:
        """End what a request has begun on the connection, such as a watch, but remain the same user."""
        old, self._client = self._client, LineConversation(self._service, self._wake, "", _FILE_BYTES_MAX)
        self._client.author = old.author
        old.lose()

    def _snapshot(self) -> Iterator[bytes]:
        made = []
        self.take_turn(lambda: made.append(self.store.snapshot()))
        chunks = made.pop()
        while True:
            self.take_turn(lambda: made.append(next(chunks, None)))
            if made[-1] is None:
                return
            yield made.pop()

    def _ask_gateway(self, requests: list[WebRequest]) -> None:
        """Count the turns of both processes, but only the gateway's traffic with its client."""

        def around_turn(turn: Callable[[], object]) -> None:
            self.take_turn(turn)
            self._serve_pipes(gateway.pipes)

        author, rules = self._client.author, self.store.kept.rules
        gateway = Gateway(
            author.name if author else b"", lambda: int(bool(rules.by_prefix or rules.lifecycles)), around_turn
        )
        measured = self.take_turn
        try:
            with closing(gateway):
                self.take_turn = _unmeasured
                gateway.open(requests[0].port)
                self.take_turn, self.charged = measured, 0
                for request in requests:
                    status, size = gateway.ask(request)
                    self.sent_bytes += len(request.target) + len(request.body)
                    self.answer_bytes += size
                    self.is_refused |= status >= HTTPStatus.BAD_REQUEST
                self.take_turn = _unmeasured
        finally:
            self.take_turn = measured
            while self._relayed:
                self._relayed.popitem()[1].lose()

    def _serve_pipes(self, pipes: list[Pipe]) -> None:
        for pipe in pipes:
            if pipe not in self._relayed:
                self._relayed[pipe] = new = LineConversation(self._service, self._wake, "", _FILE_BYTES_MAX)
                new.is_relayed, new.tally.protocol = True, RELAYED
                new.author = Author(pipe.user, BY_CERTIFICATE) if pipe.user else None
            data = bytes(pipe.requests)
            pipe.requests.clear()
            self._send(self._relayed[pipe], data)
        if any(each.output.unsent_bytes for each in self._relayed.values()):
            self._settle()

    def _send(self, client: LineConversation, data: bytes) -> None:
        for start in range(0, len(data), _RECEIVED_AT_ONCE):
            self.take_turn(partial(self._receive, client, data[start : start + _RECEIVED_AT_ONCE]))
            self._settle()

    def _receive(self, client: LineConversation, data: bytes) -> None:
        self._service.begin_pass()
        client.receive(data)
        self._service.end_pass()

    def _settle(self) -> None:
        while True:
            self._is_woken = False
            self.take_turn(self._backend.turn)
            if not self.store.is_halfway:
                self.charged += self.store.meter.batch_steps // _STEPS_PER_COST
                self.store.meter.begin_batch()
            self.take_turn(self._service.turn)
            while buffers := self._client.output.next_buffers():
                self.is_refused |= any(b"ERR_" in bytes(each[:200]) for each in buffers)
                size = sum(map(len, buffers))
                self.answer_bytes += size
                self.take_turn(partial(self._client.output.sent, size))
            for pipe, client in self._relayed.items():
                if not pipe.replies and (data := b"".join(client.output.next_buffers())):
                    pipe.reply(data)
                    self.take_turn(partial(client.output.sent, len(data)))
            if not self._is_woken:
                if (deadline_us := self._service.scheduler.deadline_us()) is None:
                    return
                self._now_us = max(self._now_us, deadline_us)

    def _idle(self, duration_us: int) -> None:
        end_us = self._now_us + duration_us
        while (due_us := min(self._due_us.values())) <= end_us:
            self._now_us = max(self._now_us, due_us)
            self.take_turn(self._continue_job)
            self._settle()
        self.take_turn(self._service.tick)

    async def _execute(self, batch: bytes) -> None:
        await _sleep(0)  # A cluster applies the batch in a later turn.
        self.store.apply(self.store.clock_us, self._backend.session, BytesIO(batch))

    def _continue_job(self) -> None:
        job = min(self._due_us, key=self._due_us.__getitem__)
        self._due_us[job] = self._now_us + max(job.send(None), 1000)

    def _note_charge(self, end_turn: Callable[[Account], object], account: Account) -> object:
        self.charged += account.cost
        return end_turn(account)

    def _work(self) -> int:
        return self.work_us()

    def _now(self) -> int:
        return self._now_us

    def _wake(self) -> None:
        self._is_woken = True
