"""What is left to do after a purge has removed its kept versions.

Theory of operation
    Dropping a file's versions from the history begins at the end of the purge's batch, and continues in steps before
    the next entry is applied. Nothing else changes meanwhile, so the outcome is the same on every server, however many
    steps its index saves. Until then, readers have to ask `Purges.covers`.

    The bytes are also in each server's log and snapshots (:mod:`fileserver.server.resources.eraser`). Which purges a
    server has erased there is replicated state, so a server that restarts or gets a snapshot knows what it still owes.
    An erasure rewrites all small files, so the versions that S3's clients delete all day wait for a shared one.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain, islice
from typing import Final, NamedTuple

import attrs

from fileserver.model.files import Name
from fileserver.store.tables.history import erasing, search
from fileserver.store.tables.history.history import ALL_VERSIONS, History
from fileserver.store.tables.history.name_index import CHUNK_CHANGES, name_range

STEP_COST: Final = 5000
"""The work of one step. All costs are about microseconds."""
_DROP_COST: Final = 10
_NAMES_PER_COST: Final = 4
_SEARCHED_PER_COST: Final = 250
_DROPPED_AT_ONCE: Final = 256
DEFERRED_US: Final = 30 * 60 * 1_000_000
"""Half of the hour that is promised, so that a large store has time for its snapshots."""


class Purged(NamedTuple):
    """Some versions of a file, or of all files with a prefix."""

    name: Name
    now: int
    """The store's version after the purge."""
    versions: range | None = None
    """None for all that had been replaced or deleted by then."""
    is_prefix: bool = False
    replacing: range = ALL_VERSIONS
    """The changes that may have replaced the last of `versions`."""

    def has_name(self, name: Name) -> bool:
        """Return whether the purge applies to a file."""
        return name.startswith(self.name) if self.is_prefix else name == self.name

    @property
    def searched(self) -> range:
        """The changes that may have written these versions."""
        return range(1, self.now + 1) if self.versions is None else self.versions


@attrs.define(eq=False, repr=False)
class Purges:
    """The purges of one store since cluster version 4."""

    count: int = 0
    erased: dict[int, int] = attrs.Factory(dict)
    """By server: how many purges it has erased from its directory."""
    pending: list[Purged] = attrs.Factory(list)
    """What the history may still have."""
    _work: Iterator[int] | None = None
    _due_count: int = 0
    _due_us: int = 0
    """When the purges after the first `_due_count` fall due. Snapshots lack both, so all are due after a restore."""

    def add(self, purged: Purged) -> None:
        """Note a purge."""
        self.count += 1
        self.pending.append(purged)

    def defer(self, clock_us: int) -> None:
        """Let the next purge wait for a shared erasure."""
        if clock_us >= self._due_us:
            self._due_count = self.count
            self._due_us = clock_us + DEFERRED_US

    def hasten(self) -> None:
        """Make all deferred purges due now."""
        self._due_us = 0

    def due_count(self, clock_us: int) -> int:
        """Return how many purges a server should have begun to erase at a time."""
        return self.count if clock_us >= self._due_us else self._due_count

    def note_erased(self, server_id: int, count: int) -> None:
        """Note how many purges a server has erased, unless the report is outdated or impossible."""
        if server_id >= 0 and self.erased.get(server_id, 0) < count <= self.count:
            self.erased[server_id] = count

    def covers(self, name: Name, version: int) -> bool:
        """Return whether a version that isn't current is about to be dropped from the history."""
        return any(version in each.searched and each.has_name(name) for each in self.pending)

    def step(self, history: History) -> None:
        """Drop some of what is `pending`. The history must not change otherwise until all of that is dropped."""
        if self._work is None:
            self._work = chain.from_iterable(_drop(each, history) for each in self.pending)
        spent = 0
        for cost in self._work:
            spent += cost
            if spent >= STEP_COST:
                return
        self.pending = []
        self._work = None

    def finish(self, history: History) -> None:
        """Take all remaining steps."""
        while self.pending:
            self.step(history)


def _drop(purged: Purged, history: History) -> Iterator[int]:
    """Drop versions from a history, newest first, and yield the cost of each part of that work."""
    searched = purged.searched
    seen = set[Name]()
    first = history.first_with_content
    if purged.versions is not None:
        for change in search.changes_replacing(history, purged.name, searched[-1], purged.replacing):
            erasing.drop_replaced(history, change, purged.now)
            if purged.replacing != ALL_VERSIONS:  # A transaction replaces a version only once.
                break
        yield _DROP_COST + min(len(purged.replacing), history.next_version - first) // _SEARCHED_PER_COST
    wanted = name_range(purged.name, is_prefix=purged.is_prefix)
    end = min(searched.stop, history.next_version)
    for start, found in search.find(history, wanted, range(max(searched.start, first), end), reverse=True):
        yield 1 + min(end - start, CHUNK_CHANGES) // _NAMES_PER_COST
        current: set[int] = set()
        if purged.versions is None:
            # The search runs backwards, so the first chunk with a name contains its current version, which stays.
            last_changes = dict(zip(found.values(), found, strict=True))
            current = {change for name, change in last_changes.items() if name not in seen}
            seen.update(last_changes)
        changes = reversed(found)
        while some := [*islice(changes, _DROPPED_AT_ONCE)]:
            erasing.drop(history, some, current, searched, purged.now)
            yield _DROP_COST * len(some)
