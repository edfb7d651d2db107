"""A client that still reaches the old servers after ``recover``, and writes to them."""

from __future__ import annotations

from collections.abc import Mapping

from fileserver.model.commands import Write
from lab.simulation.checks.requests import Request
from lab.simulation.clients.line_protocol import encode
from lab.simulation.clients.scripted_client import Script, ScriptedClient
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.environment import Environment

NUMBER = 3_000
NOTICED_US = 3_000_000
"""How long old servers may take to learn that their cluster has a successor."""
SERVED_LATE = "served by an abandoned cluster"
"""The event of a change that was sent later than that, and was acknowledged."""


class StrayClient(ScriptedClient):
    """Only the old cluster's checker knows its requests. So the new one fails the run if it ever makes one of them."""

    def __init__(self, environment: Environment, servers: Mapping[int, SimulatedServer]) -> None:
        """Prepare a client of those servers that are abandoned."""
        super().__init__(environment, servers, "stray")
        self._count = 0

    def _can_reach(self, server: SimulatedServer) -> bool:
        return server.is_abandoned

    def _script(self) -> Script[None]:
        environment = self._environment
        server = self._server
        assert server is not None, "a script begins with a connection"
        old = environment.abandoned[server.cluster]
        self._count += 1
        write = Write(b"file-0", b"stray.%d;" % self._count)
        request = Request(NUMBER, write, environment.loop.now_us, old.consistency.known_index)
        old.consistency.asks(request)
        reply = yield from self._ask(encode(request))
        if reply is not None and reply.word == b"OK":
            old.consistency.changed(request, int(reply.fields[0]))
            # This is no violation, since a fault may keep the two clusters apart.
            environment.events[SERVED_LATE] += request.called_us > old.since_us + NOTICED_US
