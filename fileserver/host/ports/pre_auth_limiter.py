"""Limits how many unauthenticated connections are served at once.

Every connection begins unauthenticated, so refusing new ones would lock users out. Instead each needs a *place* from
its first byte until it signs in. While all places are taken, new connections wait in order of arrival. For each that
waits, an idle connection is closed, or else the oldest one, once it has had its grace period. Connections that have
sent nothing cost little and need no place, so they delay nobody.

With the silent and the waiting ones, there are at most twice as many connections as places. Beyond that, the oldest
silent one is closed. If only few are silent, the grace period is cut short instead, so that the queue moves as fast as
a flood arrives.
"""

from __future__ import annotations

import resource
from collections import OrderedDict
from collections.abc import Callable
from time import monotonic
from typing import Final, Protocol

from fileserver.host.process import memory_shares

GRACE_SECONDS: Final = 2.0
"""How long a connection keeps its place although others wait."""


def default_places() -> int:
    """Return how many places this machine has. Unauthenticated connections get at most half of the open files."""
    files_max, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return min(memory_shares.PRE_AUTH_CONNECTIONS.here(), files_max // 4)


class PreAuthConnection(Protocol):
    """An unauthenticated connection. These methods must not call back into `PreAuthLimiter`."""

    def admit(self) -> None:
        """Start serving the connection, which has a place now."""

    def evict(self) -> None:
        """Close the connection, which is no longer counted."""


class PreAuthLimiter:
    """The connections that have a place, and those that may come to need one. Call `advance` regularly."""

    def __init__(
        self, count: int, grace_seconds: float = GRACE_SECONDS, clock: Callable[[], float] = monotonic
    ) -> None:
        self._count: Final = count
        self._grace_seconds: Final = grace_seconds
        self._clock: Final = clock
        # Each of these has its oldest entry first.
        self._silent: Final = OrderedDict[PreAuthConnection, None]()
        self._waiting: Final = OrderedDict[PreAuthConnection, None]()
        self._admitted_at: Final = OrderedDict[PreAuthConnection, float]()
        self._idle: Final = OrderedDict[PreAuthConnection, None]()  # A subset of the admitted ones.

    @property
    def waiting_count(self) -> int:
        """How many connections have sent something, and have no place yet."""
        return len(self._waiting)

    def arrive(self, connection: PreAuthConnection) -> None:
        """Count a new connection, which has sent nothing yet."""
        total = len(self._silent) + len(self._waiting) + len(self._admitted_at)
        if total >= 2 * self._count:
            # Every connection is silent for a moment, so the last few silent ones are probably just new.
            are_many_silent = len(self._silent) > self._count // 2
            oldest = next(iter(self._silent if are_many_silent else self._admitted_at))
            self._evict(oldest)
            self.advance()
        self._silent[connection] = None

    def note_input(self, connection: PreAuthConnection) -> None:
        """Note that a connection has sent something. With its first byte, it queues for a place."""
        self._idle.pop(connection, None)
        if connection in self._silent:
            del self._silent[connection]
            self._waiting[connection] = None
            self.advance()

    def note_idle(self, connection: PreAuthConnection) -> None:
        """Note that closing a connection would lose nothing, until it sends more."""
        if connection in self._admitted_at:
            self._idle[connection] = None

    def renew(self, connection: PreAuthConnection) -> None:
        """Restart the grace period of a connection that has a place."""
        if connection in self._admitted_at:
            del self._admitted_at[connection]
            self._admitted_at[connection] = self._clock()

    def leave(self, connection: PreAuthConnection) -> None:
        """Stop counting a connection that has signed in or is closed, if it is counted."""
        self._forget(connection)
        self.advance()

    def advance(self) -> None:
        """Admit waiting connections, as far as places are free or can be freed."""
        while self._waiting:
            if len(self._admitted_at) >= self._count:
                victim = self._choose_victim()
                if victim is None:
                    return
                self._evict(victim)
            connection, _ = self._waiting.popitem(last=False)
            self._admitted_at[connection] = self._clock()
            connection.admit()

    def _choose_victim(self) -> PreAuthConnection | None:
        if self._idle:
            return next(iter(self._idle))
        oldest, admitted_at = next(iter(self._admitted_at.items()))
        has_had_grace = self._clock() >= admitted_at + self._grace_seconds
        return oldest if has_had_grace else None

    def _evict(self, connection: PreAuthConnection) -> None:
        self._forget(connection)
        connection.evict()

    def _forget(self, connection: PreAuthConnection) -> None:
        for connections in (self._silent, self._waiting, self._admitted_at, self._idle):
            connections.pop(connection, None)
