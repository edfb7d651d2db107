"""The requests of scenarios, sent to one server, with or without waiting for the reply.

A :class:`Want` says what; an :class:`Asker` is a client that sends it and has the reply checked; an
:class:`Ask` holds the replies so far. Content that is left out is made up: the checker needs all content to be unique.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TypeAlias

import attrs

from fileserver.model.commands import ANY_VERSION, Append, Cas, Delete, Touch, Write
from fileserver.model.queries import Read, Stat
from fileserver.model.values import replace
from lab import replies
from lab.simulation.checks.requests import Operation, Request
from lab.simulation.clients.line_client import SimulatedClient
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.environment import Environment

LATENCY_US = 100
"""The delay from a client to its server."""
PIECE_GAP_US = 50
"""The pause between the pieces of a request."""

ANY_CONTENT = b"(any)"
"""Is replaced by unique content in each request."""

Want: TypeAlias = Operation
"""One request; see the functions below."""


def write(name: bytes, content: bytes = ANY_CONTENT, exptime: int = 0) -> Want:
    """``write``, with an expiry in seconds or 0 for none."""
    return Write(name, content, exptime)


def cas(name: bytes, version: int, content: bytes = ANY_CONTENT) -> Want:
    """``cas`` from that version."""
    return Cas(name, content, version)


def append(name: bytes, content: bytes = ANY_CONTENT) -> Want:
    """``append`` that leaves the expiry alone."""
    return Append(name, content, 0)


def delete(name: bytes, version: int = ANY_VERSION) -> Want:
    """``delete``, of any version if none is named."""
    return Delete(name, version)


def touch(name: bytes, exptime: int) -> Want:
    """``touch``: another expiry, in seconds."""
    return Touch(name, exptime)


def read(name: bytes) -> Want:
    """``read``."""
    return Read(name)


def stat(name: bytes) -> Want:
    """``stat``."""
    return Stat(name)


class Reply(replies.Reply):
    """A reply."""

    @property
    def version(self) -> int:
        """The first number."""
        return int(self.fields[0])

    @property
    def ok(self) -> bool:
        """Whether the request succeeded."""
        return self.word in {b"OK", b"CONTENTS", b"STAT"}


@attrs.define(slots=True, eq=False)
class Ask:
    """Requests that were sent together, and their replies."""

    count: int
    contents: tuple[bytes, ...]
    """The content of each request; empty if it has none."""
    done: Callable[[Ask], None]
    replies: list[Reply] = attrs.field(factory=list)
    lost: bool = False
    """Whether the connection was lost before all replies came."""

    @property
    def is_done(self) -> bool:
        """Whether no more replies will come."""
        return self.lost or len(self.replies) == self.count

    @property
    def ok(self) -> bool:
        """Whether all requests succeeded."""
        return len(self.replies) == self.count and all(reply.ok for reply in self.replies)

    @property
    def reply(self) -> Reply:
        """The reply to the only request."""
        assert self.count == 1, "several requests"
        assert self.replies, "no reply has come"
        return self.replies[0]


def nothing(_ask: Ask) -> None:
    """Do nothing."""


class Asker(SimulatedClient):
    """A client of one server that sends only the requests of a script."""

    def __init__(self, environment: Environment, number: int, server: SimulatedServer) -> None:
        """Not connected yet."""
        super().__init__(environment, {server.server_id: server}, number)
        self.server = server
        self._count = 0
        self._pieces = 1
        self._pending: Ask | None = None

    def think(self) -> None:
        """Do nothing: the script decides."""

    @property
    def is_free(self) -> bool:
        """Whether it waits for no reply."""
        return self._pending is None

    def hang_up(self) -> None:
        """Close the connection; the next request opens another one."""
        self._disconnect()

    def ask(
        self,
        wants: Sequence[Want],
        patience_us: int,
        pieces: int = 1,
        done: Callable[[Ask], None] = nothing,
    ) -> Ask:
        """Send requests in one piece, or cut into several; the connection is dropped after ``patience_us``."""
        assert self.is_free, "one group of requests at a time"
        wanted = [self._wanted(want) for want in wants]
        ask = self._pending = Ask(len(wanted), tuple(request.content for request in wanted), done)
        if self._connection is None and not self._connect():
            self._end(ask)
            return ask
        self._patience_us, self._pieces = patience_us, pieces
        self._ask(wanted)
        return ask

    def _send(self, data: bytes) -> None:
        size = -(-len(data) // self._pieces)
        for number, begin in enumerate(range(0, len(data), size)):
            self._send_after(LATENCY_US + number * PIECE_GAP_US, data[begin : begin + size])
        self._expect_reply()

    def _wanted(self, want: Want) -> Request:
        environment = self._environment
        self._count += 1
        if isinstance(want, (Write, Cas, Append)) and want.content == ANY_CONTENT:
            want = replace(want, content=b"%d.%d;" % (self._number, self._count))
        return Request(self._number, want, environment.loop.now_us, environment.consistency.known_index)

    def _judge(self, request: Request, reply: replies.Reply) -> None:
        super()._judge(request, reply)
        ask = self._pending
        assert ask is not None, "a reply to something"
        ask.replies.append(Reply(reply.line, reply.content))
        if ask.is_done:
            self._end(ask)

    def _lose_connection(self) -> None:
        super()._lose_connection()
        if self._pending is not None:
            self._end(self._pending)

    def _end(self, ask: Ask) -> None:
        ask.lost = len(ask.replies) < ask.count
        self._pending = None
        ask.done(ask)
