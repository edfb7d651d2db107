"""A backend that does nothing by itself, so that a test decides what is answered, when and in which order."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from io import BytesIO
from typing import Final

from fileserver.connections.backend import ChangeBatch, ClockCallback, Failure, ReadBatch, StatusBatch, Upload
from fileserver.connections.long_replies.long_replies import LongReplies
from fileserver.connections.requests.connection import Connection
from fileserver.connections.requests.open_batches import OpenBatches
from fileserver.connections.requests.reading import StoreReader
from fileserver.store.commands import PART, Field
from fileserver.store.formats.batches import encode_batch
from fileserver.store.store import Store

SECOND_US: Final = 1_000_000


class ManualBackend:
    """Keeps what it is handed. The extrapolated clock is `now_us`, the store's own stays behind until `tick`."""

    def __init__(self) -> None:
        self.store: Final = Store()
        self.now_us = 0
        self.batches: list[ChangeBatch] = []
        self.uploads: list[Upload] = []
        self.reads: list[ReadBatch] = []
        self.waiting: list[tuple[int, ClockCallback]] = []
        self.told: list[Callable[[], None]] = []
        self.refused: Failure | None = None
        self.looks = 0
        """How often the status was asked for."""

    def submit(self, batch: ChangeBatch) -> None:
        self.batches.append(batch)

    def submit_upload(self, upload: Upload) -> None:
        self.uploads.append(upload)

    def read(self, batch: ReadBatch) -> None:
        self.reads.append(batch)

    def look(self, batch: StatusBatch) -> None:
        self.reads.append(batch)

    def confirm_users(self, batch: ReadBatch) -> None:
        batch.ready()

    def clock_us(self) -> int:
        return self.now_us

    def wait_for_clock(self, deadline_us: int, callback: ClockCallback) -> None:
        self.waiting.append((deadline_us, callback))

    def tell_changes(self, callback: Callable[[], None]) -> None:
        self.told.append(callback)

    def move_leader(self, server_id: int) -> bytes:
        return b"OK %d\r\n" % server_id

    def compare(self, checkpoint: bytes, digest: bytes) -> bytes:
        return b"OK %b %b\r\n" % (checkpoint, digest)

    def change_members(self, members_index: int, document: bytes) -> bytes:
        return b"OK %d %b\r\n" % (members_index, document)

    def refusal(self) -> Failure | None:
        return self.refused

    def status(self) -> Mapping[str, object]:
        self.looks += 1
        return {"id": 1}

    # What tests do with it

    def apply(self, *fields: Field) -> None:
        """Put something into the store past all connections."""
        self.store.apply(self.store.clock_us, 9, BytesIO(encode_batch(fields)))
        self._tell()

    def _tell(self) -> None:
        for callback in self.told:
            callback()

    def complete_changes(self) -> None:
        """Carry out every change that waits."""
        uploads, self.uploads = self.uploads, []
        for number, upload in enumerate(uploads, 1):
            for piece in upload.pieces:
                self.apply(PART, b"", number, 0, piece)
            upload.applied(self.store.apply(self.now_us, 9, BytesIO(encode_batch(upload.command(number)))))
        batches, self.batches = self.batches, []
        for batch in batches:
            batch.applied(self.store.apply(self.now_us, 1, BytesIO(encode_batch(batch.fields))))
        self._tell()

    def complete_reads(self) -> None:
        """Have every batch of reads evaluated."""
        batches, self.reads = self.reads, []
        for batch in batches:
            batch.ready()

    def tick(self, failure: Failure | None = None) -> None:
        """Let the store's clock come to where the extrapolated one is, and call back who waited; or fail them."""
        if failure is None:
            self.store.advance(self.now_us)
        waiting, self.waiting = self.waiting, []
        for deadline_us, callback in waiting:
            assert failure or deadline_us <= self.store.clock_us
            callback(failure)


class Server:
    """What the connections to one server share."""

    def __init__(self) -> None:
        self.backend: Final = ManualBackend()
        self.updated: Final[deque[Connection]] = deque()
        self.flushes = 0
        self.long_replies: Final = LongReplies(self.backend, self._flush, lambda: None)
        self.reader: Final = StoreReader(self.backend, self._flush, self.long_replies)
        self.batches: Final = OpenBatches(self.backend, self._flush)

    def _flush(self) -> None:
        self.flushes += 1


class Client:
    """A client of a server with a manual backend, without any I/O: bytes in, bytes out."""

    def __init__(self, server: Server | None = None, protocol: Callable[..., Connection] = Connection) -> None:
        self.server: Final = server or Server()
        self.backend: Final = self.server.backend
        self.batches: Final = self.server.batches
        self.connection: Final = protocol(self.batches, self.server.reader, self.server.updated, 2**20)

    def sends(self, data: bytes) -> None:
        """Let the connection receive these bytes, or with none the end of the input, and proceed."""
        self.connection.receive(data)
        self.proceeds()

    def proceeds(self) -> None:
        """Let the connection go on, and hand its requests to the backend."""
        self.batches.begin()
        self.connection.proceed()
        self.batches.submit()

    def takes(self) -> bytes:
        """Take everything that there is to send."""
        taken = b""
        while buffers := self.connection.next_output():
            data = b"".join(buffers)
            self.connection.sent(len(data))
            taken += data
        return taken

    def takes_all(self) -> bytes:
        """Carry out everything that the client has asked for, and take the replies."""
        taken = b""
        is_busy = True
        while is_busy:
            self.backend.complete_changes()
            self.backend.complete_reads()
            while self.server.long_replies.turn():
                pass
            part = self.takes()
            taken += part
            is_busy = bool(part) or self.connection.can_proceed
            self.proceeds()
        return taken
