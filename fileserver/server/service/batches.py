"""Batches of requests from all clients, which share one log entry or one read barrier.

The backend completes each batch exactly once.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from enum import Enum, auto
from typing import Final

from fileserver.model.blobs import BlobIds
from fileserver.model.commands import Proposal, Result
from fileserver.model.errors import Error
from fileserver.server.service.caller import Caller, Recipient, guarded
from fileserver.store.formats.batches import encode_batch, with_blobs


class ChangeBatch:
    """Proposals to execute in order."""

    __slots__ = ("_groups", "_observe", "blobs", "commands", "content_bytes", "proposals")

    def __init__(self, observe: Callable[[ChangeBatch, Sequence[Result]], None]) -> None:
        """``observe`` sees the results before the recipients do."""
        self.proposals: list[Proposal] = []
        self.blobs: BlobIds = ()
        """The promised blobs that the proposals use."""
        self.commands = 0
        self.content_bytes = 0
        self._groups: list[tuple[Recipient, Sequence[Proposal]]] = []
        self._observe: Final = observe

    @property
    def is_awaited(self) -> bool:
        """Whether anybody waits for the results. Otherwise the batch must not time out."""
        return bool(self._groups)

    def add(self, recipient: Recipient, proposals: Sequence[Proposal], commands: int, content_bytes: int) -> None:
        """Add the proposals of one client, with their number of commands and size of content."""
        self.proposals += proposals
        self.commands += commands
        self.content_bytes += content_bytes
        self._groups.append((recipient, proposals))

    def absorb(self, later: ChangeBatch) -> None:
        """Take over the proposals of another batch, which must not be completed itself."""
        self.proposals += later.proposals
        self.commands += later.commands
        self.content_bytes += later.content_bytes
        self._groups += later._groups

    def encode(self, cluster_version: int, date_us: int = 0) -> bytes:
        """Return the batch as the log holds it, with the date that its files get.

        The parsers reject fields that the log can't hold. If a bug lets one through, only its client is affected.
        """
        try:
            encoded = encode_batch(self.proposals, cluster_version, date_us=date_us)
            return with_blobs(self.blobs, encoded) if self.blobs else encoded
        except ValueError:
            groups, self._groups, self.proposals = self._groups, [], []
        for recipient, proposals in groups:
            try:
                encode_batch(proposals, cluster_version)
            except ValueError as error:
                recipient.crashed(error)
            else:
                self._groups.append((recipient, proposals))
                self.proposals += proposals
        return encode_batch(self.proposals, cluster_version, date_us=date_us)

    def split(self, results: Sequence[Result]) -> Iterator[tuple[Recipient, Sequence[Proposal], Sequence[Result]]]:
        """Yield each recipient with its proposals and their results."""
        start = 0
        for recipient, proposals in self._groups:
            end = start + len(proposals)
            yield recipient, proposals, results[start:end]
            start = end

    def applied(self, results: Sequence[Result]) -> None:
        """Complete the batch with one result for each proposal."""
        self._observe(self, results)
        end = 0
        for recipient, proposals in self._groups:
            start, end = end, end + len(proposals)
            try:
                recipient.applied(proposals, results[start:end])
            except Exception as error:  # noqa: BLE001 - like `guarded`, which would cost a call for each request
                recipient.crashed(error)

    def failed(self, error: Error) -> None:
        """Complete the batch without results."""
        for recipient, _ in self._groups:
            guarded(recipient, recipient.failed, error)


class Barrier(Enum):
    """How recent the store has to be for a query."""

    READ = auto()
    """It has every change that was acknowledged before the query arrived."""
    SIGN_IN = auto()
    """Like `READ`, but never redirected: an admin has to reach a follower itself to stop it or compare it."""
    ADMIN = auto()
    """Its users are up to date, as far as that can be known."""
    STATUS = auto()
    """As recent as possible within a short time: people ask for the status to find out what is wrong."""


class QueryBatch:
    """Clients that wait for the same barrier."""

    __slots__ = ("_observe", "barrier", "callers", "queries")

    def __init__(self, barrier: Barrier, observe: Callable[[], None]) -> None:
        """``observe`` is called when the barrier has passed, before the callers are."""
        self.barrier: Final = barrier
        self.callers: Final[list[Caller]] = []
        self.queries = 0
        self._observe: Final = observe

    def ready(self) -> None:
        """Complete the batch: the store is recent enough."""
        self._observe()
        for caller in self.callers:
            try:
                caller.synchronized()
            except Exception as error:  # noqa: BLE001 - like `guarded`, which would cost a call for each request
                caller.crashed(error)

    def failed(self, error: Error) -> None:
        """Complete the batch without answers."""
        for caller in self.callers:
            guarded(caller, caller.failed, error)
