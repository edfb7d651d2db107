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

_PLAIN_BYTES: Final = 8 * 1024
_TLS_BYTES: Final = 64 * 1024
"""What an idle connection takes."""
_NEWCOMER_BYTES: Final = 384 * 1024
"""About what a connection takes if a large change follows its sign-in at once."""
_FREE_BYTES: Final = 4096
"""Where everybody may read, connections are welcome to stay. They count only while they hold more input than this."""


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
        self._budget: Final = UnauthenticatedBudget(limits.unauthenticated_bytes, limits.accept_pause_seconds)
        self._drop: Final = drop
        self._tracked: Final[dict[SocketConnection, _Tracked]] = {}

    def should_pause(self, handshakes: int) -> bool:
        """Return whether to delay new connections, given how many are still in their TLS handshake."""
        return self._budget.should_pause(_NEWCOMER_BYTES, handshakes)

    def welcome(self, connection: SocketConnection) -> None:
        """`review` a new connection."""
        self.review(connection)
        if connection.is_unauthenticated:
            self._budget.add_newcomer(self._tracked[connection].evict)
        else:
            self._budget.note_sign_in()

    def note_reply(self, connection: SocketConnection) -> None:
        """Note that a tracked connection has been answered."""
        if self._is_unauthenticated(connection):
            self._budget.remove_newcomer(self._tracked[connection].evict)
        else:
            self.review(connection)

    def review(self, connection: SocketConnection) -> None:
        """Decide whether a connection is unauthenticated, and charge it. This may drop any such connection."""
        if not self._is_unauthenticated(connection):
            if connection.is_unauthenticated:
                self._budget.note_sign_in()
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
