"""A backend that does nothing by itself, so that a test decides what is answered, when and in which order."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from io import BytesIO
from typing import Any, Final

from fileserver.model.admin import AdminRequest
from fileserver.model.commands import Command, Proposal
from fileserver.model.content.blobs import Extent
from fileserver.model.errors import Error, Invalid, Reason
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.server.frontends.client_loop import NewConversation
from fileserver.server.frontends.line import LineConversation
from fileserver.server.service.access import AccessControl, AuditLog
from fileserver.server.service.accounting.answer_times import AnswerTimes
from fileserver.server.service.backend import ClockCallback
from fileserver.server.service.batches import Barrier, ChangeBatch, QueryBatch
from fileserver.server.service.service import Service
from fileserver.server.service.write_pacer import WritePacer
from fileserver.store.formats.batches import encode_batch
from fileserver.store.store import Store

SECOND_US: Final = 1_000_000
MAX_FILE_BYTES: Final = 2**20
OPERATOR_TOKEN: Final = b"from-a-file"
SESSION: Final = 1
_OTHER_SESSION: Final = 9


class ManualBackend:
    """Keeps what it is handed. The extrapolated clock is `now_us`; the store's own stays behind until `tick`."""

    def __init__(self, wake: Callable[[], None] = lambda: None, cluster_version: int = SUPPORTED_VERSION) -> None:
        self.store: Final = Store()
        self.store.upgrade(cluster_version)
        self.answer_times: Final = AnswerTimes()
        self.pacer: Final = WritePacer()
        self.takes_kept_deletes = True
        self.wake = wake
        self.now_us = 0
        self.session = SESSION
        self.batches: list[ChangeBatch] = []
        self.bulk: list[ChangeBatch] = []
        self.reads: list[QueryBatch] = []
        self.waiting: list[tuple[int, ClockCallback]] = []
        self.loads: list[tuple[Extent, Callable[[list[bytes] | None], None]]] = []
        self.replicating: list | None = None
        """With a list here, blobs and their callbacks wait in it."""
        self.administered: list[AdminRequest] = []
        self.refused: Error | None = None
        self.allowance_bytes = 1 << 40
        self.takes_recovery = False
        self.status_calls = 0

    def submit(self, batch: ChangeBatch) -> None:
        self.batches.append(batch)

    submit_slow = submit

    def has_room(self, size_bytes: int) -> bool:
        return True

    def submit_bulk(self, batch: ChangeBatch) -> None:
        self.bulk.append(batch)

    def send_ahead(self, staging, blocks) -> None:
        pass

    def keep(self, blob_id, blocks, *, caches=True) -> None:
        self.store.sealer.table.open(blob_id).blocks = dict(enumerate(blocks))

    def replicate(self, ids, done) -> None:
        if self.replicating is None:
            done(None)
        else:
            self.replicating.append((ids, done))

    def synchronize(self, batch: QueryBatch) -> None:
        if batch.barrier is Barrier.ADMIN:
            batch.ready()
        else:
            self.reads.append(batch)

    def load(self, extent: Extent, done: Callable[[list[bytes] | None], None]) -> None:
        self.loads.append((extent, done))

    def set_watching(self, is_watching: bool) -> None:
        pass

    def is_busy(self) -> bool:
        return bool(self.batches or self.bulk or self.reads)

    def clock_us(self) -> int:
        return self.now_us

    def latest_date_us(self) -> int:
        return self.store.dates.passed_us(self.now_us)

    def wait_for_clock(self, deadline_us: int, callback: ClockCallback) -> None:
        self.waiting.append((deadline_us, callback))

    def refusal(self) -> Error | None:
        return self.refused

    def has_memory_for_recovery(self) -> bool:
        return self.takes_recovery

    def refuses_kept_deletes(self) -> bool:
        return not self.takes_kept_deletes

    def allowance_left_bytes(self) -> int:
        return self.allowance_bytes

    def upgrade_needed(self, proposal: Proposal) -> Error | None:
        version = self.store.cluster_version
        return (
            Invalid(Reason.UPGRADING, (proposal.needed_version, version)) if proposal.is_too_new_for(version) else None
        )

    def administer(self, request: AdminRequest) -> None:
        self.administered.append(request)

    def status(self) -> Mapping[str, object]:
        self.status_calls += 1
        return {"id": 1}

    def directory_status(self) -> Mapping[str, object]:
        return {}

    # What tests do with it

    @property
    def changes_waiting(self) -> int:
        """How many proposals are in `batches`."""
        return sum(len(batch.proposals) for batch in self.batches)

    @property
    def queries_waiting(self) -> int:
        """How many queries are in `reads`."""
        return sum(batch.queries for batch in self.reads)

    def apply(self, *commands: Command) -> None:
        """Execute commands as if they came through another server."""
        payload = encode_batch([Proposal((each,)) for each in commands], self.store.cluster_version)
        self.store.apply(self.store.clock_us, _OTHER_SESSION, BytesIO(payload))
        self.wake()

    def complete(self, batch: ChangeBatch) -> None:
        """Execute a batch that the test has taken from `batches` or `bulk`."""
        batch.applied(self.store.apply(self.now_us, self.session, BytesIO(batch.encode(self.store.cluster_version))))
        self.wake()

    def complete_changes(self) -> None:
        """Execute every change that waits."""
        batches, self.bulk, self.batches = self.bulk + self.batches, [], []
        for batch in batches:
            self.complete(batch)

    def complete_reads(self) -> None:
        """Let every barrier pass."""
        batches, self.reads = self.reads, []
        for batch in batches:
            batch.ready()
        self.wake()

    def tick(self, error: Error | None = None) -> None:
        """Advance the store's clock to the extrapolated one and call back those who waited; or fail them."""
        if error is None:
            self.store.advance(self.now_us)
        waiting, self.waiting = self.waiting, []
        for deadline_us, callback in waiting:
            assert error or deadline_us <= self.store.clock_us
            callback(error)
        self.wake()


class Server:
    """A service on a manual backend. It takes turns only when the test says so."""

    def __init__(
        self, *, cluster_version: int = SUPPORTED_VERSION, audit_log: AuditLog | None = None, **options: Any
    ) -> None:
        """``options`` are those of `Service`."""
        self.backend: Final = ManualBackend(cluster_version=cluster_version)
        self.now_us = 0
        """The scheduler's clock."""
        self._is_woken = False
        access = AccessControl(self.backend.store, OPERATOR_TOKEN, audit_log)
        self.service: Final = Service(self.backend, lambda: self.now_us, self._wake, access, **options)

    def _wake(self) -> None:
        self._is_woken = True

    def turn(self) -> bool:
        """Let the service take one turn. Return whether it asks for another, and skip the time until that is due."""
        self._is_woken = False
        self.service.turn()
        deadline_us = self.service.scheduler.deadline_us()
        if not self._is_woken and deadline_us is not None:
            self.now_us = max(self.now_us, deadline_us)
        return self._is_woken or deadline_us is not None

    def settle(self) -> None:
        """Take turns until everyone waits for the backend or for a client."""
        while self.turn():
            pass

    def complete_all(self) -> None:
        """Execute everything, until everyone waits for the clock or for a client."""
        backend = self.backend
        self.settle()
        while backend.batches or backend.bulk or backend.reads:
            backend.complete_changes()
            backend.complete_reads()
            self.settle()


class Client:
    """A client of a server with a manual backend, without any I/O: bytes in, bytes out."""

    def __init__(
        self,
        server: Server | None = None,
        protocol: NewConversation = LineConversation,
        max_file_bytes: int = MAX_FILE_BYTES,
    ) -> None:
        self.server: Final = server or Server()
        self.backend: Final = self.server.backend
        self.service: Final = self.server.service
        self.is_notified = False
        """Whether the conversation has asked its owner to look at it."""
        self.conversation: Final = protocol(self.service, self._notify, "", max_file_bytes)

    def _notify(self) -> None:
        self.is_notified = True

    def sends(self, data: bytes) -> None:
        """Let the conversation receive these bytes, or with none the end of the input, in a pass of its own."""
        self.service.begin_pass()
        self.conversation.receive(data)
        self.service.end_pass()

    def streams(self, data: bytes, chunk_bytes: int = 50_000) -> None:
        """Send bytes in chunks, as a socket does. Execute changes only while the conversation wants no more."""
        for start in range(0, len(data), chunk_bytes):
            self.server.settle()
            if self.conversation.input.is_full:
                self.server.complete_all()
            assert not self.conversation.input.is_full
            self.sends(data[start : start + chunk_bytes])
        self.server.settle()

    def takes(self) -> bytes:
        """Take everything that there is to send."""
        taken = []
        while buffers := self.conversation.output.next_buffers():
            taken.append(b"".join(buffers))
            self.conversation.output.sent(len(taken[-1]))
        return b"".join(taken)

    def takes_all(self) -> bytes:
        """Execute everything that the client has asked for, and take the replies."""
        taken = []
        while True:
            self.server.complete_all()
            taken.append(self.takes())
            if not taken[-1]:
                return b"".join(taken)

    def asks(self, data: bytes) -> bytes:
        """Send requests, and return the replies once everything has been executed."""
        self.sends(data)
        return self.takes_all()
