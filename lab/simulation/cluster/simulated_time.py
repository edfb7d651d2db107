"""Simulated time: an event loop, and a clock for each server.

Actions happen at their time, and in the order in which they were scheduled if that is the same, so every run can be
repeated. Times are whole microseconds of true time. Servers see only their own clocks.
"""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Callable
from typing import TypeAlias

Action: TypeAlias = Callable[[], None]
AT_ONCE_MAX = 20_000
"""More actions than this at one instant: something repeats itself without waiting."""


class Spinning(AssertionError):
    """Time has stopped: something repeats itself without waiting."""


class Loop:
    """The event loop."""

    def __init__(self) -> None:
        """Begin at time 0."""
        self.now_us = 0
        self._heap: list[tuple[int, int, Action]] = []
        self._due: deque[Action] = deque()
        """Actions for now. Those in the heap for now come first, as they were scheduled earlier."""
        self._count = 0

    def at(self, when_us: int, action: Action) -> None:
        """Schedule an action, for now if the time has passed."""
        if when_us <= self.now_us:
            self._due.append(action)
        else:
            self._count += 1
            heapq.heappush(self._heap, (when_us, self._count, action))

    def after(self, delay_us: int, action: Action) -> None:
        """Schedule an action."""
        self.at(self.now_us + delay_us, action)

    def run_until(self, until_us: int) -> None:
        """Run until a time.

        Raises:
            Spinning: time doesn't pass.
        """
        heap = self._heap
        due = self._due
        pop = heapq.heappop
        popleft = due.popleft
        at_once = 0
        while True:
            now_us = self.now_us
            while heap and heap[0][0] <= now_us:
                pop(heap)[2]()
            if due:
                at_once += 1
                if at_once > AT_ONCE_MAX:
                    raise self._spinning()
                popleft()()
            elif heap and heap[0][0] <= until_us:
                self.now_us = heap[0][0]
                at_once = 0
            else:
                break
        self.now_us = until_us

    def run_while(self, goes_on: Callable[[], bool], until_us: int) -> bool:
        """Run while ``goes_on`` returns true, at most until a time. Return False if it still does then.

        Raises:
            Spinning: time doesn't pass.
        """
        heap = self._heap
        due = self._due
        at_once = 0
        while goes_on():
            if heap and heap[0][0] <= self.now_us:
                heapq.heappop(heap)[2]()
            elif due:
                at_once += 1
                if at_once > AT_ONCE_MAX:
                    raise self._spinning()
                due.popleft()()
            elif heap and heap[0][0] <= until_us:
                self.now_us, _, action = heapq.heappop(heap)
                at_once = 0
                action()
            else:
                self.now_us = until_us
                return False
        return True

    def _spinning(self) -> Spinning:
        return Spinning(f"more than {AT_ONCE_MAX} actions at {self.now_us} us, and no end of them")


TRUE_RATE_PPM = 1_000_000


class SkewedClock:
    """A server's monotonic clock. It may run fast or slow, and may jump ahead, but never goes back."""

    def __init__(self, loop: Loop, start_us: int = 0) -> None:
        """Begin at ``start_us`` and at the true speed."""
        self._loop = loop
        self._base_true_us = loop.now_us
        self._base_us = start_us
        self._rate_ppm = TRUE_RATE_PPM
        self.charged_us = 0
        """How long the server has computed in its current action."""

    def now_us(self) -> int:
        """Return the time."""
        elapsed_us = self._loop.now_us + self.charged_us - self._base_true_us
        return self._base_us + elapsed_us * self._rate_ppm // TRUE_RATE_PPM

    def true_us(self, reading_us: int) -> int:
        """Return the true time at which the clock will show this time."""
        return self._base_true_us + -(-(reading_us - self._base_us) * TRUE_RATE_PPM // self._rate_ppm)

    @property
    def rate_ppm(self) -> int:
        """The microseconds that this clock counts in a true second."""
        return self._rate_ppm

    def set_rate(self, rate_ppm: int) -> None:
        """Change the speed."""
        self._rebase(0)
        self._rate_ppm = rate_ppm

    def jump(self, ahead_us: int) -> None:
        """Skip some time, as after a suspension of the machine."""
        self._rebase(ahead_us)

    def _rebase(self, ahead_us: int) -> None:
        self._base_us = self.now_us() + ahead_us
        self._base_true_us = self._loop.now_us + self.charged_us


class Clocks:
    """The clocks of all servers."""

    def __init__(self, loop: Loop) -> None:
        """Begin without any."""
        self._loop = loop
        self._clocks: list[SkewedClock] = []
        self._fastest_us = 0
        self._fastest_at_us = 0

    def add(self, start_us: int) -> SkewedClock:
        """Return a new clock that shows ``start_us``."""
        clock = SkewedClock(self._loop, start_us)
        self._clocks.append(clock)
        return clock

    def fastest_us(self) -> int:
        """Return how much time has passed since the run began if the fastest clock was right at every moment."""
        # A server that is computing is ahead of the loop.
        now_us = self._loop.now_us + max((clock.charged_us for clock in self._clocks), default=0)
        rate_ppm = max((clock.rate_ppm for clock in self._clocks), default=TRUE_RATE_PPM)
        elapsed_us = max(now_us - self._fastest_at_us, 0)
        self._fastest_us += -(-elapsed_us * rate_ppm // TRUE_RATE_PPM) + (elapsed_us > 0)
        self._fastest_at_us = max(now_us, self._fastest_at_us)
        return self._fastest_us

    def set_rate(self, clock: SkewedClock, rate_ppm: int) -> None:
        """Change the speed of a clock."""
        self.fastest_us()  # Until now, the old rate counts.
        clock.set_rate(rate_ppm)

    def jump(self, clock: SkewedClock, ahead_us: int) -> None:
        """Move a clock forward."""
        self._fastest_us = self.fastest_us() + ahead_us
        clock.jump(ahead_us)
