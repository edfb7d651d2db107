"""The requests and responses of the S3 port, independent of the HTTP server."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Callable
from typing import TypeAlias

import attrs


@attrs.define(slots=True, weakref_slot=False)
class Request:
    """A request whose head has arrived."""

    method: str
    raw_path: bytes
    """As it was sent, without the query."""
    raw_query: bytes
    headers: dict[str, str]
    """By lower-case name, decoded as Latin-1. Repeated ones are joined with commas."""
    receive: Callable[[], Awaitable[bytes]]
    """Returns the next piece of the body, or nothing at its end. The first call sends ``100 Continue`` if expected.

    Raises S3Error if the client is silent for too long or leaves.
    """
    address: str = ""
    """The client's IP address."""
    certified_user: bytes = b""
    """Whom the client's certificate names; empty if nobody."""
    is_encrypted: bool = False
    trailers: dict[str, str] = attrs.field(factory=dict)
    """The fields after the last chunk of HTTP's own chunked encoding, like `headers`. Known at the end of the body."""
    has_arrived: bool = True
    """Whether the whole body was there when the application was called."""
    bucket_in_host: str = ""
    """Empty if the bucket is in the path."""
    is_from_stranger: bool = False
    """Whether the cluster has users, and the sender hasn't proved to be one."""

    @property
    def resource(self) -> bytes:
        """`raw_path` as it would be with the bucket in the path."""
        return b"/%b%b" % (self.bucket_in_host.encode(), self.raw_path) if self.bucket_in_host else self.raw_path


@attrs.define(slots=True, weakref_slot=False)
class Response:
    """A response. The server adds ``Date``, and ``Content-Length`` unless it is given; to HEAD it sends no body."""

    status: int = 200
    headers: dict[str, str] = attrs.field(factory=dict)
    body: bytes | AsyncGenerator[bytes, None] = b""
    """A generator needs a ``Content-Length``, and is always closed. If it fails, the connection is cut."""


Application: TypeAlias = Callable[[Request], Awaitable[Response]]
