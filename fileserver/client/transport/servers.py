"""Chooses the server for each new connection.

The servers take turns. One that has failed lately is avoided, as long as there are others.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, TypeAlias

from fileserver.client.transport.connection import Connection
from fileserver.client.transport.failures import NoConnectionError, NotAServerError
from fileserver.client.transport.lookups import Lookups
from fileserver.config import Address

if TYPE_CHECKING:
    from fileserver.client.transport.encryption import Encryption, Tls

Auth: TypeAlias = tuple[str, str] | Callable[[Address], tuple[str, str] | None]
"""A user and a token; or a function that returns these for a server, or None not to sign in there."""
_AVOIDED_SECONDS = 30.0


class Servers:
    """The servers of one client. Each can have several IP addresses, which may even be different servers."""

    def __init__(self, servers: Sequence[Address], tls: Tls | None = None, auth: Auth | None = None) -> None:
        """Read the certificates, if any. Raises CertificateError."""
        self._auth = auth
        self._servers = servers
        self._encryption = None if tls is None else _encryption(tls)
        self._turn = 0
        self._lookups = Lookups()
        self._failed_at: dict[Address, float] = {}
        """When a server failed last, by its address as the user has given it, and by its IP address."""

    def connect(self, server: Address | None, until: float) -> Connection:
        """Connect to a server, or else to the next one, and sign in. Raises AttemptError, DeniedError."""
        server = server or self._next()
        try:
            connection = self._connect(server, until)
        except (NoConnectionError, NotAServerError):
            self._failed_at[server] = time.monotonic()
            raise
        if self._auth is not None:
            try:
                if credentials := self._auth(server) if callable(self._auth) else self._auth:
                    connection.sign_in(*credentials, until)
            except BaseException:
                connection.close()
                raise
        return connection

    def replace(self, servers: Sequence[Address]) -> None:
        """Use these servers from now on."""
        self._servers = servers

    def avoid(self, connection: Connection) -> None:
        """Prefer other servers to the one that this connection leads to."""
        self._failed_at[connection.server] = self._failed_at[connection.endpoint] = time.monotonic()

    def _next(self) -> Address:
        turn = self._turn % len(self._servers)
        self._turn += 1
        return min([*self._servers[turn:], *self._servers[:turn]], key=self._last_failure)

    def _connect(self, server: Address, until: float) -> Connection:
        endpoints = [Address(host, server.port) for host in self._lookups.find(server.host, until)]
        failure = NoConnectionError("the host has no address")
        for endpoint in sorted(endpoints, key=self._last_failure):
            try:
                return Connection(server, endpoint, until, self._encryption)
            except NoConnectionError as error:
                failure = error
                self._failed_at[endpoint] = time.monotonic()
                if time.monotonic() >= until:
                    break
        raise failure

    def _last_failure(self, address: Address) -> float:
        """Return when a server failed; what was long ago doesn't count."""
        failed_at = self._failed_at.get(address, -math.inf)
        return failed_at if time.monotonic() < failed_at + _AVOIDED_SECONDS else -math.inf


def _encryption(tls: Tls) -> Encryption:
    from fileserver.client.transport.encryption import Encryption  # noqa: PLC0415 - it takes time, and few need it

    return Encryption(tls)
