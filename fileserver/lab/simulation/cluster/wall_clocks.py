"""The servers' wall clocks, which are wrong by days in the ways that a cluster has to withstand."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from fileserver.lab.simulation.cluster.simulated_time import Loop
from fileserver.model.keeping.kept import DAY_US

START_US = 1_800_000_000_000_000
"""In the year 2027."""
SPELL_US_MAX = 10_000_000
"""How long a clock stays as it is before it may jump again."""


class WallClocks:
    """One server can start with a wrong clock, and any clock can jump for some seconds."""

    def __init__(self, loop: Loop, seed: int, servers: int) -> None:
        """Choose the server whose clock is wrong."""
        self._loop = loop
        self._rng = Random(f"wall clocks {seed}")
        self._wrong_id = self._rng.randint(1, servers)

    def true_us(self) -> int:
        """Return the true date."""
        return START_US + self._loop.now_us

    def is_about_now(self, date_us: int) -> bool:
        """Return whether no wrong clock has made a date. Faults of monotonic clocks explain smaller errors."""
        return abs(date_us - self.true_us()) < DAY_US

    def boot(self, server_id: int, *, is_outvoted: bool, may_jump: Callable[[], bool]) -> Callable[[], int]:
        """Return the clock of a server that starts. ``is_outvoted`` says that the server is a minority."""
        rng = self._rng
        lasting_us = self._any_error_us() if is_outvoted and server_id == self._wrong_id else rng.randint(0, 300_000)
        error_us = lasting_us
        until_us = self._loop.now_us + rng.randint(1_000_000, SPELL_US_MAX)

        def read_us() -> int:
            nonlocal error_us, until_us
            if self._loop.now_us >= until_us:
                error_us = self._any_error_us() if rng.random() < 0.3 and may_jump() else lasting_us
                until_us = self._loop.now_us + rng.randint(0, SPELL_US_MAX)
            return self.true_us() + error_us

        return read_us

    def _any_error_us(self) -> int:
        return self._rng.choice((-1, 1)) * self._rng.randint(40 * DAY_US, 400 * DAY_US)
