"""Remembers which revision of a mirror each thread or task has seen, so that all of them learn of each change.

The hard case is a caller's first wait, since reads aren't recorded. A worker that has read the mirror and was busy
during a change must return at once. A request handler that started after the change must not. So whenever a wait
reports a new revision, every caller that exists gets a bookmark at the previous one. Later ones start at the new one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final
from weakref import WeakKeyDictionary

from fileserver.client.forks import ProcessMutex


class Bookmarks:
    """The bookmarks of one mirror."""

    def __init__(self, revision: int, all_callers: Callable[[], Iterable[object]]) -> None:
        self._latest = revision
        self._all_callers: Final = all_callers
        self._revisions: Final = WeakKeyDictionary[object, int]()
        self._mutex: Final = ProcessMutex()

    def seen_by(self, caller: object) -> int:
        """Return the revision after which changes are news to a caller."""
        with self._mutex.here():
            return self._revisions.setdefault(caller, self._latest)

    def advance(self, caller: object, revision: int) -> None:
        """Record that a wait has reported a revision to a caller."""
        with self._mutex.here():
            if revision > self._latest:
                for other in self._all_callers():
                    self._revisions.setdefault(other, self._latest)
                self._latest = revision
            self._revisions[caller] = revision
