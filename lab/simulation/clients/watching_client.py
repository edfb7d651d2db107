"""A client that watches changes, and checks that each comes once and in order.

After a lost connection it continues on any server from the last change that it knows. Only if the history no longer has
what comes next, it begins anew with the present.
"""

from __future__ import annotations

from collections.abc import Mapping
from random import Random

from lab.replies import Reply
from lab.simulation.checks.history import HistoryChecker
from lab.simulation.checks.requests import Violation
from lab.simulation.clients.connected_client import ConnectedClient
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.environment import Environment

PAUSE_US = 500_000
"""The longest time before the next attempt."""
PATIENCE_US = 5_000_000
"""How long the watch may take to begin."""


class WatchingClient(ConnectedClient):
    """See the module's docstring."""

    def __init__(
        self, environment: Environment, servers: Mapping[int, SimulatedServer], number: int, prefix: bytes = b""
    ) -> None:
        """Prepare a client of these servers that watches the files whose names begin with ``prefix``."""
        super().__init__(environment, servers, Random(f"watching client {environment.seed} {number}"), PATIENCE_US)
        self._prefix = prefix
        self._known_version: int | None = None
        """The last change seen; None to begin with the present."""
        self._is_watching = False

    @property
    def _past(self) -> HistoryChecker:
        return self._environment.consistency.past

    @property
    def is_idle(self) -> bool:
        """Whether it knows of every change."""
        return (
            self._is_watching
            and self._known_version is not None
            and self._past.next_change(self._known_version, self._prefix) is None
        )

    @property
    def _is_waiting(self) -> bool:
        return not self._is_watching

    def hurry(self) -> None:
        """Do nothing: it doesn't pause for long."""

    def _pause_us(self) -> int:
        return self._rng.randrange(PAUSE_US) + 1

    def _act(self) -> None:
        if self._known_version is not None:
            self._send(b"watch %d %b\r\n" % (self._known_version, self._prefix))
        elif not self._prefix:
            self._send(b"watch\r\n")
        else:  # Only a version can come before the prefix.
            self._known_version = self._environment.consistency.model.version
            self._act()

    def _lose_connection(self) -> None:
        self._is_watching = False
        super()._lose_connection()

    def _replied(self, reply: Reply) -> None:
        word = reply.word
        fields = reply.fields
        known_version = self._known_version
        if word == b"EVENT" and known_version is not None:
            self._known_version = self._past.check_event(known_version, self._prefix, reply)
        elif word == b"WATCH" and known_version in (None, int(fields[0])):
            self._known_version = int(fields[0])
            self._is_watching = True
        elif word == b"ERR_GONE" and known_version is not None:
            self._past.check_end(known_version, int(fields[0]))
            self._known_version = None
            self._disconnect()
        elif (
            word in (b"ERR_BUSY", b"ERR_INTERNAL") and (not self._is_watching or int(fields[1]) == known_version)
        ) or (word == b"ERR_CMD_ERR" and not (self._is_watching or self._past.has_history)):
            self._disconnect()
        else:
            raise Violation(f"a client that watches from version {known_version} on is told {reply}")
