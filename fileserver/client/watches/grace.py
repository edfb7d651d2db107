"""Gives expired announcements a moment to come back, before their readers learn that they were gone.

Nobody can renew during an outage, so all announcements expire the instant that it ends. Their instances are healthy,
and write them again within seconds. The cluster can't wait for that, since it promises that every file expires on time.
"""

from __future__ import annotations

import math
from collections.abc import Container, Sequence
from contextlib import suppress
from itertools import takewhile
from typing import Final

from fileserver.client.core.messages import versions_in
from fileserver.client.core.session import Session
from fileserver.client.errors import ClientError
from fileserver.client.results import Change
from fileserver.client.watches.feed import Feed
from fileserver.model.locks.lock_marks import is_announcement
from fileserver.model.names import path_of
from fileserver.model.queries import ListVersions

GRACE_SECONDS = 5.0
OUTAGE_SECONDS = 2.0
"""A mirror that couldn't confirm its files for this long has seen an outage."""
_LOOKUPS_MAX: Final = 1000
"""Events have no attributes, so each expiry takes a query. Many ordinary files must not flood a recovering cluster."""


class GracePeriod:
    """The announcements that have expired since the period began."""

    def __init__(self, session: Session) -> None:
        self._session: Final = session
        self._ends_at: Final = session.driver.now() + GRACE_SECONDS
        self._missing: Final[set[bytes]] = set()
        self._lookups_left = _LOOKUPS_MAX

    @property
    def is_over(self) -> bool:
        """Whether the time is up."""
        return self._session.driver.now() >= self._ends_at

    @property
    def is_waiting(self) -> bool:
        """Whether an announcement is missing, and may still come back."""
        return bool(self._missing) and not self.is_over

    def note_loaded(self, paths: Container[str]) -> None:
        """Stop waiting for the announcements that a reloaded mirror contains."""
        self._missing.difference_update([name for name in self._missing if path_of(name).decode() in paths])

    async def note(self, changes: Sequence[Change]) -> None:
        """Take the next changes of a watch."""
        latest = {change.name: change for change in changes}
        self._missing.difference_update(latest)
        expiries = [change for change in latest.values() if change.what == "expire"][: self._lookups_left]
        self._lookups_left -= len(expiries)
        queries = [ListVersions(change.name, limit=1, before=change.version) for change in expiries]
        with suppress(ClientError):  # When in doubt, show the expiry.
            for reply in await self._session.ask_all(queries):
                if not isinstance(reply, ClientError):
                    self._missing.update(last.name for last in versions_in(reply) if is_announcement(last.file))


class OutageGrace:
    """Begins a `GracePeriod` with the first expiry after each outage of a mirror."""

    def __init__(self, session: Session, feed: Feed) -> None:
        self._session: Final = session
        self._feed: Final = feed
        self._period: GracePeriod | None = None
        self._outage_at = -math.inf
        self._noted_version = 0

    def note_loaded(self, paths: Container[str]) -> None:
        """Stop waiting for the announcements that came back while the mirror had to start over."""
        if self._period is not None:
            self._period.note_loaded(paths)

    async def holds_back(self, confirmed_at: float) -> bool:
        """Return whether the feed's changes should wait. ``confirmed_at`` is from before the latest ones arrived."""
        now = self._session.driver.lease_time()
        if now > confirmed_at + OUTAGE_SECONDS:
            self._outage_at = now
        changes = self._feed.changes
        if self._period is None:
            if now > self._outage_at + GRACE_SECONDS or all(change.what != "expire" for change in changes):
                return False
            self._period = GracePeriod(self._session)
            self._noted_version = 0
        news = [*takewhile(lambda change: change.version > self._noted_version, reversed(changes))]
        if news:
            self._noted_version = news[0].version
            await self._period.note(news[::-1])
        is_waiting = self._period.is_waiting
        if self._period.is_over:
            self._period = None
        return is_waiting
