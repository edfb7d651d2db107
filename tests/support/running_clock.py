"""A monotonic clock that stands still while this process doesn't run."""

from __future__ import annotations

import threading
from time import monotonic, sleep

_TICK_SECONDS = 0.002
_STEP_SECONDS_MAX = 0.01


class RunningClock:
    """Follow the real clock within a ``with`` block, but count a stall of any length as a hundredth of a second.

    A stall stops a client and a server in the same process alike. By the real clock, one of them would then find that
    the other has been silent for too long.
    """

    def __init__(self) -> None:
        self._now = monotonic()
        self._is_over = threading.Event()
        self._thread = threading.Thread(target=self._tick)

    def __enter__(self) -> RunningClock:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_over.set()
        self._thread.join()

    def monotonic(self) -> float:
        """Return the time in seconds."""
        return self._now

    def sleep(self, seconds: float) -> None:
        """Wait until this clock has advanced by ``seconds``, or has ended."""
        until = self._now + seconds
        while self._now < until and not self._is_over.is_set():
            sleep(_TICK_SECONDS)

    def _tick(self) -> None:
        before = monotonic()
        while not self._is_over.wait(_TICK_SECONDS):
            now = monotonic()
            self._now += min(now - before, _STEP_SECONDS_MAX)
            before = now
