"""Clients that never rest."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from tests.stage5_evidence.simulation.scenarios.cluster import SECOND_US, SimulatedCluster
from tests.stage5_evidence.simulation.scenarios.requests import Ask, Want

PATIENCE_US = SECOND_US


class Steady:
    """Clients that send the same request again and again, one to each of these servers.

    Stop them before the scenario ends: a cluster that is written to never settles.
    """

    def __init__(
        self, cluster: SimulatedCluster, servers: Sequence[int], want: Want, pause_us: int, *, reconnects: bool = False
    ) -> None:
        """With ``reconnects``, each request comes on a new connection."""
        self.replies = 0
        self._reconnects = reconnects
        self.served: set[int] = set()
        """The servers that have answered since this was last cleared."""
        self._cluster = cluster
        self._want = want
        self._pause_us = pause_us
        self._is_over = False
        for server in servers:
            self._ask(server)

    def stop(self) -> None:
        """Send no more requests."""
        self._is_over = True

    def _ask(self, server: int) -> None:
        if not self._is_over:
            done = partial(self._go_on, server)
            self._cluster.ask(server, self._want, patience_us=PATIENCE_US, done=done, reconnects=self._reconnects)

    def _go_on(self, server: int, ask: Ask) -> None:
        if ask.ok:
            self.served.add(server)
            self.replies += 1
        self._cluster.loop.after(self._cluster.rng.randint(1, self._pause_us), lambda: self._ask(server))
