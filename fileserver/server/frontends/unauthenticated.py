"""The budget and the deadline of the connections that may write nothing and haven't signed in."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

import attrs

from fileserver.host.ports.unauthenticated import Evict, UnauthenticatedBudget
from fileserver.server.frontends.limits import Limits
from fileserver.server.frontends.socket_connection import SocketConnection
from fileserver.server.service.access import AccessControl
from raftnode.network.tls.tls_socket import TlsSocket

UNAUTHENTICATED_RECEIVE_BYTES: Final = 4096
"""How much to receive from such a connection at once, and how far ahead of the request in flight.

A large change may follow a sign-in at once. It stays in the kernel until the sign-in is answered.
"""
_PLAIN_BYTES: Final = 8 * 1024
_TLS_BYTES: Final = 48 * 1024
"""What an idle connection takes."""
_FREE_BYTES: Final = 4096
"""Where everybody may read, connections are welcome to stay. They count only while they hold more input than this."""


def has_sent_ahead(connection: SocketConnection) -> bool:
    """Return whether to receive nothing more from such a connection until its earlier requests are answered."""
    pending = connection.conversation.input
    return pending.is_unparsed and pending.parser.unparsed_bytes >= UNAUTHENTICATED_RECEIVE_BYTES


@attrs.define
class _Tracked:
    evict: Evict
    incomplete_since: float | None = None
    """When it was first seen in the middle of its current request."""


class Unauthenticated:
    """Tracks the connections of one client loop whose `SocketConnection.is_unauthenticated` is set."""

    def __init__(self, access: AccessControl, limits: Limits, drop: Callable[[SocketConnection], None]) -> None:
        """``drop`` closes a connection, and calls `forget`."""
        self._access: Final = access
        self._budget: Final = UnauthenticatedBudget(limits.unauthenticated_bytes)
        self._drop: Final = drop
        self._tracked: Final[dict[SocketConnection, _Tracked]] = {}

    def note_reply(self, connection: SocketConnection) -> None:
        """Stop tracking a connection if the reply that it has got was to a successful sign-in."""
        if not self._is_unauthenticated(connection):
            self.forget(connection)

    def review(self, connection: SocketConnection) -> None:
        """Decide whether a connection is unauthenticated, and charge it. This may drop any such connection."""
        if not self._is_unauthenticated(connection):
            self.forget(connection)
            return
        if not connection.is_unauthenticated:
            connection.is_unauthenticated = True
            self._tracked[connection] = _Tracked(partial(self._evict, connection))
        evict = self._tracked[connection].evict
        if size_bytes := self._size_of(connection):
            self._budget.hold(evict, size_bytes)
        else:
            self._budget.release(evict)

    def forget(self, connection: SocketConnection) -> None:
        """Stop tracking a connection."""
        if connection.is_unauthenticated:
            connection.is_unauthenticated = False
            self._budget.release(self._tracked.pop(connection).evict)

    def drop_overdue(self, now: float, seconds_max: float) -> None:
        """Drop the connections that have been sending one request for too long, however steadily. Call regularly."""
        for connection, tracked in list(self._tracked.items()):
            since = tracked.incomplete_since
            if not connection.conversation.input.parser.in_request:
                tracked.incomplete_since = None
            elif since is None or connection.sent_at > since:
                tracked.incomplete_since = now
            elif now - since > seconds_max and connection.conversation.awaits_input:
                self._drop(connection)

    def _is_unauthenticated(self, connection: SocketConnection) -> bool:
        conversation = connection.conversation
        return not (self._access.may_write(conversation) or self._access.user_of(conversation) or connection.is_relayed)

    def _size_of(self, connection: SocketConnection) -> int:
        input_bytes = connection.conversation.input_bytes
        if input_bytes <= _FREE_BYTES and not self._access.must_sign_in(connection.conversation):
            return 0
        return input_bytes + (_TLS_BYTES if isinstance(connection.socket, TlsSocket) else _PLAIN_BYTES)

    def _evict(self, connection: SocketConnection) -> None:
        # The charge is from when it last sent something. It may have signed in or been answered since.
        if self._is_unauthenticated(connection) and self._size_of(connection):
            self._drop(connection)
