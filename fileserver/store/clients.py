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
from copy import copy
from typing import Final, TypeAlias

import attrs

from fileserver.store.commands import Refusal, Result

REMEMBERED_US: Final = 3600 * 1_000_000

LastChange: TypeAlias = tuple[int, Result, int]
"""Its number, its result, and when it was made, in microseconds of the cluster clock."""
_Outcome: TypeAlias = tuple[Sequence[Result], int]
"""The results of changes that were made together, and when they were made."""


@attrs.define(eq=False, repr=False)
class ClientTable:
    """The clients of one store, by name.

    Every server records every change. To make that cheap, the last changes are kept by column, and those of one batch
    share their results and their time.
    """

    _rows: dict[bytes, int] = attrs.field(factory=dict)
    """Each client's position in the columns."""
    _numbers: list[int] = attrs.field(factory=list)
    _outcomes: list[_Outcome] = attrs.field(factory=list)
    _places: list[int] = attrs.field(factory=list)
    """Which of the outcome's results is the client's."""
    _free_rows: list[int] = attrs.field(factory=list)
    _queue: deque[bytes] = attrs.field(factory=deque)
    """The names, in the order in which they are looked at to find forgotten clients."""
    _writers: dict[bytes, int] = attrs.field(factory=dict)
    """The rows of some clients that can't be forgotten before `_writers_until_us`."""
    _writers_until_us: int = 0

    def __len__(self) -> int:
        """Count the clients, including forgotten ones that haven't been removed yet."""
        return len(self._rows)

    def known_result(self, client: bytes, number: int, clock_us: int) -> Result | None:
        """Return the result of a change that must not be made: it was made already, or can't be. None if it can."""
        row = self._rows.get(client)
        if row is None or self._outcomes[row][1] + REMEMBERED_US <= clock_us:
            return None if number == 1 else (Refusal.CLIENT_UNKNOWN, 0)
        if number > self._numbers[row]:
            return None
        last_number, result, _ = self._last_change(row)
        return result if number == last_number else (Refusal.NUMBER_PASSED, last_number)

    def record(self, client: bytes, number: int, result: Result, clock_us: int) -> None:
        """Remember the result of a change that `known_result` has let pass."""
        row = self._rows.get(client)
        if row is None:
            self._remove_forgotten(clock_us)
            row = self._add(client)
        self._numbers[row], self._outcomes[row], self._places[row] = number, ((result,), clock_us), 0

    def record_writes(self, clients: Sequence[bytes], numbers: Sequence[int], versions: range, clock_us: int) -> int:
        """Record changes that result in these versions, up to the first one that has a `known_result`.

        Return how many come before it. This takes a fraction of the time that `known_result` and `record` need.
        """
        if clock_us >= self._writers_until_us:
            self._writers, self._writers_until_us = {}, clock_us + REMEMBERED_US
        writers, last_numbers, outcomes, places = self._writers, self._numbers, self._outcomes, self._places
        outcome = versions, clock_us
        place = 0
        for client, number in zip(clients, numbers, strict=True):
            row = writers.get(client)
            if row is not None and number > last_numbers[row]:
                last_numbers[row] = number
                outcomes[row] = outcome
                places[row] = place
            elif self.known_result(client, number, clock_us) is None:
                self.record(client, number, versions[place], clock_us)
                writers[client] = self._rows[client]
            else:
                break
            place += 1
        return place

    def _last_change(self, row: int) -> LastChange:
        results, made_at_us = self._outcomes[row]
        return self._numbers[row], results[self._places[row]], made_at_us

    def _add(self, client: bytes) -> int:
        """Give a new client a row, and return it."""
        if not self._free_rows:
            self._free_rows.append(len(self._numbers))
            self._numbers.append(0)
            self._outcomes.append(((), 0))
            self._places.append(0)
        self._rows[client] = row = self._free_rows.pop()
        self._queue.append(client)
        return row

    def _remove_forgotten(self, clock_us: int) -> None:
        """Look at the next two clients, and remove them if they are forgotten."""
        queue = self._queue
        for _ in range(min(2, len(queue))):
            client = queue.popleft()
            if self._outcomes[self._rows[client]][1] + REMEMBERED_US <= clock_us:
                self._free_rows.append(self._rows.pop(client))
            else:
                queue.append(client)

    # Snapshots

    def copy(self) -> ClientTable:
        """Return a copy, which takes milliseconds for a million clients."""
        return ClientTable(*map(copy, attrs.astuple(self, recurse=False)))

    def items(self) -> Iterable[tuple[bytes, LastChange]]:
        """Return all names with their last changes, in an order that `restore` keeps."""
        return ((client, self._last_change(self._rows[client])) for client in self._queue)

    def restore(self, clients: Sequence[bytes], last_changes: Iterable[LastChange]) -> None:
        """Add clients from a snapshot."""
        for client, (number, result, made_at_us) in zip(clients, last_changes, strict=True):
            row = self._add(client)
            self._numbers[row], self._outcomes[row], self._places[row] = number, ((result,), made_at_us), 0
