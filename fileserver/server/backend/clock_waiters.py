"""Reads of files that are about to expire, which wait until the store has reached that time."""

from __future__ import annotations

from heapq import heapify, heappop, heappush
from itertools import count
from typing import NamedTuple

from fileserver.model.errors import Error
from fileserver.server.service.backend import ClockCallback


class _Waiter(NamedTuple):
    deadline_us: int
    number: int
    give_up_at_us: int
    callback: ClockCallback


class ClockWaiters:
    """Callbacks by deadline on the cluster clock."""

    __slots__ = ("_numbers", "heap")

    def __init__(self) -> None:
        self.heap: list[_Waiter] = []
        self._numbers = count()
        """Keep callbacks with the same deadline in order."""

    def add(self, deadline_us: int, callback: ClockCallback, give_up_at_us: int = 0) -> None:
        """Call back when the clock has reached the deadline. ``give_up_at_us`` is on the server's own clock."""
        heappush(self.heap, _Waiter(deadline_us, next(self._numbers), give_up_at_us, callback))

    def tell(self, clock_us: int) -> None:
        """Call back everyone whose deadline has come."""
        heap = self.heap
        while heap and heap[0].deadline_us <= clock_us:
            heappop(heap).callback(None)

    def give_up(self, now_us: int, error: Error) -> None:
        """Pass the error to callbacks that have waited too long."""
        overdue = [waiter for waiter in self.heap if waiter.give_up_at_us <= now_us]
        if overdue:
            self.heap = [waiter for waiter in self.heap if waiter.give_up_at_us > now_us]
            heapify(self.heap)
            for waiter in sorted(overdue):
                waiter.callback(error)
