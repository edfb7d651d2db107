"""Notices that the source was rolled back while its watch was disconnected.

A restored VM keeps its cluster's id and reuses version numbers, so the watch may resume as if nothing had happened. A
rollback loses the newest changes, so it suffices to check that those which were sent last are still there.
"""

from __future__ import annotations

from typing import Final

from fileserver.backup.standby.reading import Side
from fileserver.backup.standby.watching import ClusterWatch, Gap
from fileserver.model.files import File, Name


class LatestChanges:
    """The newest write and the last deletion that the target has received."""

    def __init__(self) -> None:
        self._written: dict[Name, File] = {}
        self._version = 0
        self._deleted: dict[Name, int] = {}
        """The name, and a version that a later file of this name must exceed."""

    def note(self, name: Name, original: File) -> None:
        """Record that the target has an original, or lacks one that is absent."""
        if original.version > self._version:
            self._written = {name: original}
            self._version = original.version
        elif not original.version:
            self._deleted = {name: self._version}

    async def are_in(self, source: Side) -> bool:
        """Return whether the source can prove that it still has these changes."""
        found = await source.fetch(self._written)
        for name, original in self._written.items():
            if name not in found or found[name].modified_us != original.modified_us:
                return False
        revived = await source.look_up(self._deleted)
        return all(file.version > self._deleted[name] for name, file in revived.items())


class RollbackDetector:
    """Checks the source whenever one watch has reconnected."""

    def __init__(self, source: Side, watch: ClusterWatch) -> None:
        self._source: Final = source
        self._watch: Final = watch
        self._disconnections = 0
        self._doubted_at: float | None = None

    async def check(self, latest: LatestChanges) -> None:
        """Raise Gap if the source may have been rolled back. The comparison that follows decides."""
        if self._disconnections != self._watch.watcher.disconnections:
            self._disconnections = self._watch.watcher.disconnections
            self._doubted_at = self._source.session.driver.lease_time()
        if self._doubted_at is None:
            return
        if not await latest.are_in(self._source):
            raise Gap
        if self._watch.position.confirmed_at > self._doubted_at:  # Until the watch is back, a rollback can still come.
            self._doubted_at = None
