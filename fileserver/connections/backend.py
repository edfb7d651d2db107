"""What the client connections ask of whatever carries out their requests.

The connections collect requests into batches and hand them to a :class:`Backend`. It completes each batch by calling
one of the batch's completion methods exactly once, either right away or later from any task of the same thread. The
replies that this leads to are sent by ``batch.flush()``. A backend that completes a batch later calls it once after
completing everything it can, so that the replies go out together.

A batch may be completed after its clients have disconnected; the outcome is dropped then.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from enum import Enum, unique
from typing import Final, Protocol, TypeAlias, TypeVar

import attrs

from fileserver.connections.upload_memory import UploadMemory
from fileserver.protocol.requests import Request
from fileserver.store.commands import CHECK, MAX_EXPTIME_SECONDS, ONCE, STORED_NAME_BYTES_MAX, Field, Result
from fileserver.store.contents import pieces_of
from fileserver.store.store import Store

T = TypeVar("T")
Flush: TypeAlias = Callable[[], None]


@unique
class FailureKind(Enum):
    """What is known about a request that got no result."""

    NOT_APPLIED = "not applied"
    """It was not carried out and won't be."""
    OUTCOME_UNKNOWN = "outcome unknown"
    """It may have been carried out, or may be carried out later."""
    BUSY = "busy"
    """It was refused because of overload. Nothing was changed."""
    REDIRECT = "redirect"
    """Another server carries out such requests."""


@attrs.frozen(slots=True)
class Failure:
    """Why a request got no result."""

    kind: FailureKind
    why: str = ""
    """For people; one line of ASCII."""
    retry_seconds: int = 1
    """For BUSY: when to try again."""
    address: str = ""
    """For REDIRECT: ``host:port`` of the leader's client port."""
    spared: frozenset[int] = frozenset()
    """For the backend's refusal of changes: operations that are accepted all the same."""
    timed_out: bool = False
    """True if the request had to wait too long."""

    def spares(self, change: Request) -> bool:
        """Return whether a change is accepted all the same; a transaction is if all of its changes are."""
        operations = {*change.commands[::5]} - {CHECK} or {change.operation}
        return operations <= self.spared

    def reply(self) -> bytes:
        """Return the reply line that tells the client."""
        if self.kind is FailureKind.BUSY:
            text = f"ERR_BUSY {self.retry_seconds} {self.why}"
        elif self.kind is FailureKind.REDIRECT:
            text = f"ERR_REDIRECT {self.address}"
        else:
            text = f"ERR_INTERNAL {self.kind.value}: {self.why}"
        return text.encode("ascii", "replace") + b"\r\n"


class Requester(Protocol):
    """Gets the outcome of requests: a client connection.

    It waits for one group of requests at a time, and gets their outcome by one call of one of these methods.
    """

    user: bytes
    """Who has signed in; empty if nobody has."""
    credential: int
    """What proves that this is the user (:mod:`fileserver.store.users`)."""
    fair_seconds: float
    """How long its latest work should take, to leave time to others; 0 if it was little."""

    @property
    def address(self) -> str:
        """The IP address of the client; empty if it has none."""

    @property
    def author(self) -> tuple[Field, ...]:
        """The command that says who makes its changes; none if that isn't known."""

    def applied(self, results: Sequence[Result]) -> None:
        """Take the results of its changes."""

    def read(self, requests: Sequence[Request]) -> None:
        """Look these requests up in the store, which is recent enough now."""

    def answer(self, reply: bytes | Sequence[bytes]) -> None:
        """Take the reply to its only request."""

    def failed(self, failure: Failure) -> None:
        """Take the reason why none of its requests got a result."""

    def crashed(self, error: Exception) -> None:
        """End the conversation, because handling one of its requests has raised an unexpected error."""


def guarded(requester: Requester, action: Callable[..., T], *arguments: object) -> T | None:
    """Do something for one client. If a bug makes it fail, end that client's conversation and return None."""
    try:
        return action(*arguments)
    except Exception as error:  # noqa: BLE001 - the other clients must not suffer
        requester.crashed(error)
        return None


def command_of(change: Request, content: Field, author: tuple[Field, ...]) -> tuple[Field, ...]:
    """Return the fields of the commands for a change, behind those that say who makes it."""
    operation, name, argument, exptime, _, once, commands, _ = change
    command: tuple[Field, ...]
    if once is None:
        command = operation, name, argument, exptime, content
    else:
        command = ONCE, once[0], once[1], 0, b"", operation, name, argument, exptime, content
    return author + command + commands


class ChangeBatch:
    """Changes to carry out in this order."""

    __slots__ = ("_count", "_counts", "_requesters", "content_bytes", "fields", "flush")

    def __init__(self, flush: Flush) -> None:
        self.fields: list[Field] = []
        """Their commands, five fields each, ready for :func:`fileserver.store.formats.batches.encode_batch`."""
        self.content_bytes = 0
        self.flush: Final = flush
        self._requesters: list[Requester] = []
        self._counts: list[int] = []  # How many of the changes belong to each requester.
        self._count = 0

    def __len__(self) -> int:
        """Count the changes, which is the number of results to expect."""
        return self._count

    @property
    def names(self) -> Sequence[bytes]:
        """The name of each command."""
        return self.fields[1::5]  # type: ignore[return-value]

    def add(self, requester: Requester, changes: Sequence[Request]) -> None:
        """Add changes whose contents fit into a batch."""
        author = requester.author
        for change in changes:
            if len(change.name) > STORED_NAME_BYTES_MAX or change.exptime > MAX_EXPTIME_SECONDS:
                # The parser has let it through. Encoded, it would spoil the batch or stop every server.
                raise ValueError(f"a change of operation {change.operation} has a field that the log can't hold")
        for change in changes:
            content = change.content
            self.fields += command_of(change, content, author)  # type: ignore[arg-type]  # the content is bytes
            self.content_bytes += len(content)
        self._requesters.append(requester)
        self._counts.append(len(changes))
        self._count += len(changes)

    def absorb(self, later: ChangeBatch) -> None:
        """Append the commands of another batch, which must not be completed itself."""
        self.fields += later.fields
        self.content_bytes += later.content_bytes
        self._requesters += later._requesters
        self._counts += later._counts
        self._count += later._count

    def applied(self, results: Sequence[Result]) -> None:
        """Complete the batch with one result for each change."""
        start = 0
        for requester, count in zip(self._requesters, self._counts, strict=True):
            guarded(requester, requester.applied, results[start : start + count])
            start += count

    def failed(self, failure: Failure) -> None:
        """Complete the batch without results."""
        for requester in self._requesters:
            guarded(requester, requester.failed, failure)


class Upload:
    """One change whose content is too large for a batch.

    Carry it out as a PART command for each of its pieces, in order, followed by ``command(upload_number)``. The backend
    chooses the number. Only the result of the last command counts.
    """

    __slots__ = ("_memory", "_request", "_requester", "content_bytes", "flush", "pieces", "small_requests")

    def __init__(
        self,
        flush: Flush,
        memory: UploadMemory,
        requester: Requester,
        request: Request,
        small_requests: Callable[[], int],
    ) -> None:
        self.flush: Final = flush
        self.small_requests: Final = small_requests
        """Returns a number that grows with the requests that compete with large files."""
        self.pieces: Final = pieces_of(request.content)
        """The content, in pieces of at most PART_BYTES."""
        self.content_bytes: Final = sum(map(len, self.pieces))
        self._requester: Final = requester
        self._request: Final = request
        self._memory: Final = memory
        memory.take(self.content_bytes)

    def command(self, upload_number: int) -> tuple[Field, ...]:
        """Return the fields of the command that uses the pieces."""
        return command_of(self._request, upload_number, self._requester.author)

    def applied(self, results: Sequence[Result]) -> None:
        """Complete the upload with the result of its command."""
        self._memory.release(self.content_bytes)
        guarded(self._requester, self._requester.applied, results)

    def failed(self, failure: Failure) -> None:
        """Complete the upload without a result."""
        self._memory.release(self.content_bytes)
        guarded(self._requester, self._requester.failed, failure)


class ReadBatch:
    """Requests that only look at the store."""

    __slots__ = ("_count", "_requests", "flush")

    def __init__(self, flush: Flush) -> None:
        self.flush: Final = flush
        self._requests: list[tuple[Requester, Sequence[Request]]] = []
        self._count = 0

    def __len__(self) -> int:
        """Count the requests."""
        return self._count

    def add(self, requester: Requester, requests: Sequence[Request]) -> None:
        """Add requests of one client."""
        self._requests.append((requester, requests))
        self._count += len(requests)

    def ready(self) -> None:
        """Complete the batch from the store as it stands. The caller knows that it is recent enough."""
        for requester, requests in self._requests:
            guarded(requester, requester.read, requests)

    def failed(self, failure: Failure) -> None:
        """Complete the batch without looking at the store."""
        for requester, _ in self._requests:
            guarded(requester, requester.failed, failure)


class StatusBatch(ReadBatch):
    """Requests for the status. They are answered in any case: people ask to find out what is wrong."""

    __slots__ = ("_status_reply",)

    patience_us: Final = 250_000
    """How long to wait for a recent state before telling the present one."""

    def __init__(self, flush: Flush, status_reply: Callable[[], bytes]) -> None:
        super().__init__(flush)
        self._status_reply: Final = status_reply

    def ready(self) -> None:
        """Send everyone the same status: making it takes long, and thousands may ask at once."""
        reply = self._status_reply()
        for requester, _ in self._requests:
            requester.answer(reply)

    def failed(self, _failure: Failure) -> None:
        """Tell what this server knows by itself."""
        self.ready()


class SignInBatch(ReadBatch):
    """Sign-ins. They are never redirected: an admin has to reach a follower itself to stop it or compare it."""

    __slots__ = ()


class AdminBatch(ReadBatch):
    """Requests about the server or the cluster, which wait until the users are known to be up to date."""

    __slots__ = ("is_barrier_optional",)

    patience_us: Final = 1_000_000
    """How long to wait for a barrier that is optional."""

    def __init__(self, flush: Flush) -> None:
        super().__init__(flush)
        self.is_barrier_optional = False
        """Set by the backend if it may rely on its own state when the cluster doesn't answer."""

    def failed(self, failure: Failure) -> None:
        """Fail the requests, unless the barrier is optional."""
        if self.is_barrier_optional:
            self.ready()
        else:
            super().failed(failure)


ClockCallback: TypeAlias = Callable[[Failure | None], None]


class Backend(Protocol):
    """Carries out requests. All methods are called on the event loop's thread and return at once."""

    @property
    def store(self) -> Store:
        """The store, for reading only. It stays the same object."""

    def submit(self, batch: ChangeBatch) -> None:
        """Carry out the changes, then complete the batch."""

    def submit_upload(self, upload: Upload) -> None:
        """Carry out one change with a large content, then complete it."""

    def read(self, batch: ReadBatch) -> None:
        """Call ``batch.ready()`` when the store has every change that was acknowledged before this call."""

    def look(self, batch: StatusBatch) -> None:
        """Do the same, but complete the batch soon, whatever the store has by then."""

    def confirm_users(self, batch: AdminBatch) -> None:
        """Call ``batch.ready()`` when permissions can be decided from the store."""

    def clock_us(self) -> int:
        """Return the cluster clock as this server extrapolates it; never less than the store's own."""

    def wait_for_clock(self, deadline_us: int, callback: ClockCallback) -> None:
        """Call back once ``store.clock_us >= deadline_us``, possibly right away, or with a failure.

        The callback sends the replies that it leads to.
        """

    def tell_changes(self, callback: Callable[[], None]) -> None:
        """Call back from now on whenever the store may have changed."""

    def refusal(self) -> Failure | None:
        """Return why no change can be accepted now (overload, a full disk, another server leads), if so."""

    def change_members(self, members_index: int, document: bytes) -> bytes:
        """Begin to change the members of the cluster; return the reply.

        Args:
            members_index: of the present members, as the status has it.
            document: see :mod:`fileserver.cluster.members`.
        """

    def move_leader(self, server_id: int) -> bytes:
        """Begin to let another server lead; return the reply."""

    def compare(self, checkpoint: bytes, digest: bytes) -> bytes:
        """Stop serving if most servers have this digest at a checkpoint, and this one hasn't; return the reply."""

    def status(self) -> Mapping[str, object]:
        """Return the values of the `status` reply, ready for JSON."""
