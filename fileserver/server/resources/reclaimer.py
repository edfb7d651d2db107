"""Frees the space of deleted files while disks are full, and that of old snapshots after an upgrade.

The history, the log and the snapshots keep deleted content until later changes push it out, and a cluster with full
disks makes none. So after a delete or a purge, the history forgets its large content, and the log is shortened. Earlier
versions of small files stay. Only where small files themselves are deleted to make room does the history forget those
files too. Kept versions are never touched. A delete or an expiry that frees next to nothing causes no snapshot.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

import attrs

from fileserver.model.commands import Command, ForgetContent, ForgetDeleted, Proposal
from fileserver.model.events import EventKind
from fileserver.server.resources.own_batches import execute_batch
from fileserver.store.formats.batches import encode_batch
from fileserver.store.store import Store
from fileserver.store.tables.history import erasing
from fileserver.store.tables.history.history import GRACE_US
from raftnode.node.node import Node
from raftnode.runtime import Runtime, Say, Signal

POLL_US: Final = 250_000
SMALL_BYTES_MIN: Final = 1 << 20
"""Deleting less small content than this makes no room worth losing it for."""
_SEARCHED_AT_ONCE: Final = 1000
SNAPSHOTS: Final = 2
"""The log reaches back to the snapshot before the newest, so it takes two to shorten it."""
SNAPSHOT_US_MAX: Final = 10_000_000
"""How long to wait for a snapshot, for which there may be no room."""


@attrs.frozen
class Reclaimer:
    """Runs on every server."""

    _store: Store
    _node: Node
    _runtime: Runtime
    _say: Say
    _has_migrated: Signal

    def tasks(self) -> tuple[Callable[[], Awaitable[None]], ...]:
        """Return the tasks to run until cancelled."""
        return self._after_migration, self._after_deletes

    async def _after_migration(self) -> None:
        """Replace the snapshots that contain the content which has been moved into blobs."""
        await self._has_migrated.wait()
        for _ in range(SNAPSHOTS):
            index = await self._forget(0)
            self._node.request_snapshot()
            while not self._has_snapshot(index):
                await self._runtime.sleep(POLL_US)

    async def _after_deletes(self) -> None:
        """Free space whenever this server's disk keeps the cluster from accepting changes, until cancelled."""
        reclaimed_version = reclaimed_rows = 0
        while True:
            await self._runtime.sleep(POLL_US)
            version = self._store.version
            if not self._is_needed():
                reclaimed_rows = self._store.kept.removed
            elif self._store.kept.removed != reclaimed_rows or (
                version != reclaimed_version and self._may_have_deleted(version)
            ):
                reclaimed_version = await self._version_after_deletes()
                await self._runtime.sleep(GRACE_US)  # Watchers get the changes meanwhile.
                reclaimed_rows = self._store.kept.removed
                # Even if changes are accepted again by now, there may be little room, or none on another server.
                await self._reclaim(reclaimed_version)
            elif version != reclaimed_version:
                # A few writes may have fitted in after the deletes that were meant to make room.
                deleted_version = self._last_deletion(max(reclaimed_version, version - _SEARCHED_AT_ONCE), version)
                reclaimed_version = version
                if deleted_version is not None and self._store.history.lineages.large_bytes:
                    await self._runtime.sleep(GRACE_US)
                    await self._reclaim(deleted_version)

    def _last_deletion(self, after_version: int, last_version: int) -> int | None:
        first_version = max(after_version + 1, self._store.history.first_version)
        return next(filter(self._may_have_deleted, range(last_version, first_version - 1, -1)), None)

    async def _version_after_deletes(self) -> int:
        """Wait a few seconds at most for a pause in the changes, and return the last version."""
        for _ in range(GRACE_US // POLL_US):
            version = self._store.version
            await self._runtime.sleep(POLL_US)
            if self._store.version == version:
                break
        return self._store.version

    def _is_needed(self) -> bool:
        """Return whether this disk and most others are full, or whether deleted content has kept an upload out."""
        disk_space = self._node.disk_space
        has_refused_content, disk_space.has_refused_content = disk_space.has_refused_content, False
        return disk_space.are_most_disks_full if disk_space.is_full else has_refused_content

    def _may_have_deleted(self, version: int) -> bool:
        """Return whether a change has removed a file, or isn't in the history."""
        history = self._store.history
        changes = history.changes(version, version + 1) if version >= history.first_version else ()
        return all(change.kind in (EventKind.DELETE, EventKind.EXPIRE) for change in changes)

    async def _reclaim(self, version: int) -> None:
        """Drop deleted content from the history, and then from the log and the snapshots if that is worthwhile."""
        await self._forget_small_files(version)
        if self._store.history.lineages.large_bytes:
            self._say("dropping deleted content from the history", why="the disk was full", version=version)
            await self._forget(version)
        if not self._node.would_snapshot_free_space():
            return
        for _ in range(SNAPSHOTS):
            index = await self._forget(version)
            self._node.request_snapshot()
            give_up_at_us = self._runtime.now_us() + SNAPSHOT_US_MAX
            while not self._has_snapshot(index):
                if self._store.version != version or self._runtime.now_us() >= give_up_at_us:
                    return  # After further deletes, the next attempt is more likely to find room.
                await self._runtime.sleep(POLL_US)

    async def _forget_small_files(self, last_version: int) -> None:
        """Drop what the last series of deletes has removed, if that frees more than all large content does."""
        first_version = last_version + 1
        small_bytes = 0
        while first_version > self._store.history.first_with_content and self._may_have_deleted(first_version - 1):
            first_version -= 1
            small_bytes += erasing.deleted_bytes(self._store.history, first_version)
            if first_version % _SEARCHED_AT_ONCE == 0:
                await self._runtime.sleep(0)
        if small_bytes >= max(self._store.history.lineages.large_bytes, SMALL_BYTES_MIN):
            self._say("dropping deleted content from the history", why="the disk was full", version=last_version)
            for start in range(first_version, last_version + 1, _SEARCHED_AT_ONCE):
                await self._execute(ForgetDeleted(start, min(start + _SEARCHED_AT_ONCE - 1, last_version)))

    async def _forget(self, last_version: int) -> int:
        """Drop content from the history. Even if there is none, return a new index, which a new snapshot needs."""
        return await self._execute(ForgetContent(last_version))

    async def _execute(self, command: Command) -> int:
        batch = encode_batch([Proposal((command,))], self._store.cluster_version)
        await execute_batch(self._node, self._runtime, batch)
        return self._node.replica.applied_index

    def _has_snapshot(self, index: int) -> bool:
        snapshot = self._node.raft.snapshot
        return snapshot is not None and snapshot.last_included_index >= index
