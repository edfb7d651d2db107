"""How old a server's requests are, and why those that time out couldn't be answered."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from fileserver.model.errors import NotApplied
from fileserver.model.values import replace
from fileserver.server.backend.suspension import Suspension
from fileserver.server.backend.unavailability import timeout_cause, unavailability
from raftnode.node.node import Node


class RequestClock:
    """Unlike the server's own clock, it counts the time for which the machine stood still."""

    def __init__(self, node: Node, own_now_us: Callable[[], int], timeout_us: int) -> None:
        self._node: Final = node
        self._own_now_us: Final = own_now_us
        self.timeout_us: Final = timeout_us
        longest_us = max(timeout_us, 2 * node.raft.options.election_timeout_us_max)
        self._suspension: Final = Suspension(longest_us, self.now_us())
        self.unavailable: NotApplied | None = None
        """Why no request could be answered in time, if that was certain at the last `check_availability`."""

    def now_us(self) -> int:
        """Read the clock."""
        return self._own_now_us() + self._node.clock.missed_us

    def was_suspended(self) -> bool:
        """Return whether requests that arrive now may be old."""
        missed_us = self._node.clock.missed_us
        return self._suspension.look(self._own_now_us() + missed_us, missed_us)

    def check_availability(self) -> None:
        """Update `unavailable`."""
        self.unavailable = unavailability(self._node, self._own_now_us(), self.timeout_us)

    def timed_out(self) -> NotApplied:
        """Return the error for a request that is given up."""
        return self.unavailable or replace(timeout_cause(self._node), waited_seconds=self.timeout_us / 1e6)
