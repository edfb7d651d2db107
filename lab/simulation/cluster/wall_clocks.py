"""The servers' wall clocks, which are wrong by days in the ways that a cluster has to withstand."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from fileserver.model.keeping.kept import DAY_US
from lab.simulation.cluster.simulated_time import Loop

START_US = 1_800_000_000_000_000
"""In the year 2027."""
SPELL_US_MAX = 10_000_000
"""How long a clock stays as it is before it may jump again."""
SHARED_ERROR_US_MAX = DAY_US // 5
"""How wrong all clocks can be together. The cluster may believe that, so it must stay too small for lifecycle rules."""
_SHARED_SPELLS = 3
_LEAD_US_MAX = 300_000
"""How far a clock that counts as right can be ahead."""


class WallClocks:
    """One server can start with a wrong clock, and any clock can jump for some seconds.

    With ``may_all_err``, all clocks are also set back or ahead together, and corrected, several times.
    """

    def __init__(self, loop: Loop, seed: int, servers: int, *, may_all_err: bool = False) -> None:
        """Choose the server whose clock is wrong, and when all of them are."""
        self._loop = loop
        self._rng = Random(f"wall clocks {seed}")
        self._wrong_id = self._rng.randint(1, servers)
        self._shared_errors = _draw_shared_errors(Random(f"shared errors {seed}")) if may_all_err else []

    def true_us(self) -> int:
        """Return the true date."""
        return START_US + self._loop.now_us

    def earliest_us(self) -> int:
        """Return the earliest date that a leader may believe. It takes an hour to accept a correction."""
        return self.true_us() + min([0, *(error_us for _, error_us in self._shared_errors)])

    def latest_us(self) -> int:
        """Return the latest date that a leader may believe, as long as the monotonic clocks are right."""
        return self.true_us() + _LEAD_US_MAX + max([0, *(error_us for _, error_us in self._shared_errors)])

    def is_about_now(self, date_us: int) -> bool:
        """Return whether no wrong clock has made a date. Faults of monotonic clocks explain smaller errors."""
        return abs(date_us - self.true_us()) < DAY_US

    def boot(self, server_id: int, *, is_outvoted: bool, may_jump: Callable[[], bool]) -> Callable[[], int]:
        """Return the clock of a server that starts. ``is_outvoted`` says that the server is a minority."""
        rng = self._rng
        lasting_us = (
            self._any_error_us() if is_outvoted and server_id == self._wrong_id else rng.randint(0, _LEAD_US_MAX)
        )
        error_us = lasting_us
        until_us = self._loop.now_us + rng.randint(1_000_000, SPELL_US_MAX)

        def read_us() -> int:
            nonlocal error_us, until_us
            if self._loop.now_us >= until_us:
                error_us = self._any_error_us() if rng.random() < 0.3 and may_jump() else lasting_us
                until_us = self._loop.now_us + rng.randint(0, SPELL_US_MAX)
            return self.true_us() + self._shared_error_us() + error_us

        return read_us

    def _shared_error_us(self) -> int:
        return sum(error_us for spell, error_us in self._shared_errors if self._loop.now_us in spell)

    def _any_error_us(self) -> int:
        return self._rng.choice((-1, 1)) * self._rng.randint(40 * DAY_US, 400 * DAY_US)


def _draw_shared_errors(rng: Random) -> list[tuple[range, int]]:
    """Return when all clocks are wrong, and by how much. The first spell may include the founding of the cluster."""
    errors = []
    start_us = rng.choice((0, rng.randint(0, SPELL_US_MAX)))
    for _ in range(_SHARED_SPELLS):
        end_us = start_us + rng.randint(0, SPELL_US_MAX)
        errors.append((range(start_us, end_us), rng.randint(-SHARED_ERROR_US_MAX, SHARED_ERROR_US_MAX)))
        start_us = end_us + rng.randint(0, SPELL_US_MAX)
    return errors
