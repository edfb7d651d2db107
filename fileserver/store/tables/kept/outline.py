"""The extremes of a leaf's rows, with which searches pass over protected versions without unpacking them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

from fileserver.model.files import Name
from fileserver.model.keeping.kept import Protection
from fileserver.model.schema import INT64_MAX


class Ends(NamedTuple):
    """The times on which the protection of a kept version depends."""

    until_us: int
    until_clock_us: int
    retained_until_us: int
    """The end of a retention by the date; the highest integer for a legal hold."""
    retained_until_clock_us: int
    """The end of a default retention on the cluster clock."""


EARLIEST_OF_NONE: Final = Ends(INT64_MAX, INT64_MAX, INT64_MAX, INT64_MAX)
LATEST_OF_NONE: Final = Ends(0, 0, 0, -INT64_MAX)


def extreme_ends(dates: Sequence[int], clocks: Sequence[int], protections: Sequence[Protection]) -> tuple[Ends, Ends]:
    """Return the earliest and the latest ends of some kept versions, given when they were replaced.

    Each retention counts towards only one of the two minima, so that they all last until the earlier of those.
    """
    retained_dates = []
    retained_clocks = []
    for protection in protections:
        if protection.is_held:
            retained_dates.append(INT64_MAX)
        elif protection.is_date_estimated:
            retained_clocks.append(protection.until_clock_us)
        else:
            retained_dates.append(protection.until_us)
    all_clocks = [protection.until_clock_us for protection in protections if protection.until_clock_us]
    earliest = Ends(
        min(dates), min(clocks), min(retained_dates, default=INT64_MAX), min(retained_clocks, default=INT64_MAX)
    )
    latest = Ends(max(dates), max(clocks), max(retained_dates, default=0), max(all_clocks, default=-INT64_MAX))
    return earliest, latest


class Outline(NamedTuple):
    """A cache, which each change of its leaf discards."""

    prefix: Name
    """What all names begin with."""
    earliest: Ends
    latest: Ends
    """The minima and the maxima among the kept versions."""
    has_tombstone: bool
    has_lone_tombstone: bool
    """Whether a tombstone is the oldest row of its name. For the leaf's first row, only the previous leaf can tell."""
    has_ended_tombstone: bool
