"""Turns the times of a plan into real time."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import trio

STALL_SECONDS: Final = 90.0
"""How long a schedule waits for the next answer. No fault keeps the cluster from answering for that long."""
_POLL_SECONDS: Final = 0.05


class Schedule:
    """The clock of a plan. It can stand still until the clients have caught up with an average rate."""

    def __init__(self, started_at: float, answered: Callable[[], int], rate: float) -> None:
        """Begin at a time of Trio's clock.

        Args:
            started_at: when the plan begins.
            answered: returns the number of operations that have been answered so far.
            rate: how many of them to wait for, per second of the plan. With 0, the schedule never stands still.
        """
        self._origin = started_at
        self._answered: Final = answered
        self._rate: Final = rate
        self.has_given_up = False
        """Whether nothing was answered for `STALL_SECONDS`. The rest of the plan then runs without waiting."""

    async def until(self, at_us: int) -> None:
        """Wait until this time of the plan. A delay moves all later times too."""
        seconds = at_us / 1e6
        await trio.sleep_until(self._origin + seconds)
        answered_at = trio.current_time()
        while (answered := self._answered()) < self._rate * seconds and not self.has_given_up:
            await trio.sleep(_POLL_SECONDS)
            if self._answered() > answered:
                answered_at = trio.current_time()
            self.has_given_up = trio.current_time() - answered_at > STALL_SECONDS
            self._origin = trio.current_time() - seconds
