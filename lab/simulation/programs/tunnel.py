"""A program that is far from its cluster: it is given a tunnel, and has the members' addresses as if from a login.

Now and then, such an address leads to a *twin*: another cluster with the same name and the same members. The twin
answers ``status``, and any other request to it is a violation.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, cast

from fileserver.client.session import Channel, KnownServers
from fileserver.config import Address
from fileserver.model.answers import Status
from fileserver.model.health.status import MemberStatus, ServerStatus
from fileserver.protocol.replies import encode_answer
from fileserver.protocol.requests import ASK_FOR_CODES
from lab.simulation.checks.requests import Violation
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.environment import Environment
from lab.simulation.programs.driver import SimulatedDriver

TUNNEL: Final = Address("tunnel.test", 8080)
TWINS: Final = 0.5
"""The probability that a connection to a member's address reaches the twin."""


class TunnelledDriver(SimulatedDriver):
    """Reaches any server through the tunnel, as through a load balancer."""

    def __init__(self, environment: Environment, servers: Mapping[int, SimulatedServer], seed: str) -> None:
        """See SimulatedDriver."""
        super().__init__(environment, servers, seed)
        self._members: Final = {environment.config.server(each).client: each for each in servers}
        self._name: Final = environment.config.cluster
        self.addresses = KnownServers([TUNNEL, *self.addresses], given=[TUNNEL])

    async def connect(self, server: Address, endpoint: Address, until: float, /) -> Channel:
        """See Driver."""
        if endpoint == TUNNEL:
            return await super().connect(server, self.rng.choice([*self._members]), until)
        if self.rng.random() >= TWINS:
            return await super().connect(server, endpoint, until)
        own_id = self._members[endpoint]
        members = self._members.items()
        servers = [MemberStatus(id=server_id, client=str(address)) for address, server_id in members]
        return _ToTwin(ServerStatus(id=own_id, cluster=self._name, cluster_id="7", leader=own_id, servers=servers))


class _ToTwin:
    def __init__(self, status: ServerStatus) -> None:
        self._status: Final = status
        self._received = b""

    async def send(self, data: bytes | memoryview, _seconds: float, /) -> int:
        if bytes(data).removeprefix(ASK_FOR_CODES) != b"status\r\n":
            raise Violation(f"a client has sent {bytes(data[:60])!r} to server {self._status.id} of another cluster")
        self._received += cast("bytes", encode_answer(Status(self._status.json)))
        return len(data)

    async def receive(self, _seconds: float, /) -> bytes:
        data, self._received = self._received, b""
        return data

    def is_quiet(self) -> bool:
        return not self._received

    def unacknowledged_bytes(self) -> int:
        return 0

    def shut_down(self) -> None:
        pass

    def close(self) -> None:
        pass
