"""Writes new blobs in the background, and removes the files of those that nothing refers to any more.

A file is removed even though snapshots still name it, as soon as the log is saved up to the change that freed it. A
server that starts from such a snapshot applies that change before it answers a read, and applying never looks at a
blob. So deleting files frees their space without a new snapshot, for which a full disk would have no room.

A file whose blob the log has yet to create is kept. It was written before a restart, or has arrived ahead of its
entry or snapshot.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable, Sequence
from heapq import heappop, heappush
from typing import Final, TypeAlias

from fileserver.host.blob_format import BlobDamaged
from fileserver.model.blobs import Blob, BlobId
from fileserver.server.blobs.cache import BlobCache
from fileserver.server.blobs.condition import Condition
from fileserver.server.blobs.directory import BlobDirectory
from fileserver.server.blobs.options import BlobOptions
from fileserver.store.store import Store
from raftnode.node.node import Node
from raftnode.runtime import Runtime
from raftnode.storage.errors import DiskFull

RETRY_US: Final = 250_000
_FILES_AT_ONCE: Final = 256

_Batch: TypeAlias = Sequence[tuple[BlobId, Sequence[bytes]]]


class BlobWriter:
    """Changes the directory, in one task. The attributes are for reading only."""

    def __init__(
        self,
        directory: BlobDirectory,
        store: Store,
        cache: BlobCache,
        node: Node,
        options: BlobOptions,
        runtime: Runtime,
        on_damage: Callable[[Blob, str], None],
    ) -> None:
        """List the directory. ``on_damage`` is called for a blob that was damaged in memory. Raises DiskFailed."""
        directory.remove_unfinished()
        self.saved: Final = directory.ids()
        """The blobs that have a durable file which isn't known to be damaged."""
        if self.saved:
            directory.flush()  # The last run may have ended between a rename and its flush.
        self.on_done: Callable[[BlobId], None] = lambda _id: None
        """Called when a blob has been written or given up."""
        self.saved_bytes = sum(blob_id.size for blob_id in self.saved)
        self.unsaved: Final[OrderedDict[BlobId, None]] = OrderedDict()
        """The blobs that are only in memory, oldest first."""
        self.unsaved_bytes = 0
        self.is_behind = False
        """Whether more is unsaved than should be."""
        self.disk_full: DiskFull | None = None
        self._directory: Final = directory
        self._store: Final = store
        self._table: Final = store.sealer.table
        self._cache: Final = cache
        self._node: Final = node
        self._options: Final = options
        self._runtime: Final = runtime
        self._on_damage: Final = on_damage
        self._unused: Final = sorted(blob_id for blob_id in self.saved if self._table.get(blob_id) is None)
        """A heap of blobs that nothing referred to when they were added."""
        self._garbage: Final[OrderedDict[BlobId, int]] = OrderedDict()
        """Blobs that won't be needed again, each with the index up to which the log has to be saved first."""
        self._discarded: Final[list[BlobId]] = []
        self._early: Final[dict[BlobId, Blob]] = {}
        """Keeps the unsaved blobs alive that the log has yet to create."""
        self._uncached: Final[set[BlobId]] = set()
        self._work: Final = Condition(runtime)
        self._progress: Final = Condition(runtime)

    def has(self, blob_id: BlobId) -> bool:
        """Return whether a blob is saved, or about to be."""
        return blob_id in self.saved or blob_id in self.unsaved

    def add(self, blob: Blob) -> None:
        """Save a blob that is in memory, unless it has a file."""
        if blob.id in self.saved:
            self._cache.add(blob)
        elif blob.id not in self.unsaved:
            self._cache.forget(blob.id)
            self.unsaved[blob.id] = None
            self._count_unsaved(blob.id.size)
            self._work.notify_all()

    def add_blocks(self, blob_id: BlobId, blocks: Sequence[bytes], *, caches: bool = True) -> None:
        """Save a blob with these bytes, unless it has a file. Afterwards it stays in memory only if it ``caches``."""
        blob = self._table.open(blob_id)
        blob.blocks = dict(enumerate(blocks))
        self.add(blob)
        if blob_id in self.unsaved:
            if blob_id.number >= self._store.sealer.next_number:
                self._early[blob_id] = blob
            if not caches:
                self._uncached.add(blob_id)

    def distrust(self, blob_id: BlobId) -> None:
        """Note that a blob's file is damaged or missing."""
        if blob_id in self.saved:
            self.saved.remove(blob_id)
            self.saved_bytes -= blob_id.size

    def release(self, blob_id: BlobId) -> None:
        """Note that nothing refers to a blob any more."""
        self._cache.forget(blob_id)
        self._dequeue(blob_id)
        self._garbage.pop(blob_id, None)  # It has been used since, so an earlier index is not enough.
        heappush(self._unused, blob_id)
        self._work.notify_all()

    def discard(self, blob_id: BlobId) -> None:
        """Give up a blob that a committed change has freed, although this server has yet to apply that."""
        self._cache.forget(blob_id)
        self._dequeue(blob_id)
        self.distrust(blob_id)
        if (blob := self._table.get(blob_id)) is not None:
            blob.blocks = {}
        self._discarded.append(blob_id)
        self._work.notify_all()

    async def throttle(self) -> None:
        """Wait for one batch if too much is unsaved, unless the disk is full."""
        if self.is_behind and self.disk_full is None:
            await self._progress.wait()

    async def flush(self) -> None:
        """Wait until all blobs that exist now are durable, or won't be needed after a crash. Raises DiskFull."""
        waiting = deque(self.unsaved)
        while waiting:
            if waiting[0] not in self.unsaved:
                waiting.popleft()
            elif self.disk_full is not None:
                raise DiskFull(str(self.disk_full))
            else:
                await self._progress.wait()
        self._table.forget_freed()
        self._find_garbage()
        index = next(reversed(self._garbage.values()), 0)
        await self._progress.wait_for(lambda: next(iter(self._garbage.values()), index + 1) > index)

    async def run(self) -> None:
        """Write and remove files until cancelled. Raises DiskFailed."""
        while True:
            self._table.forget_freed()
            self._find_garbage()
            has_removed = await self._remove_garbage()
            has_written = await self._write_unsaved()
            self._progress.notify_all()
            if not (has_removed or has_written):
                await self._work.wait(RETRY_US if self._garbage or self.unsaved else None)

    def look_again(self) -> None:
        """Look for garbage, because the log may have passed the numbers of unused files."""
        for blob_id in [each for each in self._early if each.number < self._store.sealer.next_number]:
            del self._early[blob_id]
        if self._unused:
            self._work.notify_all()

    # Writing

    def _count_unsaved(self, growth_bytes: int) -> None:
        self.unsaved_bytes += growth_bytes
        self.is_behind = self.unsaved_bytes > self._options.unsaved_bytes_max
        self._node.set_saturated(self.unsaved_bytes > 2 * self._options.unsaved_bytes_max)

    def _dequeue(self, blob_id: BlobId) -> None:
        if blob_id in self.unsaved:
            del self.unsaved[blob_id]
            self._early.pop(blob_id, None)
            self._uncached.discard(blob_id)
            self._count_unsaved(-blob_id.size)
            self.on_done(blob_id)

    async def _write_unsaved(self) -> bool:
        """Write a batch, and return whether that has worked."""
        batch, outcomes = self._next_batch(), list[str]()
        disk_full = None
        try:
            if batch and self._node.disk_space.is_using_reserve:
                disk_full = DiskFull("the rest of the disk is reserved for the log")
            elif batch:
                await self._runtime.run_blocking(self._write, batch, outcomes)
        except DiskFull as error:
            disk_full = DiskFull(str(error))  # Its traceback would keep the batch in memory.
        except OSError:
            pass  # Too many files are open, for example.
        for (blob_id, _), damage in zip(batch, outcomes, strict=False):
            self._written(blob_id, damage)
        if (disk_full is None) != (self.disk_full is None):
            self.disk_full = disk_full
            self._node.disk_space.set_attachments_lack_room(disk_full is not None)
        return len(outcomes) == len(batch) > 0

    def _next_batch(self) -> _Batch:
        batch, room_bytes = [], self._options.written_at_once_bytes
        for blob_id in self.unsaved:
            if (blob := self._table.get(blob_id)) is not None:
                batch.append((blob_id, [*map(blob.blocks.__getitem__, blob_id.block_numbers)]))
                room_bytes -= blob_id.size
                if room_bytes <= 0 or len(batch) == _FILES_AT_ONCE:
                    break
        return batch

    def _write(self, batch: _Batch, outcomes: list[str]) -> None:
        """Write blobs in a worker thread. Add an outcome for each: empty, or how its blocks are damaged."""
        written = []
        try:
            for blob_id, blocks in batch:
                try:
                    self._directory.write(blob_id, blocks)
                    written.append("")
                except BlobDamaged as damage:
                    written.append(f"in memory, {damage}")
        finally:
            if written:
                self._directory.flush()
                outcomes += written

    def _written(self, blob_id: BlobId, damage: str) -> None:
        if not damage and blob_id not in self.saved:
            self.saved.add(blob_id)
            self.saved_bytes += blob_id.size
        is_dropped = damage or blob_id in self._uncached
        self._dequeue(blob_id)
        if (blob := self._table.get(blob_id)) is None:
            return
        if is_dropped:
            blob.blocks = {}
        else:
            self._cache.add(blob)
        if damage:
            self._on_damage(blob, damage)

    # Removing

    def _find_garbage(self) -> None:
        while self._unused and self._unused[0].number < self._store.sealer.next_number:
            self._garbage.setdefault(heappop(self._unused), self._node.raft.commit_index)
            self._work.notify_all()

    async def _remove_garbage(self) -> bool:
        """Remove some files, and return whether there were any."""
        ids = [blob_id for blob_id in self._discarded if not self.has(blob_id)]
        self._discarded.clear()
        while self._garbage and self._is_saved(next(iter(self._garbage.values()))) and len(ids) < _FILES_AT_ONCE:
            blob_id, _ = self._garbage.popitem(last=False)
            if self._table.get(blob_id) is None:  # Otherwise the log or a received snapshot has created it again.
                self.distrust(blob_id)
                ids.append(blob_id)
        if ids:
            await self._runtime.run_blocking(self._directory.remove, ids)
        return bool(ids)

    def _is_saved(self, index: int) -> bool:
        """Return whether the log is saved up to a committed entry, or can't be until there is more room."""
        return self._node.raft.persisted_index >= index or self._node.disk_space.is_stuck
