"""Decide which events are waiting, which may be posted, and which position is safe to save. This module does no I/O."""

from __future__ import annotations

import heapq
import math
from collections import OrderedDict
from collections.abc import Iterable
from typing import Final, NamedTuple

import attrs

from fileserver.client.results import Change, ListedFile
from fileserver.client.selection.paths import is_directory
from fileserver.model.files import Name
from fileserver.model.names import path_of

WAITING_MAX = 100_000
"""Further changes stay in the cluster's history until there is room."""
_FIRST_PAUSE_SECONDS: Final = 0.25
_PAUSE_SECONDS_MAX: Final = 15.0
"""Together with the time for a reply, this keeps attempts less than a minute apart."""
_RETRY_SPACING_SECONDS: Final = 0.01
"""While all attempts fail, this keeps thousands of waiting files from flooding the receiver."""
CREATED: Final = "created"
REMOVED: Final = "removed"
_KINDS: Final = {"write": CREATED, "append": CREATED, "delete": REMOVED, "expire": REMOVED}


class Event(NamedTuple):
    """A change that the receiver has yet to accept. Its attributes are fetched later, since they may be 8 KiB long."""

    version: int
    kind: str
    """`CREATED` or `REMOVED`."""
    name: Name
    seen_us: int
    """The local date at which the command learned of it."""
    size_bytes: int | None = None
    """The size of the whole file, if the change tells."""
    author: str = ""


class DeliveryStatus(NamedTuple):
    """How far delivery has come."""

    position: int
    lag_us: int
    """For how long the oldest event has been waiting."""
    waiting: int
    delivered: int
    has_watched: bool
    receiver_problem: str
    cluster_problem: str


@attrs.frozen
class Filter:
    """Which changes are reported."""

    suffixes: tuple[bytes, ...] = ()
    kind: str | None = None

    def accepts(self, kind: str, name: Name) -> bool:
        """Return whether a change is reported. That of a folder's marker never is."""
        path = path_of(name)
        has_suffix = not self.suffixes or path.endswith(self.suffixes)
        return has_suffix and self.kind in (None, kind) and not is_directory(path)


class Backlog:
    """The events that are waiting.

    They form *queues*, of which only the first event may be posted: one queue for each file, or one for all. That event
    is either ready, being posted, or pausing after a failure.
    """

    def __init__(self, position: int, wanted: Filter, *, is_per_file: bool = False) -> None:
        self.received = position
        """Every event up to this version is waiting or has been delivered."""
        self._wanted: Final = wanted
        self._is_per_file: Final = is_per_file
        self._waiting: Final = OrderedDict[int, Event]()
        """By version, in ascending order."""
        self._successors: Final[dict[int, Event]] = {}
        """The next event in the queue, by version. A deque for each file would take several times the memory."""
        self._last_versions: Final[dict[Name, int]] = {}
        """The end of each queue."""
        self._ready: Final[list[Event]] = []
        """A heap."""
        self._pausing: Final[list[tuple[float, Event]]] = []
        """A heap, with the time of each event's next attempt."""
        self._pauses: Final[dict[int, float]] = {}
        """The latest pause of each event that has failed, in seconds."""
        self._retries_resume_at = -math.inf
        self._has_just_retried = False

    def __len__(self) -> int:
        return len(self._waiting)

    @property
    def is_full(self) -> bool:
        """Whether to stop reading the watch."""
        return len(self._waiting) > WAITING_MAX

    @property
    def oldest(self) -> Event | None:
        """The event that holds the position back."""
        return next(iter(self._waiting.values()), None)

    @property
    def position(self) -> int:
        """The version up to which everything has been delivered. It also advances while the prefix is quiet."""
        return self.oldest.version - 1 if self.oldest else self.received

    @property
    def retry_at(self) -> float:
        """When the next event that has failed is due."""
        return max(self._pausing[0][0], self._retries_resume_at) if self._pausing else math.inf

    def events_in(self, changes: Iterable[Change], now_us: int) -> list[Event]:
        """Return the events for the changes of a watch."""
        events = []
        for change in changes:
            kind = _KINDS[change.what]
            if self._wanted.accepts(kind, change.name):
                size_bytes = change.size_bytes if change.what == "write" else None
                events.append(Event(change.version, kind, bytes(change.name), now_us, size_bytes, change.client))
        return events

    def events_in_gap(self, files: Iterable[ListedFile], until: int, now_us: int) -> list[Event]:
        """Return the events for the files that were written after `received`, and up to the start of a new watch.

        The listing has to begin after that watch, but needn't be of one instant: the watch reports any file that
        changes meanwhile.
        """
        return sorted(
            Event(file.version, CREATED, bytes(file.name), now_us, file.size_bytes)
            for file in files
            if self.received < file.version <= until and self._wanted.accepts(CREATED, file.name)
        )

    def add(self, events: Iterable[Event], until: int) -> None:
        """Add all events after `received`, up to a version."""
        for event in events:
            self._waiting[event.version] = event
            queue = self._queue_of(event)
            if queue in self._last_versions:
                self._successors[self._last_versions[queue]] = event
            else:
                heapq.heappush(self._ready, event)
            self._last_versions[queue] = event.version
        self.received = until

    def take(self, now: float, *, may_retry: bool = True) -> Event | None:
        """Return an event to post, if any. New events and retries take turns, so that neither starve the others."""
        is_retry_due = may_retry and self.retry_at <= now
        self._has_just_retried = is_retry_due and not (self._has_just_retried and self._ready)
        if self._has_just_retried:
            self._retries_resume_at = now + _RETRY_SPACING_SECONDS
            return heapq.heappop(self._pausing)[1]
        return heapq.heappop(self._ready) if self._ready else None

    def upcoming(self, taken: Event, count: int) -> list[Event]:
        """Return an event that was taken, and up to twice as many as ``count`` that are likely to follow it."""
        events = [taken]
        while len(events) < count and events[-1].version in self._successors:
            events.append(self._successors[events[-1].version])
        if taken.version in self._pauses:
            return events
        return events + heapq.nsmallest(count, self._ready)

    def accept(self, event: Event) -> None:
        """Note that the receiver has accepted an event that was taken."""
        del self._waiting[event.version]
        self._pauses.pop(event.version, None)
        self._retries_resume_at = -math.inf
        if successor := self._successors.pop(event.version, None):
            heapq.heappush(self._ready, successor)
        else:
            del self._last_versions[self._queue_of(event)]

    def postpone(self, event: Event, now: float) -> None:
        """Note that posting an event has failed. Its queue waits, but it occupies no connection."""
        previous_seconds = self._pauses.get(event.version, _FIRST_PAUSE_SECONDS / 2)
        pause_seconds = min(2 * previous_seconds, _PAUSE_SECONDS_MAX)
        self._pauses[event.version] = pause_seconds
        heapq.heappush(self._pausing, (now + pause_seconds, event))

    def _queue_of(self, event: Event) -> Name:
        return event.name if self._is_per_file else b""
