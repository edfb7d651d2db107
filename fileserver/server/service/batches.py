"""Batches of requests from all clients, which share one log entry or one read barrier.

The backend completes each batch exactly once.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from enum import Enum, auto
from typing import Final

import attrs

from fileserver.model.commands import ConfirmMemory, MemoryNeed, Proposal, Result, memory_need
from fileserver.model.content.blobs import BlobIds
from fileserver.model.errors import Error
from fileserver.server.service.caller import Caller, Recipient, guarded
from fileserver.store.commands.executor import may_copy
from fileserver.store.formats.batches import encode_batch, with_blobs
from fileserver.store.meter import Meter


class PartlyFailed(list[Result]):
    """The results of a group whose last proposals were postponed and have then failed, for example with a timeout."""

    def __init__(self, results: Sequence[Result], error: Error, failures: int) -> None:
        super().__init__([*results, *[error] * failures])
        self.error: Final = error
        self.failures: Final = failures


@attrs.frozen
class _Continued:
    """The recipient of a group's postponed proposals, which passes on the results of the whole group."""

    recipient: Recipient
    proposals: Sequence[Proposal]
    results: Sequence[Result]

    @property
    def address(self) -> str:
        return self.recipient.address

    def applied(self, _proposals: Sequence[Proposal], results: Sequence[Result]) -> None:
        self.recipient.applied(self.proposals, [*self.results, *results])

    def failed(self, error: Error) -> None:
        failures = len(self.proposals) - len(self.results)
        self.recipient.applied(self.proposals, PartlyFailed(self.results, error, failures))

    def crashed(self, error: Exception) -> None:
        self.recipient.crashed(error)


def _continued(recipient: Recipient, proposals: Sequence[Proposal], results: Sequence[Result]) -> Recipient:
    if isinstance(recipient, _Continued):  # Hundreds of nested recipients would overflow the stack.
        return attrs.evolve(recipient, results=[*recipient.results, *results])
    return _Continued(recipient, proposals, results) if results else recipient


def confirmation(meter: Meter) -> ChangeBatch:
    """Return the batch that lets the store copy content again. Check the memory first."""
    batch = ChangeBatch(lambda _batch, _results: None)
    batch.proposals.append(Proposal((ConfirmMemory(meter.total_bytes),)))
    return batch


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
            groups = self._groups
            self._groups = []
            self.proposals = []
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
            own = results[start:end]
            yield recipient, proposals[: len(own)], own
            start = end

    def applied(self, results: Sequence[Result]) -> None:
        """Complete the batch with one result for each proposal."""
        self._observe(self, results)
        end = 0
        for recipient, proposals in self._groups:
            start = end
            end += len(proposals)
            try:
                recipient.applied(proposals, results[start:end])
            except Exception as error:  # noqa: BLE001 - like `guarded`, which would cost a call for each request
                recipient.crashed(error)

    def postpones_only_recovery(self, results: Sequence[Result]) -> bool:
        """Return whether the proposals without a result that wait for memory are all reverts, and there are any."""
        waiting = [*filter(may_copy, self.proposals[len(results) :])]
        return bool(waiting) and all(memory_need(each.commands) is MemoryNeed.RECOVERY for each in waiting)

    def partly_applied(self, results: Sequence[Result], memory_full: Error | None) -> list[ChangeBatch]:
        """Complete the batch with too few results, and return a batch for each client whose proposals are postponed.

        With ``memory_full``, the clients that wait for memory get that error instead.
        """
        self._observe(self, results)
        batches = []
        end = 0
        for recipient, proposals in self._groups:
            start = end
            end += len(proposals)
            own = results[start:end]
            rest = proposals[len(own) :]
            if not rest:
                guarded(recipient, recipient.applied, proposals, own)
                continue
            batch = ChangeBatch(self._observe)
            commands = sum(len(it.commands) for it in rest)
            content_bytes = sum(it.content_bytes for it in rest)
            batch.add(_continued(recipient, proposals, own), rest, commands, content_bytes)
            batch.blobs = self.blobs
            if memory_full is not None and any(map(may_copy, rest)):
                batch.failed(memory_full)
            else:
                batches.append(batch)
        return batches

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

    __slots__ = ("_observe", "barrier", "callbacks", "callers", "queries")

    def __init__(self, barrier: Barrier, observe: Callable[[], None]) -> None:
        """``observe`` is called when the barrier has passed, before the callers are."""
        self.barrier: Final = barrier
        self.callers: Final[list[Caller]] = []
        self.callbacks: Final[list[Callable[[Error | None], None]]] = []
        """Callbacks that await the barrier without a query. They get its error, and must not raise."""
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
        for callback in self.callbacks:
            callback(None)

    def failed(self, error: Error) -> None:
        """Complete the batch without answers."""
        for callback in self.callbacks:
            callback(error)
        for caller in self.callers:
            guarded(caller, caller.failed, error)
