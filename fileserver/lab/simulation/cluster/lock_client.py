"""Clients that compete for one lock with the product's :class:`~fileserver.client.lease.Lease`, and never share it.

They use leases of different lengths, and stall at any moment, as a suspended program does. Locks promise nothing while
a server's clock is wrong, or across the loss of a majority.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from fileserver.client.core.messages import encode
from fileserver.client.lease import Lease
from fileserver.lab.simulation.checks.requests import LOCK, Violation
from fileserver.lab.simulation.cluster.scripted_client import Script, ScriptedClient
from fileserver.lab.simulation.cluster.server import SimulatedServer
from fileserver.lab.simulation.environment import Cluster, Environment
from fileserver.model.commands import Proposal, RequestId

LEASE_SECONDS: Final = (1, 1, 2, 8)
STALLS: Final = 0.15
"""The probability that a client stalls before it sends a request, and before it reads the reply."""
STALL_US_MAX: Final = 3_000_000
ATTEMPTS: Final = 3


class LockClient(ScriptedClient):
    """Acquires, renews and releases the lock, and checks that nobody else holds it."""

    def __init__(
        self,
        environment: Environment,
        servers: Mapping[int, SimulatedServer],
        number: int,
        leases: dict[Lease, Cluster],
    ) -> None:
        """All clients share ``leases``: those that were granted, and by which cluster."""
        super().__init__(environment, servers, f"locker-{number}")
        self._leases = leases
        self._attempts = self._number = 0

    @property
    def _now(self) -> float:
        return self._environment.loop.now_us / 1e6

    def _script(self) -> Script[None]:
        """Try to acquire the lock, renew it a few times, and release or abandon it."""
        self._attempts, self._number = self._attempts + 1, 0
        lease = Lease(LOCK, self._rng.choice(LEASE_SECONDS), self._name.encode())
        for _ in range(self._rng.randint(1, 4)):
            cluster = self._environment.cluster
            reply = yield from self._call(lease.request(self._now))
            if reply is None:
                return
            if isinstance(reply, bytes):
                if self._is_safe(lease):
                    raise Violation(f"{self._name} holds the lock with version {lease.version}, and is told {reply!r}")
                return
            lease.granted(reply)
            self._leases[lease] = cluster
            self._check_is_alone(lease)
            if self.stopped:
                break
            yield int(lease.seconds_until_renewal(self._now) * 1e6)
        if self._rng.random() < 0.8:
            yield from self._call(lease.end())

    def _call(self, request: Proposal) -> Script[int | bytes | None]:
        """Return the result of a request, the line that refuses it, or None if the outcome is unknown."""
        self._number += 1
        request.once = RequestId(b"%b/%d" % (self._name.encode(), self._attempts), self._number)
        yield self._stall_us()
        for _ in range(ATTEMPTS):
            reply = yield from self._ask(
                b"".join(encode(request)), 2 + len(request.commands) if request.is_transaction else 1
            )
            if reply is not None:
                if reply.word not in (b"OK", b"ERR_VERSION", b"ERR_FILE_NOT_FOUND"):
                    raise Violation(f"{self._name} is told {reply.line!r} after {request}")
                yield self._stall_us()
                return int(b"".join(reply.fields) or 0) if reply.word == b"OK" else reply.line
        return None

    def _stall_us(self) -> int:
        return self._rng.randrange(STALL_US_MAX) if self._rng.random() < STALLS else 0

    def _is_safe(self, lease: Lease) -> bool:
        """Return whether the lease's holder may rely on it."""
        environment = self._environment
        is_promised = environment.consistency.clocks_are_true and self._leases.get(lease) is environment.cluster
        return is_promised and lease.seconds_left(self._now) > 0

    def _check_is_alone(self, lease: Lease) -> None:
        if not self._is_safe(lease):
            return
        self._environment.tell("lock", self._name, f"version {lease.version}, {lease.seconds_left(self._now):.3f} s")
        for other in self._leases:
            if other is not lease and self._is_safe(other):
                raise Violation(f"two clients hold the lock, with versions {other.version} and {lease.version}")
            if other.version > lease.version and self._leases[other] is self._leases[lease]:
                raise Violation(f"the lock is held with version {lease.version} after version {other.version}")
