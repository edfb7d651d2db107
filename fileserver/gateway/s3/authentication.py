"""Who sends a request to the S3 port."""

from __future__ import annotations

import attrs

from fileserver.client.core.driver import Channel
from fileserver.client.core.failures import NoConnectionError
from fileserver.client.core.pipelining import PipeliningSession
from fileserver.client.drivers.asynchronous import AnyioDriver
from fileserver.config import Address, ClusterConfig
from fileserver.gateway.line_client import Connect, Requester
from fileserver.gateway.s3.messages import Request
from fileserver.gateway.s3.signatures import ChunkVerifier


@attrs.define(slots=True)
class Sender:
    """The sender of one request."""

    session: PipeliningSession
    """Has the sender's rights."""
    user: str = ""
    """Empty if the sender is no user."""
    chunks: ChunkVerifier | None = None


class _PrivateDriver(AnyioDriver):
    def __init__(self, connect: Connect, requester: Requester) -> None:
        super().__init__()
        self._connect, self._requester = connect, requester

    async def resolve(self, host: str, until: float) -> tuple[str, ...]:
        return (host,)

    async def connect(self, server: Address, endpoint: Address, until: float) -> Channel:
        try:
            return await self._connect(self._requester)
        except OSError as error:
            raise NoConnectionError(str(error.strerror or error)) from error


class Authenticator:
    """Gives each request a session with the rights of `anyone`, or of the client certificate's user."""

    def __init__(self, config: ClusterConfig, connect: Connect) -> None:
        self._seconds, self._connect = config.request_timeout_us / 1e6, connect
        self._sessions: dict[Requester, PipeliningSession] = {}

    async def authenticate(self, request: Request, *, fresh: bool = False) -> Sender:
        """Return who sends a request. Raises S3Error and ClientError."""
        requester = Requester(request.address, request.certified_user)
        if fresh or requester not in self._sessions:
            driver, name = _PrivateDriver(self._connect, requester), request.address.encode()
            self._sessions[requester] = PipeliningSession(driver, [Address("server", 0)], self._seconds, name)
        return Sender(self._sessions[requester])
