"""The requests of the line protocol: the model's proposals and queries, and a few that concern only the connection."""

from __future__ import annotations

from typing import Final, TypeAlias

from fileserver.model.admin import AdminRequest
from fileserver.model.commands import Proposal, RequestId
from fileserver.model.content.contents import Content
from fileserver.model.errors import Reason
from fileserver.model.files import PackedOrigin
from fileserver.model.queries import Query
from fileserver.model.values import value

LINE_BYTES_MAX: Final = 8191
"""The longest request line, not counting its line end."""
ASK_FOR_CODES: Final = b"\xff\xfdc"
"""Telnet's DO with the unassigned option 99: give the errors on this connection their codes.

A request wouldn't do. Servers of 0.13.0 would count it as refused, and some would close the connection. They skip an
option, and since it has no reply, a client needn't know which kind of server it has reached.
"""


@value
class Relay:
    """Pass a request on to a member of the cluster, or with the id 0 to the leader, and send its reply."""

    server_id: int
    request: bytes

    @property
    def is_for_status(self) -> bool:
        """Whether the request is for a status, which needs no permission."""
        return self.request.strip() in (b"status", b"status-disk")


@value
class Begin:
    """Queue the following changes as a transaction."""


@value
class Commit:
    """Execute the transaction."""

    once: RequestId | None = None


@value
class Abort:
    """Discard the transaction."""


@value
class More:
    """Add to the content of the transaction's last change, for senders who don't know its size in advance."""

    content: Content


@value
class Trailer:
    """Add attributes to the transaction's last write, cas or part, such as checksums of content that was streamed."""

    content: Content
    """A JSON object, as :func:`fileserver.protocol.details.encode_attributes` returns it."""


MOUNT_MARK: Final = b"(mount)"
"""A mount introduces itself with this name before its real one, which tells ``top`` what kind of client it is."""


@value
class Introduce:
    """Record the following changes under this name."""

    name: bytes
    keeps_access: bool = False
    """Switches on `Proposal.keeps_access` until the connection ends."""


@value
class ActAs:
    """Make the following requests those of an S3 client. Only the server's own gateway may send this."""

    name: bytes
    credential: int
    """With `NOT_SIGNED_IN`, the user of the client's certificate stays."""
    is_counted: bool
    """Whether each request counts against the user's limit, or none."""


@value
class ReportSignature:
    """Record a wrong signature in the audit log. Only the server's own gateway may send this."""

    name: bytes
    address: bytes


@value
class Unwatch:
    """End the watch."""


@value
class Help:
    """Ask for a summary of the protocol."""


@value
class Quit:
    """Close the connection."""


@value
class SetDetails:
    """Give the file of the next request these attributes. The two are one request with one reply."""

    content: Content
    """A JSON object."""
    modified_us: int = 0
    """Only for an import, as is the origin."""
    origin: PackedOrigin = ()


@value
class BadRequest:
    """A request that is malformed or over a limit. No part of it is executed."""

    why: str
    """For people. Never repeats input, which a browser could be tricked into sending and showing."""
    close: bool
    """True if the server can't tell where the request ends, so that the connection has to be closed."""
    reason: Reason = Reason.BAD_SYNTAX


Control: TypeAlias = (
    Begin | Commit | Abort | More | Trailer | Introduce | ActAs | ReportSignature | Relay | Unwatch | Help | Quit
)
Request: TypeAlias = Proposal | Query | AdminRequest | Control | BadRequest
