"""The batches that are open for requests while the connections are served."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Final, Protocol

from fileserver.connections.backend import (
    AdminBatch,
    Backend,
    ChangeBatch,
    Failure,
    FailureKind,
    Flush,
    ReadBatch,
    Requester,
    SignInBatch,
    StatusBatch,
    Upload,
)
from fileserver.connections.upload_memory import Sender, UploadMemory
from fileserver.protocol.replies import status_reply
from fileserver.protocol.requests import Request
from fileserver.store.commands import FIELDS_PER_COMMAND
from fileserver.store.contents import PART_BYTES, pieces_of

REQUESTS_MAX: Final = 1024
CONTENT_BYTES_MAX: Final = 2 * 1024 * 1024
"""With more than this the batches are full: other work has to have its turn."""

LARGE_BYTES: Final = 32 * 1024
"""A client that changes more than this at once should take its time."""
SECONDS_PER_BYTE: Final = 1.25e-6
"""How long that should take: every server has to store it."""


class Uploader(Requester, Sender, Protocol):
    """A connection on which a large file has arrived."""


class OpenBatches:
    """Collects requests of all clients, so that the backend gets one batch of changes and one of reads.

    Call `begin`, let the connections add their requests, then `submit`.
    """

    __slots__ = (
        "_admins",
        "_backend",
        "_changes",
        "_clients_lately",
        "_content_bytes",
        "_flush",
        "_groups",
        "_large",
        "_reads",
        "_sign_ins",
        "_statuses",
        "_uploads",
        "failures",
        "groups",
        "refusal",
        "requests",
        "share",
        "upload_memory",
    )

    def __init__(self, backend: Backend, flush: Flush, upload_memory: UploadMemory | None = None) -> None:
        self.upload_memory: Final = upload_memory or UploadMemory()
        self.refusal: Failure | None = None
        """Why no change is accepted at the moment, if so."""
        self.requests = 0
        """How many requests have been handled since `begin`, those that need no backend included."""
        self.groups = 0
        """How many times clients have begun something since `begin`."""
        self.share = REQUESTS_MAX
        """How many requests one client may begin at once. It gets fewer if there are others, so that one that sends
        thousands of requests without waiting doesn't slow them down."""
        self.failures: Final[Counter[FailureKind]] = Counter()
        """How many requests got no result since the server started, for monitoring."""
        self._backend = backend
        self._flush = flush
        self._content_bytes = 0
        self._clients_lately = 1
        self._groups = 0  # Of all times before.
        self._large = 0  # What `small_requests` must not count.
        self._changes = ChangeBatch(flush)
        self._reads = ReadBatch(flush)
        self._sign_ins = SignInBatch(flush)
        self._statuses = self._no_statuses()
        self._admins = AdminBatch(flush)
        self._uploads: list[Upload] = []

    def _no_statuses(self) -> StatusBatch:
        return StatusBatch(self._flush, lambda: status_reply(self._backend.status()))

    @property
    def are_full(self) -> bool:
        """Whether further requests should wait for the next time."""
        return self.requests >= REQUESTS_MAX or self._content_bytes >= CONTENT_BYTES_MAX

    def small_requests(self) -> int:
        """Return a number that grows with the requests of this server's clients, and with the changes of all.

        Those with large contents don't count.
        """
        store = self._backend.store
        if store.unfinished_import is not None:
            return 0  # Restored files keep their versions, so these tell nothing.
        return self._groups + self.groups - self._large + store.version - store.uploads.used

    def begin(self) -> None:
        """Start collecting."""
        self.refusal = self._backend.refusal()
        # Clients don't all have requests each time, so those of the last times count, too.
        self._clients_lately = max(self.groups, self._clients_lately * 7 // 8, 1)
        self.share = REQUESTS_MAX // self._clients_lately
        self._groups += self.groups
        self.groups = self.requests = 0
        self._content_bytes = 0

    def add_changes(self, requester: Requester, changes: Sequence[Request]) -> None:
        """Add changes whose contents fit into a batch."""
        bytes_before = self._changes.content_bytes
        self._changes.add(requester, changes)
        self._content_bytes = self._changes.content_bytes
        if self._content_bytes - bytes_before > LARGE_BYTES:
            requester.fair_seconds += (self._content_bytes - bytes_before) * SECONDS_PER_BYTE
            self._large += 1 + sum(len(change.commands) // FIELDS_PER_COMMAND or 1 for change in changes)

    def add_upload(self, requester: Uploader, change: Request) -> None:
        """Add a change with a large content."""
        self.upload_memory.leave(requester)
        self._uploads.append(Upload(self._flush, self.upload_memory, requester, change, self.small_requests))
        self._large += 1
        self._content_bytes += PART_BYTES  # The rest is carried out piece by piece.

    def add_reads(self, requester: Requester, reads: Sequence[Request]) -> None:
        """Add requests that look at files."""
        self._reads.add(requester, reads)

    def add_sign_in(self, requester: Requester, request: Request) -> None:
        """Add a request to sign in."""
        self._sign_ins.add(requester, (request,))

    def add_status(self, requester: Requester, request: Request) -> None:
        """Add a request for the status."""
        self._statuses.add(requester, (request,))

    def add_admin(self, requester: Requester, request: Request) -> None:
        """Add a request that only an admin may make."""
        self._admins.add(requester, (request,))

    def change_members(self, request: Request) -> bytes:
        """Begin to change the members of the cluster; return the reply."""
        return self._backend.change_members(request.argument, b"".join(pieces_of(request.content)))

    def move_leader(self, request: Request) -> bytes:
        """Begin to let another server lead; return the reply."""
        return self._backend.move_leader(request.argument)

    def compare(self, request: Request) -> bytes:
        """Compare this server with a digest of most servers; return the reply."""
        checkpoint, _, digest = request.name.partition(b" ")
        return self._backend.compare(checkpoint, digest)

    def submit(self) -> None:
        """Hand the requests over to the backend."""
        if self._changes:
            changes, self._changes = self._changes, ChangeBatch(self._flush)
            self._backend.submit(changes)
        if self._reads:
            reads, self._reads = self._reads, ReadBatch(self._flush)
            self._backend.read(reads)
        if self._sign_ins:
            sign_ins, self._sign_ins = self._sign_ins, SignInBatch(self._flush)
            self._backend.read(sign_ins)
        if self._statuses:
            statuses, self._statuses = self._statuses, self._no_statuses()
            self._backend.look(statuses)
        if self._admins:
            admins, self._admins = self._admins, AdminBatch(self._flush)
            self._backend.confirm_users(admins)
        uploads, self._uploads = self._uploads, []
        for upload in uploads:
            self._backend.submit_upload(upload)
