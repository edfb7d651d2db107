"""The last change of each client, so that a change that is sent again isn't made twice.

Theory of operation
    A client that wants to be able to send a change again gives itself a name and numbers its changes. The store keeps
    the last number of each client together with its result. The same number gets the same result again. A lower one is
    refused: it belongs to a change that the client has given up, and its copy was held up on the way.

    A client is forgotten :data:`REMEMBERED_US` after its last change. Its next number is refused then, because nobody
    can tell whether the change was made. Number 1 is accepted from clients that aren't known.

    Forgotten clients still take memory until they are removed. Each new client pays for looking at two of the oldest,
    so the table stays in proportion to the clients that are remembered, and no step takes long.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Sequence
from typing import Final, TypeAlias

import attrs

from fileserver.model.commands import Result
from fileserver.model.errors import Invalid, OutcomeUnknown, Reason

REMEMBERED_US: Final = 3600 * 1_000_000

LastChange: TypeAlias = tuple[int, Result, int]
"""Its number, its result, and when it was made, in microseconds of the cluster clock."""

_UNKNOWN: Final[LastChange] = (0, 0, 0)


@attrs.define(eq=False, repr=False)
class ClientTable:
    """The clients of one store, by name."""

    _last: dict[bytes, LastChange] = attrs.field(factory=dict)
    _queue: deque[bytes] = attrs.field(factory=deque)
    """The names, in the order in which they are looked at to find forgotten clients."""

    def __len__(self) -> int:
        """Count the clients, including forgotten ones that haven't been removed yet."""
        return len(self._last)

    def known_result(self, client: bytes, number: int, clock_us: int) -> Result | None:
        """Return the result of a change that must not be made: it was made already, or can't be. None if it can."""
        last_number, result, made_at_us = self._last.get(client, _UNKNOWN)
        if not last_number or made_at_us + REMEMBERED_US <= clock_us:
            return None if number == 1 else OutcomeUnknown(Reason.CLIENT_UNKNOWN)
        if number > last_number:
            return None
        return result if number == last_number else Invalid(Reason.NUMBER_PASSED, (last_number,))

    def record(self, client: bytes, number: int, result: Result, clock_us: int) -> None:
        """Remember the result of a change that `known_result` has let pass."""
        if client not in self._last:
            self._remove_forgotten(clock_us)
            self._queue.append(client)
        self._last[client] = number, result, clock_us

    def record_all(self, clients: Sequence[bytes], numbers: Sequence[int], versions: range, clock_us: int) -> bool:
        """Record several changes in a third of the time, except those with the number 0.

        If one of them has a `known_result`, or its client is forgotten, record nothing and return False.
        """
        oldest_us = clock_us - REMEMBERED_US
        last = self._last
        changes: dict[bytes, LastChange] = {}
        new = []
        for client, number, version in zip(clients, numbers, versions, strict=True):
            if number:
                before = changes.get(client) or last.get(client)
                if before is None and number == 1:
                    new.append(client)
                elif before is None or number <= before[0] or before[2] <= oldest_us:
                    return False
                changes[client] = (number, version, clock_us)
        last.update(changes)
        for client in new:
            self._remove_forgotten(clock_us)
            self._queue.append(client)
        return True

    def _remove_forgotten(self, clock_us: int) -> None:
        """Look at the next two clients, and remove them if they are forgotten."""
        queue = self._queue
        for _ in range(min(2, len(queue))):
            client = queue.popleft()
            if self._last[client][2] + REMEMBERED_US <= clock_us:
                del self._last[client]
            else:
                queue.append(client)

    # Snapshots

    def copy(self) -> ClientTable:
        """Return a copy, which takes milliseconds for a million clients."""
        return ClientTable(self._last.copy(), self._queue.copy())

    def items(self) -> Iterable[tuple[bytes, LastChange]]:
        """Return all names with their last changes, in an order that `restore` keeps."""
        return ((client, self._last[client]) for client in self._queue)

    def restore(self, clients: Sequence[bytes], last_changes: Iterable[LastChange]) -> None:
        """Add clients from a snapshot. Raises ValueError if one is there already."""
        self._last.update(zip(clients, last_changes, strict=True))
        self._queue.extend(clients)
        if len(self._queue) != len(self._last):
            raise ValueError("a client is there twice")
