"""Sends a request to one particular member of the cluster.

A member's own address may lead nowhere from here, or to another cluster, as behind a load balancer, a tunnel or
published ports. So the server that the client does reach relays the request. The client connects to the member only if
that server has no link to it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import ExitStack, closing, suppress
from typing import Final

from fileserver.client.client import Client
from fileserver.client.core.call import Call
from fileserver.client.core.connection import Connection
from fileserver.client.core.driver import run
from fileserver.client.core.failures import AttemptError, NoConnectionError
from fileserver.client.core.messages import Reply, encode, status_in
from fileserver.client.errors import ClientError, NotAppliedError, OutcomeUnknownError
from fileserver.model.admin import LEADER, NO_REPLY, NOT_RELAYED, RELAY_SECONDS, Relayable, Top
from fileserver.model.health.status import ServerStatus
from fileserver.model.queries import GetStatus
from fileserver.protocol.requests import Relay

ANOTHER_SERVER: Final = "another server answers there"
_DIRECT_SECONDS: Final = 3.0


async def relay(call: Callable[[Relay], Awaitable[Reply]], server_id: int, request: Relayable) -> Reply | None:
    """Return a member's reply; None if the server that ``call`` reaches can't ask the member. Raises ClientError."""
    reply = await call(Relay(server_id, b"".join(encode(request))))
    if reply == NO_REPLY:
        why = f"no answer within {RELAY_SECONDS:g} s"
        if isinstance(request, GetStatus | Top):
            raise NotAppliedError(why)
        raise OutcomeUnknownError(f"{why}, but the request may still take effect")
    return None if reply == NOT_RELAYED else reply


class Members(ExitStack):
    """The members that a status lists. Closing this closes the client too."""

    def __init__(self, client: Client, status: ServerStatus) -> None:
        super().__init__()
        self.status = status
        self.client: Final = self.enter_context(client)
        self._session: Final = client.session
        self._connections: Final[dict[int, Connection]] = {}

    def relay(self, server_id: int, request: Relayable) -> Reply | None:
        """See `relay`. Only a request for the `LEADER` waits for an election."""

        def send(relayed: Relay) -> Awaitable[Reply]:
            return self._session.perform(Call(relayed, needs_leader=server_id == LEADER))

        return run(relay(send, server_id, request))

    def call(self, server_id: int, request: Relayable) -> Reply:
        """Return the reply of a member or of the `LEADER`. Raises ClientError."""
        if (reply := self.relay(server_id, request)) is not None:
            return reply
        if server_id == LEADER:
            return run(self._session.call(request))
        try:
            connection = self._connections.get(server_id)
            if not (connection and connection.is_reusable and connection.is_usable()):
                connection = self._connections[server_id] = run(self._connect(server_id))
            return run(connection.request(request, _DIRECT_SECONDS, _DIRECT_SECONDS))
        except AttemptError as error:
            raise NotAppliedError(why_silent(self.status, server_id, str(error))) from error

    def status_of(self, server_id: int) -> ServerStatus | None:
        """Return a member's status; None if it doesn't answer."""
        with suppress(ClientError):
            return status_in(self.call(server_id, GetStatus()))
        return None

    async def _connect(self, server_id: int) -> Connection:
        """Try the member's own address, and then the forwarded ones. The session checks the cluster there."""
        servers = self._session.servers
        driver = self._session.driver
        own = self.status.addresses_from(servers.addresses[0].host)
        forwarded = [each for each in servers.addresses if each not in own.values()]
        failures: list[AttemptError] = []
        for address in filter(None, (own.get(server_id), *forwarded)):
            try:
                connection = self.enter_context(closing(await servers.connect(address, driver.now() + _DIRECT_SECONDS)))
                if status_in(await connection.request(GetStatus(), _DIRECT_SECONDS, _DIRECT_SECONDS)).id == server_id:
                    return connection
                connection.close()
                raise NoConnectionError(ANOTHER_SERVER)
            except AttemptError as error:
                failures.append(error)
        if failures:
            raise failures[0]
        raise NoConnectionError("it isn't a member")


def is_linked(status: ServerStatus, server_id: int) -> bool:
    """Return whether the server with this status has a link to a member."""
    return any(it.id == server_id and it.supported_version and it.alive is not False for it in status.servers)


def why_silent(status: ServerStatus, server_id: int, why: str) -> str:
    """Return why a member doesn't answer, and that it isn't down if it `is_linked`."""
    if is_linked(status, server_id):
        return f"can't be reached from here ({why}), but server {status.id} has a link to it"
    return why
