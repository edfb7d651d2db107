"""A limited number of connections for a port that anyone can connect to.

When all slots are occupied, a new connection replaces the oldest one. Well-behaved clients finish quickly, so silent
connections can't keep them out, however many there are.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import attrs
import trio


@attrs.define(slots=True, eq=False)
class ConnectionLimiter:
    """The slots of one port."""

    count_max: int
    guaranteed_seconds: float = 0.0
    """How long a connection can keep its slot for certain."""
    _occupied: dict[trio.CancelScope, float] = attrs.field(factory=dict, init=False)
    """The time at which each connection began, oldest first."""
    _released: trio.Event = attrs.field(factory=trio.Event, init=False)

    async def wait_for_slot(self) -> None:
        """Wait until a slot is free, or enough connections can be replaced. Call this before accepting."""
        while (surplus := len(self._occupied) - self.count_max) >= 0:
            # The surplus has to go too. Otherwise it would grow for as long as connections keep coming.
            replaceable_at = [*self._occupied.values()][surplus] + self.guaranteed_seconds
            if trio.current_time() >= replaceable_at:
                return
            self._released = trio.Event()
            with trio.move_on_at(replaceable_at):
                await self._released.wait()

    @contextmanager
    def occupy(self) -> Iterator[trio.CancelScope]:
        """Occupy a slot while serving a connection. The scope is cancelled when another connection replaces it."""
        now = trio.current_time()
        while len(self._occupied) >= self.count_max:
            oldest, began_at = next(iter(self._occupied.items()))
            # Several connections may be accepted before the first occupies a slot. Then there are a few too many.
            if now < began_at + self.guaranteed_seconds:
                break
            del self._occupied[oldest]
            oldest.cancel()
        with trio.CancelScope() as scope:
            self._occupied[scope] = now
            try:
                yield scope
            finally:
                self._occupied.pop(scope, None)
                self._released.set()
