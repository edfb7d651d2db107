"""Decide which events are waiting, and which position is safe to save. This module does no I/O."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from itertools import islice
from typing import Final, NamedTuple

import attrs

from fileserver.client.results import Change, ListedFile
from fileserver.client.selection.paths import is_directory
from fileserver.model.files import Name
from fileserver.model.names import path_of

WAITING_MAX = 100_000
"""Further changes stay in the cluster's history until there is room."""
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
    """The events that are waiting, in order of version."""

    def __init__(self, position: int, wanted: Filter) -> None:
        self.received = position
        """Every event up to this version is waiting or has been delivered."""
        self._wanted: Final = wanted
        self._waiting: Final = deque[Event]()

    def __len__(self) -> int:
        return len(self._waiting)

    @property
    def is_full(self) -> bool:
        """Whether to stop reading the watch."""
        return len(self._waiting) > WAITING_MAX

    @property
    def position(self) -> int:
        """The version up to which everything has been delivered. It also advances while the prefix is quiet."""
        return self._waiting[0].version - 1 if self._waiting else self.received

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
        self._waiting.extend(events)
        self.received = until

    def oldest(self, count: int) -> list[Event]:
        """Return the next events to deliver."""
        return [*islice(self._waiting, count)]

    def remove_oldest(self) -> None:
        """Note that the receiver has accepted the next event."""
        self._waiting.popleft()
