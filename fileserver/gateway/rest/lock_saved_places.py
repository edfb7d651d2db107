"""Saves a client's place in a lock's queue between two long waits.

A request waits for a minute at most, but Python and ``bin/fs lock`` can wait forever. If each request started at the
back, an HTTP client would never reach the front of a queue that takes longer than that.
"""

from __future__ import annotations

import asyncio
from typing import Final, NamedTuple

from fileserver.client.locks.queue import Entry
from fileserver.model.files import Name

LONG_WAIT_SECONDS: Final = 45
"""A client that asks for less could have waited longer, so its place isn't saved."""
SAVED_SECONDS: Final = 3
"""How long a client that doesn't come back can delay the others."""


class Claimant(NamedTuple):
    """Identifies the successive requests of one client, which may use different connections."""

    lock: Name
    user: str
    address: str
    body: bytes


class SavedPlace(NamedTuple):
    """A position in the cluster's queue, and in the gateway's line."""

    entry: Entry
    arrival: int


class SavedPlaces:
    """The saved places of one gateway. A process with several waiting tasks can have several."""

    def __init__(self) -> None:
        self._places: Final[dict[Claimant, dict[SavedPlace, asyncio.TimerHandle]]] = {}

    def add(self, claimant: Claimant, place: SavedPlace) -> None:
        """Remember a place for `SAVED_SECONDS`."""
        expiry = asyncio.get_running_loop().call_later(SAVED_SECONDS, self._remove, claimant, place)
        self._places.setdefault(claimant, {})[place] = expiry

    def claim(self, claimant: Claimant) -> SavedPlace | None:
        """Remove and return the place that was saved first; None if the client has none."""
        if claimant not in self._places:
            return None
        place = next(iter(self._places[claimant]))
        self._remove(claimant, place)
        return place

    def _remove(self, claimant: Claimant, place: SavedPlace) -> None:
        places = self._places[claimant]
        places.pop(place).cancel()
        if not places:
            del self._places[claimant]
