"""An operator who compares the servers as ``bin/fs verify`` does, while the memory of one of them may be damaged.

Sound servers must have the same digest, and the damaged one another. The operator then tells a server any digest, true
or not; :class:`~lab.simulation.cluster.server.SimulatedServer` checks that no sound server stops.
"""

from __future__ import annotations

from lab.simulation.checks.requests import Violation
from lab.simulation.clients.scripted_client import Script, ScriptedClient
from lab.simulation.cluster.server import AS_OPERATOR

HASHING_US = 1_000_000


class VerifyingClient(ScriptedClient):
    """Makes checkpoints, and checks the digests of all servers."""

    def _script(self) -> Script[None]:
        environment = self._environment
        rng = self._rng
        servers = list(self._servers.values())
        name = b"%b.%d" % (self._name.encode(), environment.loop.now_us)
        if rng.random() < 0.3:
            rng.choice(servers).checkpoint_to_damage = name
        yield from self._ask(b"%bcheckpoint %b\r\n" % (AS_OPERATOR, name), 2)
        yield HASHING_US
        digests = {
            server: server.backend.comparison.digest
            for server in servers
            if server.up and server.backend.comparison.checkpoint == name and server.backend.comparison.digest
        }
        sound = {digest for server, digest in digests.items() if not server.is_damaged_at(name)}
        if len(sound) > 1:
            raise Violation(f"servers with the same files have different digests at {name!r}")
        if any(digest in sound for server, digest in digests.items() if server.is_damaged_at(name)):
            raise Violation(f"a server with a damaged file has the digest of the others at {name!r}")
        for digest in sound:
            environment.events["verified"] += 1
            self._disconnect()
            told = rng.choice((digest, "0" * len(digest))).encode()
            yield from self._ask(b"%bcompare %b %b\r\n" % (AS_OPERATOR, name, told), 2)
