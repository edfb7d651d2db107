"""Typical distances between servers, for the simulator and the benchmarks. Pure."""

from __future__ import annotations

import enum
from typing import Final

FAR_SERVER: Final = 2


class Sites(enum.Enum):
    """Where the servers of a cluster are."""

    ZONES = "zones"
    CITIES = "cities"
    REGIONS = "regions"
    ONE_FAR = "one-far"
    """In cities, except that `FAR_SERVER` is on another continent."""

    @property
    def round_trip_us(self) -> int:
        """The round trip between two servers, unless one of them is far away."""
        return _ROUND_TRIPS_US[self]

    def delay_us(self, link: tuple[int, int]) -> int:
        """Return the one-way delay between two servers."""
        if self is Sites.ONE_FAR and FAR_SERVER in link:
            return _FAR_ROUND_TRIP_US // 2
        return self.round_trip_us // 2


_ROUND_TRIPS_US: Final = {Sites.ZONES: 2_000, Sites.CITIES: 10_000, Sites.REGIONS: 30_000, Sites.ONE_FAR: 10_000}
_FAR_ROUND_TRIP_US: Final = 140_000
"""Longer than two default heartbeats, but short enough for the default election timeout."""
