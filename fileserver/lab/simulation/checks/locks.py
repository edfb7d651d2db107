"""Checks that a lock has one holder at a time, that its fencing tokens rise, and that no waiter is overtaken.

Locks promise nothing across the loss of a majority, so each cluster has a checker of its own. Holders may overlap while
a server's clock is wrong.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from fileserver.lab.simulation.checks.consistency import ConsistencyChecker
from fileserver.lab.simulation.checks.requests import LOCK, Violation
from fileserver.model.events import EventKind


class LockChecker:
    """Follows the holders and the queue of `LOCK`. Methods raise :class:`Violation`."""

    def __init__(self, consistency: ConsistencyChecker) -> None:
        """Check the lock of the present cluster."""
        self._consistency: Final = consistency
        self._model: Final = consistency.model
        self._holders: Final[dict[int, Callable[[], float]]] = {}
        """How many seconds each holder believes that it has left, by its fencing token."""
        self._arrivals: Final[dict[bytes, int]] = {}
        """The cluster's last version when each contender began, by its value."""
        self._queue: Final[dict[bytes, tuple[int, int]]] = {}
        """The first and the last version of each waiter's file. A waiter that gets no reply writes it again."""
        self._abandoned: Final[set[bytes]] = set()
        self._transactions = self._states = 0
        """How many of the model's transactions, and of the lock's states, have been checked."""

    @property
    def _is_promised(self) -> bool:
        return self._consistency.clocks_are_true and self._model is self._consistency.model

    def arrives(self, value: bytes) -> None:
        """Note that a contender begins that has to respect the queue. Its value is unique."""
        self._arrivals[value] = self._model.version

    def gives_up(self, entry: bytes) -> None:
        """Note that a waiter tries to delete its file. Others may pass it from now on, even if that fails."""
        self._abandoned.add(entry)

    def holds(self, value: bytes, version: int, seconds_left: Callable[[], float]) -> None:
        """Check a client that has just acquired or renewed the lock."""
        if self._model is not self._consistency.model:
            return
        self._check_queue()
        self._check_deadlines()
        change = self._model.changes.get(version)
        if change is None or (change.name, change.written) != (LOCK, value):
            raise Violation(f"{value!r} holds the lock with version {version}, which is {change}")
        if not (self._is_promised and seconds_left()):
            return
        for other, others_seconds_left in self._holders.items():
            if other != version and others_seconds_left():
                raise Violation(f"two clients hold the lock, with versions {other} and {version}")
            if other > version:
                raise Violation(f"the lock is held with version {version} after version {other}")
        self._holders[version] = seconds_left

    def loses(self, version: int, seconds_left: float) -> None:
        """Check a holder that has lost the lock when this much was left of its lease."""
        if self._is_promised and seconds_left > 0:
            raise Violation(f"the lock with version {version} is lost {seconds_left:.3f} s before its lease ends")

    def _check_deadlines(self) -> None:
        """Check that nothing has made a lease shorter than its holder has asked for, which it wouldn't notice."""
        states = self._model.past[LOCK]
        for state in states[self._states :]:
            if state.version and state.seconds_left < self._model.changes[state.version].left.seconds_left:
                raise Violation(f"the lease with version {state.version} is shortened by entry {state.index}")
        self._states = len(states)

    def _check_queue(self) -> None:
        """Check that the lock's holder came before all clients whose files were still in the queue."""
        for versions in self._model.transactions[self._transactions :]:
            joined_at = None
            for version in versions:
                what, name, value, _, _ = self._model.changes[version]
                if name == LOCK and value in self._arrivals:
                    came_at = self._arrivals[value] if joined_at is None else joined_at
                    earlier = [entry for entry, (_, last) in self._queue.items() if last <= came_at]
                    if ahead := [entry for entry in earlier if entry not in self._abandoned]:
                        raise Violation(f"{value!r} gets the lock with version {version}, and overtakes {ahead}")
                elif name != LOCK and name.startswith(LOCK):
                    joined_at, _ = self._queue.pop(name, (version, version))
                    if what is EventKind.WRITE:
                        self._queue[name] = joined_at, version
        self._transactions = len(self._model.transactions)
