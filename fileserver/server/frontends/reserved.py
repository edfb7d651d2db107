"""Connections beyond the limit, through which an operator can find out who holds all the others.

The program that leaks connections may run on the server's machine too, so the address alone doesn't identify an
operator. A reserved connection is therefore useless to applications: any request for files gets the usual refusal.
"""

from __future__ import annotations

import socket
from typing import Final

from fileserver.host.ports.listeners import other_machine
from fileserver.model.admin import Relayable
from fileserver.model.errors import Busy, Reason
from fileserver.model.queries import SignIn
from fileserver.protocol.requests import Introduce, Quit, Relay, Request
from fileserver.server.frontends.conversation import Conversation, discard
from fileserver.server.frontends.input import Sink
from fileserver.server.frontends.line import LineConversation

RETRY_SECONDS: Final = 5
_TOO_MANY: Final = Busy(Reason.TOO_MANY_CONNECTIONS, retry_seconds=RETRY_SECONDS)
SILENT_SECONDS_MAX: Final = 1.0
"""A client that hasn't sent its first request by then is refused."""


def is_local(client: socket.socket) -> bool:
    """Return whether a client runs on this machine. Connections to Debian's 127.0.1.1 come from 127.0.0.1."""
    return other_machine(client) in ("", "127.0.0.1")


class ReservedConversation(LineConversation):
    """A conversation that accepts only the requests that inspect and manage servers. Permissions apply as usual."""

    has_asked = False
    """Whether the client has sent such a request."""

    def receive(self, data: bytes) -> None:
        """Take bytes from the client, without the fast path for reads and writes."""
        Conversation.receive(self, data)

    def refuse(self) -> None:
        """Close with the usual refusal, unless the client would take that for the reply to a request in flight."""
        if not (self._in_flight or self.output.is_closed):
            self._close_after(self._encode_error(_TOO_MANY))

    def _begin_group(self, budget: int) -> None:
        if isinstance(self.input.requests[0], Relayable | Relay | SignIn | Introduce | Quit):
            self.has_asked = True
            super()._begin_group(budget)
        else:
            self.input.requests.pop(0)
            self._close_after(self._encode_error(_TOO_MANY))

    def _sink_for(self, request: Request, size: int) -> Sink:
        return discard
