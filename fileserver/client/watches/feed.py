"""The changes that a watch has received and its program hasn't taken yet, and how far the watch has come.

The latest change is held back until the next event or boundary shows whether it ends its transaction. A boundary is a
version at which no transaction is half done.

A signal handler may raise when a function begins or a call returns, but not between plain assignments. So each update
prepares its values, assigns them, and changes the queue last. An interrupted watch neither repeats nor drops events.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterable
from itertools import islice, starmap
from operator import attrgetter
from typing import Final

from fileserver.client.results import Change, loaded, watched
from fileserver.model.events import Amendment, Event
from fileserver.model.files import MICROSECONDS, File, Name
from fileserver.model.values import replace

NEVER_CONFIRMED: Final = -math.inf
"""Earlier than every time, so that unconfirmed data is infinitely old."""


class Feed:
    """Turns events and boundaries into changes. It outlives connections, and ignores what a new one repeats."""

    def __init__(self, after: int | None) -> None:
        self.changes: Final[deque[Change]] = deque()
        self.transactions = 0
        """How many of the `changes` end a transaction."""
        self.position = after
        """Every event up to this version was received; None until the watch has begun."""
        self.taken_version = after
        """The latest boundary up to which the program has taken every change; None until the watch has begun."""
        self.boundary = 0
        """The version that the complete transactions lead to."""
        self.confirmed_at = NEVER_CONFIRMED
        """The complete transactions include all that the cluster had acknowledged at this `Driver.lease_time`."""
        self.amendments: deque[Amendment] | None = None
        """Set this before the watch begins in order to get amendments. They wait here to become ``amend`` changes."""
        self.held: Event | None = None
        """The latest event, while it is unknown whether it ends its transaction."""
        self._is_reset_due = False

    @property
    def resume_after(self) -> int | None:
        """Where another connection begins: early enough to say whether the held change ends its transaction."""
        return self.position if self.held is None else self.held.version - 1

    def add(self, event: Event) -> None:
        """Take the next event."""
        if event.version <= (self.position or 0):  # A new connection repeats the held event.
            return
        released = []
        if self.held is not None:
            released.append(watched(self.held, ends_transaction=False))
        else:
            self._add_amendments(event.version - 1)
        self.held = event
        self.position = event.version
        self.changes.extend(released)

    def advance(self, version: int) -> None:
        """Note that every event up to a version has been added."""
        if self._is_reset_due:
            self.reset((), version, self.confirmed_at)
        self.position = max(self.position or 0, version)
        if not self.changes and self.held is None:
            self.taken_version = self.position

    def restart(self) -> None:
        """Start over without files, wherever the next connection begins.

        The ``reset`` waits until then: a program looks at the files after a ``reset``, and no change may fall between
        that look and the new watch.
        """
        self.held = None
        self.position = None
        self._is_reset_due = True

    def commit(self, boundary: int, confirmed_at: float = NEVER_CONFIRMED) -> None:
        """Note that every event up to a boundary has been added. It was the latest version at ``confirmed_at``."""
        self.advance(boundary)
        self.confirmed_at = max(self.confirmed_at, confirmed_at)
        if self.held is not None and self.held.version <= boundary:
            last = watched(self.held, ends_transaction=True)
            self.transactions += 1
            self.boundary = self.held.version  # An amendment from before it can only be a repetition.
            self.held = None
            self.changes.append(last)
        if self.held is None:
            self._add_amendments(boundary)
            self.boundary = max(self.boundary, boundary)

    def _add_amendments(self, until: int) -> None:
        """Add the amendments up to a version as one transaction, except for those that a new connection repeats."""
        due = []
        while self.amendments and self.amendments[0].after <= until:
            amendment = self.amendments.popleft()
            if amendment.after >= self.boundary:
                due.append(amendment)
        for count, (_, version, deadline_us, name) in enumerate(due, 1):
            seconds = deadline_us // MICROSECONDS
            is_last = count == len(due)
            self.changes.append(Change(version, "amend", name, expires_in_seconds=seconds, ends_transaction=is_last))
        if due:
            self.transactions += 1

    def skip_to(self, version: int, confirmed_at: float) -> None:
        """Continue after a version at which the program has read the files. No received change may be newer."""
        self.reset((), version, confirmed_at)
        self.changes.clear()
        self.transactions = 0

    def reset(self, files: Iterable[tuple[Name, File]], version: int, confirmed_at: float) -> None:
        """Start over with the files as they are at a version. Drop what is left of an incomplete transaction.

        The files are sorted by version, so that a program that continues after the last one that it has seen gets the
        others.
        """
        while self.changes and not self.changes[-1].ends_transaction:
            self.changes.pop()
        writes = sorted(starmap(loaded, files), key=attrgetter("version"))
        changes = [Change(0, "reset", b"", ends_transaction=False), *writes]
        changes[-1] = replace(changes[-1], ends_transaction=True)
        self.transactions += 1
        self.held = None
        self.position = version
        self.boundary = version
        self.confirmed_at = confirmed_at
        self._is_reset_due = False
        self.changes.extend(changes)

    def take(self) -> Change:
        """Remove and return the first of the `changes`."""
        change = self.changes[0]
        if change.ends_transaction:
            self.taken_version = self._boundary_after(1)
            self.transactions -= 1
        del self.changes[0]
        return change

    def next_transaction(self) -> tuple[Change, ...]:
        """Return what `take_transaction` would, without removing it."""
        count = next(count for count, change in enumerate(self.changes, 1) if change.ends_transaction)
        return tuple(islice(self.changes, count))

    def take_transaction(self) -> tuple[Change, ...]:
        """Remove and return the changes up to the end of the first of the `transactions`."""
        changes = self.next_transaction()
        boundary = self._boundary_after(len(changes))
        removed = 0
        try:
            for _ in changes:
                del self.changes[0]
                removed += 1
        except BaseException:  # A signal must not leave half of the transaction behind.
            self.changes.extendleft(reversed(changes[:removed]))
            raise
        self.transactions -= 1
        self.taken_version = boundary
        return changes

    def _boundary_after(self, count: int) -> int:
        """Return where to resume once this many `changes` are taken, of which the last ends a transaction."""
        if self.transactions == 1:
            return self.boundary
        following = self.changes[count]
        if following.what == "reset":
            return self.changes[count - 1].version
        # The last change's own version may be far older, if it is one of the files that follow a reset.
        return following.version - 1
