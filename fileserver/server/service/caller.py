"""What the service needs from a client's connection."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Protocol

from fileserver.model.access.users import Author
from fileserver.model.commands import Proposal, Result
from fileserver.model.errors import Error
from fileserver.server.service.accounting.tally import Tally
from fileserver.server.service.scheduler import Account


class Recipient(Protocol):
    """Gets the outcome of proposals, by one call of `applied` or `failed`."""

    @property
    def address(self) -> str:
        """The IP address of the client; empty if it has none."""

    def applied(self, proposals: Sequence[Proposal], results: Sequence[Result]) -> None:
        """Take one result for each proposal."""

    def failed(self, error: Error) -> None:
        """Take the reason why none of the requests in flight has a result."""

    def crashed(self, error: Exception) -> None:
        """Close the connection, because handling one of its requests has raised an unexpected exception."""


class Caller(Recipient, Protocol):
    """A client's connection. It has one group of requests in flight at a time, and may be closed meanwhile."""

    author: Author | None
    """Who makes the requests; None if unknown."""
    keeps_access: bool
    """See `Proposal.keeps_access`."""
    denied_clients: dict[bytes, None]
    """The clients of ``once`` that the store may not know, because ``service.screening`` has denied their changes."""
    screened_bytes: int
    """The content of the changes that wait for that decision."""

    @property
    def account(self) -> Account:
        """What the scheduler charges for its requests."""

    @property
    def tally(self) -> Tally:
        """What it has done lately."""

    def synchronized(self) -> None:
        """Ask for the answers to the queries in flight: the store is recent enough now."""

    def resume(self) -> None:
        """Continue a stream that had to wait."""

    def note_back_pressure(self) -> None:
        """Stop or resume receiving content, since the client's staging has become full or has room again."""


def guarded(recipient: Recipient, action: Callable[..., None], *arguments: object) -> None:
    """Do something for one client. If a bug makes it fail, only that client's connection is closed."""
    try:
        action(*arguments)
    except Exception as error:  # noqa: BLE001 - the other clients must not suffer
        recipient.crashed(error)
