"""The last change of each client, so that a change that is sent again isn't made twice.

Theory of operation
    A client that wants to be able to send a change again gives itself a name and numbers its changes. The store keeps
    the last number of each client together with its result. The same number gets the same result again. A lower one is
    refused: it belongs to a change that the client has given up, and its copy was held up on the way.

    A client is forgotten :data:`REMEMBERED_US` after its last change. Its next number is refused then, because nobody
    can tell whether the change was made. Number 1 is accepted from clients that aren't known.

    Forgotten clients still take memory until they are removed. Each new client pays for looking at two of the oldest,
    so the table stays in proportion to the clients that are remembered, and no step takes long.

    There can be millions of clients, so a snapshot doesn't copy them. Its `ClientView` shares the blocks of names, and
    keeps only what changes while it is open.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Final, TypeAlias

import attrs

from fileserver.model.commands import Result
from fileserver.model.errors import Invalid, OutcomeUnknown, Reason
from fileserver.store.tables.sharded_dict import SHARDS, ShardedDict

REMEMBERED_US: Final = 3600 * 1_000_000
CLIENT_BYTES: Final = 250
"""What it takes to remember a client that numbers its changes. The memory of forgotten ones is used again."""

LastChange: TypeAlias = tuple[int, Result, int]
"""Its number, its result, and when it was made, in microseconds of the cluster clock."""

_UNKNOWN: Final[LastChange] = (0, 0, 0)
_BLOCK_NAMES: Final = 1024


@attrs.define(eq=False, repr=False)
class _Queue:
    """A queue of names whose middle consists of immutable blocks, so that it can be copied quickly."""

    length: int = 0
    _first: deque[bytes] = attrs.field(factory=deque)
    _middle: deque[tuple[bytes, ...]] = attrs.field(factory=deque)
    _newest: list[bytes] = attrs.field(factory=list)

    def append(self, name: bytes) -> None:
        self.length += 1
        self._newest.append(name)
        if len(self._newest) == _BLOCK_NAMES:
            self._end_block()

    def pop(self) -> bytes:
        """Remove the oldest name, and return it."""
        if not self._first:
            if not self._middle:
                self._end_block()
            self._first.extend(self._middle.popleft())
        self.length -= 1
        return self._first.popleft()

    def _end_block(self) -> None:
        self._middle.append(tuple(self._newest))
        self._newest.clear()

    def blocks(self) -> list[tuple[bytes, ...]]:
        """Return all names in order, in blocks that aren't empty."""
        return [*filter(None, (tuple(self._first), *self._middle, tuple(self._newest)))]


@attrs.define(eq=False, repr=False)
class ClientView:
    """The clients of a table as they were at one moment."""

    _blocks: list[tuple[bytes, ...]]
    _last: ShardedDict[bytes, LastChange]
    _open: list[ClientView]
    saved: dict[bytes, LastChange] = attrs.field(factory=dict, init=False)
    """The earlier state of the clients that have changed since."""

    def __iter__(self) -> Iterator[tuple[bytes, LastChange]]:
        """Return all names with their last changes, in an order that `ClientTable.restore` keeps."""
        return ((client, self.saved.get(client) or self._last[client]) for client in chain.from_iterable(self._blocks))

    def close(self) -> None:
        """Stop keeping what changes. Can be called repeatedly."""
        if self in self._open:
            self._open.remove(self)
        self._blocks = []
        self.saved = {}


@attrs.define(eq=False, repr=False)
class ClientTable:
    """The clients of one store, by name."""

    _last: ShardedDict[bytes, LastChange] = attrs.field(factory=ShardedDict)
    _views: list[ClientView] = attrs.field(factory=list)
    _queue: _Queue = attrs.field(factory=_Queue)
    """The names, in the order in which they are looked at to find forgotten clients."""

    def __len__(self) -> int:
        """Count the clients, including forgotten ones that haven't been removed yet."""
        return self._queue.length

    def known_result(self, client: bytes, number: int, clock_us: int) -> Result | None:
        """Return the result of a change that must not be made: it was made already, or can't be. None if it can."""
        last_number, result, made_at_us = self._last.shards[hash(client) % SHARDS].get(client, _UNKNOWN)
        if not last_number or made_at_us + REMEMBERED_US <= clock_us:
            return None if number == 1 else OutcomeUnknown(Reason.CLIENT_UNKNOWN)
        if number > last_number:
            return None
        if number == last_number:
            return result
        return Invalid(Reason.NUMBER_PASSED, (last_number,))

    def record(self, client: bytes, number: int, result: Result, clock_us: int) -> None:
        """Remember the result of a change that `known_result` has let pass."""
        shard = self._last.shards[hash(client) % SHARDS]
        if client not in shard:
            self._remove_forgotten(clock_us)
            self._queue.append(client)
        elif self._views:
            self._save(client)
        shard[client] = number, result, clock_us

    def record_all(
        self, clients: Sequence[bytes], numbers: Sequence[int], results: Sequence[Result], clock_us: int
    ) -> bool:
        """Record several changes in a third of the time, except those with the number 0.

        If one of them has a `known_result`, or its client is forgotten, record nothing and return False.
        """
        oldest_us = clock_us - REMEMBERED_US
        changes: dict[bytes, LastChange] = {}
        new = []
        known = self._last.get_all(clients, _UNKNOWN)
        for client, number, result, last in zip(clients, numbers, results, known, strict=True):
            if number:
                before = changes.get(client, last)
                last_number, _, made_at_us = before
                if before is _UNKNOWN and number == 1:
                    new.append(client)
                elif before is _UNKNOWN or number <= last_number or made_at_us <= oldest_us:
                    return False
                changes[client] = (number, result, clock_us)
        if self._views:
            for client in changes.keys() - new:
                self._save(client)
        self._last.set_all([*changes], changes.values())
        for client in new:
            self._remove_forgotten(clock_us)
            self._queue.append(client)
        return True

    def _remove_forgotten(self, clock_us: int) -> None:
        """Look at the next two clients, and remove them if they are forgotten."""
        queue = self._queue
        for _ in range(min(2, queue.length)):
            client = queue.pop()
            shard = self._last.shards[hash(client) % SHARDS]
            _, _, made_at_us = shard[client]
            if made_at_us + REMEMBERED_US <= clock_us:
                self._save(client)
                del shard[client]
            else:
                queue.append(client)

    def estimate_bytes(self, clock_us: int) -> int:
        """Estimate the memory of the clients that aren't forgotten, from one client of each block."""
        oldest_us = clock_us - REMEMBERED_US
        total_bytes = 0
        for block in self._queue.blocks():
            _, result, made_at_us = self._last[block[-1]]
            if made_at_us > oldest_us:
                receipt_bytes = len(result) if isinstance(result, bytes) else 0
                total_bytes += len(block) * (CLIENT_BYTES + receipt_bytes)
        return total_bytes

    # Snapshots

    def view(self) -> ClientView:
        """Return the clients as they are now. The view has to be closed."""
        view = ClientView(self._queue.blocks(), self._last, self._views)
        self._views.append(view)
        return view

    def _save(self, client: bytes) -> None:
        """Copy the client's entry into each open view before it changes."""
        for view in self._views:
            view.saved.setdefault(client, self._last[client])

    def restore(self, clients: Sequence[bytes], last_changes: Iterable[LastChange]) -> None:
        """Add clients from a snapshot. Raises ValueError if one is there already."""
        self._last.set_all(clients, last_changes)
        for client in clients:
            self._queue.append(client)
        if self._queue.length != len(self._last):
            raise ValueError("a client is there twice")
