"""Decide how many events may be posted at once, and when all have to wait. This module does no I/O.

Delivery starts at full speed. As in TCP's congestion control, each sign of overload halves the limit, and each accepted
event raises it a little. A timeout is costly, because most receivers still work through the requests that we have
abandoned. So the limit rises quickly only while a receiver with a single worker would still reply in time.
"""

from __future__ import annotations

import math
from typing import Final, NamedTuple

PAUSE_SECONDS_MAX: Final = 60.0
_SAFE_REPLY_SECONDS: Final = 24.0
"""This leaves a margin below the timeout."""
_FAST_GROWTH: Final = 1 / 4
_SLOW_GROWTH: Final = 1 / 32
"""Only trying shows whether a slow receiver has more workers."""
_SPACING_SECONDS: Final = 0.1
"""One request at a time would still flood a receiver that rejects each within a millisecond."""


class _Post(NamedTuple):
    started_at: float
    concurrency: int
    """How many requests were open at its start, including itself."""
    is_extra: bool


class Throttle:
    """The open requests, by the versions of their events.

    A timeout may also be the fault of one file, whose retries would then occupy the few remaining connections. So while
    only such retries are open, a new event may use one *extra* connection, until that has met an overload too.
    """

    def __init__(self, parallel: int) -> None:
        self.resume_at = -math.inf
        """No request may start before this time."""
        self._parallel: Final = parallel
        self._limit = float(parallel)
        self._posts: Final[dict[int, _Post]] = {}
        self._stalling: Final[set[int]] = set()
        """The waiting events that have timed out, or nearly."""
        self._allows_extra = True
        self._is_overloaded = False
        """Whether the receiver has accepted nothing since the last sign of overload."""

    def __len__(self) -> int:
        return len(self._posts)

    @property
    def admits_retry(self) -> bool:
        """Whether there is a connection for an event that has failed before."""
        return len(self._posts) < int(self._limit)

    @property
    def admits_new(self) -> bool:
        """Whether there is a connection for an event's first attempt."""
        if self.admits_retry:
            return True
        return self._allows_extra and len(self._posts) < self._parallel and self._stalling.issuperset(self._posts)

    def start(self, version: int, now: float) -> None:
        """Note that a request begins."""
        self._posts[version] = _Post(now, len(self._posts) + 1, is_extra=not self.admits_retry)

    def note_success(self, version: int, now: float) -> None:
        """Speed up, because the receiver has accepted an event."""
        post = self._posts.pop(version)
        self._stalling.discard(version)
        self._is_overloaded = False
        seconds_per_event = (now - post.started_at) / post.concurrency
        keeps_up = seconds_per_event * (int(self._limit) + 1) <= _SAFE_REPLY_SECONDS
        self._limit = min(self._limit + (_FAST_GROWTH if keeps_up else _SLOW_GROWTH), self._parallel)
        if keeps_up:
            self._allows_extra = True

    def note_failure(self, version: int) -> None:
        """Note a failure that says nothing about the receiver's load."""
        del self._posts[version]

    def note_overload(self, version: int, now: float, pause_seconds: float) -> None:
        """Slow down, and pause for as long as the receiver has asked."""
        post = self._posts.pop(version)
        if now - post.started_at > _SAFE_REPLY_SECONDS:
            self._stalling.add(version)
        if post.is_extra:
            self._allows_extra = False
        if self._is_overloaded and self._limit == 1:
            pause_seconds = max(pause_seconds, _SPACING_SECONDS)
        self._is_overloaded = True
        self._limit = max(self._limit / 2, 1)
        # The maximum counts from the request's start, so that late replies to other requests can't prolong a pause.
        self.resume_at = max(self.resume_at, min(now + pause_seconds, post.started_at + PAUSE_SECONDS_MAX))
