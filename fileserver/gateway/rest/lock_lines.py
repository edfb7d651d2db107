"""The requests that wait for one lock in this gateway.

Each has its own entry in the lock's :mod:`~fileserver.client.locks.queue`, like any other client. But only the first in
the line works: it follows the queue, and renews everybody's entries in a few transactions. The others sleep.

The requests of a burst write their entries concurrently, so the versions can differ from the order of arrival. A line
therefore serves its earliest arrival whenever any of its entries reaches the front. That overtakes nobody, since this
request arrived before that entry was written.

Only a request's own task modifies its `Place`. By the time that the line learns about a missing entry, the request may
have left the queue and joined it again, so the line merely asks it to check.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Sequence
from copy import copy
from time import monotonic
from typing import Final

from sortedcontainers import SortedDict, SortedList

from fileserver.client.errors import ClientError, NoSuchFileError, VersionError
from fileserver.client.locks.queue import Entry, Place
from fileserver.client.plain_asyncio import wake
from fileserver.gateway.upstreams import Upstream
from fileserver.model.commands import TouchVersion

ENTRY_SECONDS: Final = 8
"""How long the entries of a crashed gateway block the queue, however long the leases that they asked for."""
_RENEWAL_SECONDS: Final = ENTRY_SECONDS / 2
_BATCH_ENTRIES: Final = 100
_arrivals: Final = itertools.count()


class Waiter:
    """What a line knows about one request."""

    def __init__(self, place: Place) -> None:
        self.place: Final = place
        self.arrival = next(_arrivals)
        self.joined_version = 0
        """The version that its entry had when it joined the line; 0 without a queue."""
        self.failure: ClientError | None = None
        """Why the line has dismissed it."""
        self.must_renew = False
        """Whether it has to renew its own entry, because the line's transaction failed."""
        self.woken: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def wake(self) -> None:
        """End the request's current or next sleep."""
        wake(self.woken)


class Line:
    """The waiters for one lock, and what they have learned about its queue."""

    def __init__(self) -> None:
        self._renewed_at = monotonic()
        self._waiters: Final[SortedDict[int, Waiter]] = SortedDict()
        self._versions: Final[SortedList[int]] = SortedList()
        self._listed: SortedDict[int, Entry] = SortedDict()
        """The entries of the last listing by version, except for those that are known to be gone."""
        self._listed_through = 0

    @property
    def first(self) -> Waiter | None:
        """The waiter that works for the line; None if that is empty."""
        return next(iter(self._waiters.values()), None)

    @property
    def renew_at(self) -> float:
        """When to call `renew`."""
        return self._renewed_at + _RENEWAL_SECONDS

    @property
    def has_expired(self) -> bool:
        """Whether the entries have gone unrenewed for their whole lifetime."""
        return monotonic() >= self._renewed_at + ENTRY_SECONDS

    def add(self, waiter: Waiter) -> None:
        """Insert a waiter in order of arrival."""
        self._waiters[waiter.arrival] = waiter
        waiter.joined_version = waiter.place.version
        self._versions.add(waiter.joined_version)

    def remove(self, waiter: Waiter) -> None:
        """Remove a waiter, and hand its work to the next one."""
        was_first = self.first is waiter
        del self._waiters[waiter.arrival]
        self._versions.remove(waiter.joined_version)
        self.forget(waiter.joined_version)
        if was_first and self.first is not None:
            self.first.wake()

    async def predecessor(self, place: Place) -> Entry | None:
        """Return the nearest entry ahead of the whole line that may still exist. ``place`` lists the queue.

        Nobody can join ahead of an existing entry, so one listing serves all the waiters that it includes.
        """
        front = self._versions[0]
        if front > self._listed_through:
            entries = await place.entries()
            self._listed = SortedDict({entry.version: entry for entry in entries})
            self._listed_through = max(self._listed, default=0)
        ahead = self._listed.irange(maximum=front - 1, reverse=True)
        return next((self._listed[version] for version in ahead), None)

    def forget(self, version: int) -> None:
        """Note that an entry has left the queue."""
        self._listed.pop(version, None)

    async def renew(self, upstream: Upstream) -> None:
        """Keep all entries from expiring."""
        began_at = monotonic()
        waiters = [*self._waiters.values()]
        for start in range(0, len(waiters), _BATCH_ENTRIES):
            await _renew_together(upstream, waiters[start : start + _BATCH_ENTRIES])
        self._renewed_at = began_at

    def dismiss(self, error: ClientError) -> None:
        """Fail all waiters, so that their clients try another server."""
        for waiter in self._waiters.values():
            waiter.failure = copy(error)
            waiter.wake()


async def _renew_together(upstream: Upstream, waiters: Sequence[Waiter]) -> None:
    places = [waiter.place for waiter in waiters if waiter.place.version]
    if not places:
        return
    try:
        await upstream.change(*(TouchVersion(place.entry, ENTRY_SECONDS, place.version) for place in places))
    except (NoSuchFileError, VersionError):  # One missing entry fails the whole transaction.
        for waiter in waiters:
            waiter.must_renew = True
            waiter.wake()
