"""Notices that the source was rolled back.

A restored VM keeps its cluster's id and reuses version numbers, so the watch may resume as if nothing had happened. A
rollback loses the newest changes, so it suffices to check that those which were sent last are still there.
"""

from __future__ import annotations

from typing import Final

from fileserver.backup.standby.reading import OUTDATED, Inventory, Side
from fileserver.backup.standby.watching import ClusterWatch, Gap
from fileserver.client import BadRequestError
from fileserver.client.session import expect
from fileserver.model.answers import EventPage
from fileserver.model.copies.copy_records import CopyProgress
from fileserver.model.files import File, Name
from fileserver.model.queries import Log


async def find_rollback(source: Side, originals: Inventory, progress: CopyProgress) -> str | None:
    """Describe the evidence, if any, that the source has lost something that the target has received."""
    if max(progress.version, progress.newest_version) > originals.version:
        return "the standby is ahead of the source, which may have been rolled back"
    if progress.newest_version and await _has_lost_newest(source, originals, progress):
        return f"the source has lost a version of {progress.newest_name.decode()}, and may have been rolled back"
    return None


async def _has_lost_newest(source: Side, originals: Inventory, progress: CopyProgress) -> bool:
    name = progress.newest_name
    version = progress.newest_version
    file = originals.files.get(name)
    if file is None or file.version > version:
        file = await source.look_up_version(name, version)
    if file is not None:
        return (file.version, file.modified_us) != (version, progress.newest_modified_us)
    try:
        pages = await source.session.call(Log(version, version, source.prefix))
    except (*OUTDATED, BadRequestError):
        return False  # The history is too short to tell.
    return all(event.name != name for page in expect(list, pages) for event in expect(EventPage, page).events)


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
