"""What is left to do after a purge has removed its kept versions.

Theory of operation
    The history has no index, so dropping a file's versions from it means going through all of it. That begins at the
    end of the purge's batch, and continues in steps before the next entry is applied. Nothing else changes meanwhile,
    so the outcome is the same on every server. Until then, readers have to ask `Purges.covers`.

    The bytes are also in each server's log and snapshots (:mod:`fileserver.server.resources.eraser`). Which purges a
    server has erased there is replicated state, so a server that restarts or gets a snapshot knows what it still owes.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import Final, NamedTuple

import attrs

from fileserver.model.files import Name
from fileserver.store.tables.history.history import History

STEP_COST: Final = 5000
"""The work of one step. All costs are about microseconds."""
_DROP_COST: Final = 10
_NAMES_PER_COST: Final = 8
_SEARCHED_PER_COST: Final = 250


class Purged(NamedTuple):
    """Some versions of a file, or of all files with a prefix."""

    name: Name
    now: int
    """The store's version after the purge."""
    versions: range | None = None
    """None for all that had been replaced or deleted by then."""
    is_prefix: bool = False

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

    def add(self, purged: Purged) -> None:
        """Note a purge."""
        self.count += 1
        self.pending.append(purged)

    def note_erased(self, server_id: int, count: int) -> None:
        """Note how many purges a server has erased, unless the report is outdated or impossible."""
        if server_id >= 0 and self.erased.get(server_id, 0) < count <= self.count:
            self.erased[server_id] = count

    def covers(self, name: Name, version: int) -> bool:
        """Return whether a version that isn't current is about to be dropped from the history."""
        return any(version in each.searched and each.has_name(name) for each in self.pending)

    def step(self, history: History) -> None:
        """Drop some of what is `pending`. The history must not change otherwise until all of that is dropped."""
        self._work = self._work or chain.from_iterable(_drop(each, history) for each in self.pending)
        spent = 0
        for cost in self._work:
            if (spent := spent + cost) >= STEP_COST:
                return
        self.pending, self._work = [], None

    def finish(self, history: History) -> None:
        """Take all remaining steps."""
        while self.pending:
            self.step(history)


def _drop(purged: Purged, history: History) -> Iterator[int]:
    """Drop versions from a history, newest first, and yield the cost of each part of that work."""
    searched, seen = purged.searched, set[Name]()
    if purged.versions is not None:
        for change in history.changes_replacing(purged.name, searched[-1]):
            history.drop_replaced(change, purged.now)
        yield _DROP_COST + (history.next_version - history.first_version) // _SEARCHED_PER_COST
    for first, names in history.names_backwards(searched):
        yield 1 + len(names) // _NAMES_PER_COST
        if not (purged.is_prefix or purged.name in names):
            continue
        changes, current = [], set()
        for change in range(min(first + len(names), searched.stop) - 1, max(first, searched.start) - 1, -1):
            if (name := names[change - first]) not in seen:
                if not purged.has_name(name):
                    continue
                seen.add(name)
                if purged.versions is None:  # A file's last change has made its current version.
                    current.add(change)
            changes.append(change)
        if changes:
            history.drop(changes, current, searched, purged.now)
            yield _DROP_COST * len(changes)
