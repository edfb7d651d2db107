"""A request in flight, with its outcome."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, TypeAlias

from fileserver.client.core.messages import Reply, is_long
from fileserver.client.core.retries import Retries
from fileserver.model.commands import Append, Cas, Checkpoint, Command, Patch, Proposal, PutPart, Write
from fileserver.model.content.contents import size_of
from fileserver.protocol.requests import Request

Transfer: TypeAlias = Callable[[Any], Awaitable[Any]]
"""Takes a `Connection`, and returns the call's reply. Raises AttemptError and ClientError."""


class Call:
    """One request. After an attempt, it has either a `reply` or an `error`."""

    __slots__ = (
        "breaks",
        "content_bytes",
        "error",
        "is_change",
        "is_long",
        "is_urgent",
        "keeps_connection",
        "needs_identity",
        "needs_leader",
        "reply",
        "request",
        "retries",
        "takes_idle",
        "transfer",
    )

    reply: Reply
    retries: Retries

    def __init__(self, request: Request, *, needs_leader: bool = True, is_urgent: bool = False) -> None:
        self.request = request
        self.breaks: int | None = None
        """The value of `Servers.breaks` for which the request's versions are valid. With another, it isn't sent."""
        self.needs_leader = needs_leader
        self.is_urgent = is_urgent
        """Whether the request may be pipelined only with other urgent requests, and never beyond its timeout."""
        self.is_change = type(request) is Proposal and type(request.commands[0]) is not Checkpoint
        """Whether the request can change files, users or quotas."""
        self.content_bytes = request.content_bytes if type(request) is Proposal else 0
        self.is_long = is_long(request, self.content_bytes)
        """Whether the request can take the servers seconds, and would be expensive to repeat."""
        self.needs_identity = self.is_change
        """Whether the request may be sent again, so that the cluster has to recognise it."""
        self.transfer: Transfer | None = None
        """Makes an attempt in place of `Connection.exchange`, to stream content. The call has the connection alone."""
        self.keeps_connection = False
        """Whether the connection belongs to the caller once the `transfer` has succeeded."""
        self.takes_idle = True
        """Whether an idle connection will do. A watch that never returns its connection leaves those to requests."""
        self.error: Exception | None = None
        """An AttemptError if the request can be sent again."""

    @property
    def changes(self) -> Sequence[Command]:
        """The request's commands, if it is a change."""
        return self.request.commands if self.is_change and type(self.request) is Proposal else ()

    @property
    def file_bytes(self) -> int:
        """The size of the content to which a server's `max_file_bytes` applies."""
        with_files = (each for each in self.changes if isinstance(each, Write | Cas | Append | Patch | PutPart))
        return sum(size_of(each.content) for each in with_files)
