"""How the dates of batches relate to the cluster clock, since cluster version 4.

Both normally advance together, so their difference, the *offset*, stays the same. The date *leaps* if the offset grows.
Either the whole cluster was down, or wall clocks were behind before the leap, or they are ahead after it. The store
can't tell which, so lifecycle rules allow for all three.

Dates are normally behind for two hours at most. But while the voters' clocks have no majority, dates are *doubtful*,
and can be behind for any length of time: a clock that stood still during an outage looks like the right one.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain
from typing import Final, NamedTuple

import attrs

from fileserver.model.files import DATE_US_MAX
from fileserver.model.health.skew import TOLERANCE_US

PROBATION_US: Final = 3_600_000_000
"""A jump of a clock is believed once it has lasted this long."""
LEAPS_MAX: Final = 64
_DOUBTED_US: Final = 2 * PROBATION_US + 60_000_000
"""How long dates can have been behind: while the clocks were wrong, and during the probation of their correction."""


class Leap(NamedTuple):
    """A batch whose date was later than the cluster clock explains."""

    clock_us: int
    date_us: int
    size_us: int
    previous_date_us: int
    """The date of the change before it."""
    doubted_from_us: int
    """The earliest date that may have been behind."""


@attrs.define(eq=False)
class DateTable:
    """The last batch that had a date, and the largest leaps. The attributes are for reading only."""

    clock_us: int = 0
    date_us: int = 0
    """As it was proposed, even if an earlier change has a later date; 0 if there was no such batch."""
    doubtful_since_us: int = 0
    """The first date since the last one that wasn't doubtful; 0 if there is none."""
    leaps: list[Leap] = attrs.Factory(list)

    def date_batch(self, clock_us: int, proposed_us: int, previous_us: int, *, is_doubtful: bool = False) -> int:
        """Return the date of a batch or an expiry. ``proposed_us`` is 0 if it has none of its own.

        The date is never before the previous one, unless that is from an earlier release, which believed any clock.
        """
        expected_us = self.date_us + clock_us - self.clock_us if self.date_us else previous_us
        if not proposed_us:
            return min(max(expected_us, previous_us), DATE_US_MAX)
        if 0 < expected_us < proposed_us - TOLERANCE_US:
            if len(self.leaps) >= LEAPS_MAX:
                self.leaps.remove(min(self.leaps, key=lambda leap: leap.size_us))
            doubted_from_us = max((self.doubtful_since_us or previous_us) - _DOUBTED_US, 0)
            self.leaps.append(Leap(clock_us, proposed_us, proposed_us - expected_us, previous_us, doubted_from_us))
        date_us = previous_us if self.date_us and previous_us > proposed_us else proposed_us
        self.clock_us = clock_us
        self.date_us = proposed_us
        if not is_doubtful:
            self.doubtful_since_us = 0
        elif not self.doubtful_since_us:
            self.doubtful_since_us = date_us
        return date_us

    def passed_us(self, clock_us: int) -> int:
        """Return a date that has passed even if the recent leaps are mistakes; 0 if none is known."""
        if not self.date_us:
            return 0
        recent = (leap for leap in self.leaps if clock_us < leap.clock_us + PROBATION_US)
        offsets = [self.date_us - self.clock_us, *(leap.date_us - leap.size_us - leap.clock_us for leap in recent)]
        return clock_us + min(offsets)

    def at_latest_us(self, date_us: int) -> int:
        """Return when a change with this date was made if the clocks were behind before each leap."""
        for leap in self.leaps:
            if leap.doubted_from_us <= date_us <= leap.previous_date_us and date_us < leap.date_us:
                date_us = min(date_us + leap.size_us, leap.date_us)
        return date_us

    def numbers(self) -> tuple[int, ...]:
        """Return the table for a snapshot; nothing before cluster version 4."""
        if not self.date_us:
            return ()
        return self.clock_us, self.date_us, self.doubtful_since_us, *chain.from_iterable(self.leaps)

    @classmethod
    def from_numbers(cls, numbers: Sequence[int]) -> DateTable:
        """Read what `numbers` returned. Raises TypeError and ValueError."""
        clock_us, date_us, doubtful_since_us, *rest = numbers or (0, 0, 0)
        width = len(Leap._fields)
        leaps = [Leap(*rest[at : at + width]) for at in range(0, len(rest), width)]
        return cls(clock_us, date_us, doubtful_since_us, leaps)
