"""Writes new blobs in the background, and removes the files of those that nothing refers to any more.

A file is removed even though snapshots still name it, as soon as the log is saved up to the change that freed it. A
server that starts from such a snapshot applies that change before it answers a read, and applying never looks at a
blob. So deleting files frees their space without a new snapshot, for which a full disk would have no room.

A blob that was *sealed* from the content of entries is only in the log, which a snapshot is about to replace. So it may
use the disk's reserve. Other blobs have come from clients or from other servers, and wait for free space.

A file whose blob the log has yet to create is kept. It was written before a restart, or has arrived ahead of its
entry or snapshot.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain, islice
from typing import Final, NamedTuple, TypeAlias

import attrs

from fileserver.host.blob_format import BlobDamaged
from fileserver.model.content.blobs import Blob, BlobId
from fileserver.server.blobs.batching import BatchLimits
from fileserver.server.blobs.blob_heap import BlobHeap
from fileserver.server.blobs.cache import BlobCache
from fileserver.server.blobs.condition import Condition
from fileserver.server.blobs.directory import WRITTEN_TOGETHER_MAX, BlobDirectory
from fileserver.server.blobs.fetch_queue import FetchQueue
from fileserver.server.blobs.options import BlobOptions
from fileserver.server.blobs.states import BlobState, BlobStates, Trigger
from fileserver.store.content.blob_table import BlobTable
from fileserver.store.store import Store
from raftnode.disk_tasks.disk_timer import DiskTimer
from raftnode.node.node import Node
from raftnode.runtime import Runtime, Say
from raftnode.storage.errors import DiskFull
from raftnode.storage.shortage import Shortage

RETRY_US: Final = 250_000
_WRITTEN_AT_ONCE: Final = 64
"""Each file takes a flush, and the log may be waiting for the end of the batch."""
_WRITTEN_TOGETHER: Final = BatchLimits(WRITTEN_TOGETHER_MAX, 256 << 10)
"""Larger blobs are written one by one, which keeps them out of the page cache."""
_BACKLOG_MAX: Final = 8 * _WRITTEN_AT_ONCE
"""Bundles wait while more blobs are unsaved. A small blob takes far more memory than its bytes."""
_RELEASES_MAX: Final = 3
"""A blob may need inodes for two folders too. If others keep taking what the reserve frees, more wouldn't help."""
_FILE_OVERHEAD_BYTES: Final = 16 << 10
"""For a blob's footer and a new folder."""
_REMOVED_AT_ONCE: Final = 256
_FREED_AT_ONCE: Final = 500
"""One change can free any number of blobs. Handling this many takes a few milliseconds."""


class _Unsaved(NamedTuple):
    """What a thread needs of a blob. The object itself would keep the blob from being freed."""

    id: BlobId
    blocks: Sequence[bytes]
    pending_digest: Callable[[], bytes] | None


_Batch: TypeAlias = Sequence[_Unsaved]


@attrs.define(eq=False)
class BlobWriter:
    """Acts on each change of a blob's state, and changes the directory in one task. The attributes are read-only."""

    _directory: BlobDirectory
    _store: Store
    _node: Node
    _states: BlobStates
    _cache: BlobCache
    _fetches: FetchQueue
    _options: BlobOptions
    _runtime: Runtime
    _say: Say
    is_behind: bool = attrs.field(default=False, init=False)
    """Whether more is unsaved than should be."""
    disk_full: DiskFull | None = attrs.field(default=None, init=False)
    sealed_bytes: int = attrs.field(default=0, init=False)
    """The size of the unsaved blobs that were sealed from the content of entries."""
    _sealed: dict[BlobId, None] = attrs.field(factory=dict, init=False)
    _is_reserve_used_up: bool = attrs.field(default=False, init=False)
    """Whether the last attempt to write those has failed even with the reserve."""
    damage_count: int = attrs.field(default=0, init=False)
    """How many damaged or missing files have been found since the start."""
    repair_count: int = attrs.field(default=0, init=False)
    damage_changed: Condition = attrs.field(init=False)
    timer: DiskTimer = attrs.field(init=False)
    _table: BlobTable = attrs.field(init=False)
    _unused: BlobHeap = attrs.field(init=False)
    """The blobs that nothing referred to when they were added."""
    _garbage: OrderedDict[BlobId, int] = attrs.field(factory=OrderedDict, init=False)
    """Blobs that won't be needed again, each with the index up to which the log has to be saved first."""
    _swept: list[BlobId] = attrs.field(factory=list, init=False)
    _early: dict[BlobId, Blob] = attrs.field(factory=dict, init=False)
    """Keeps the unsaved blobs alive that the log has yet to create."""
    _after_write: dict[BlobId, list[Callable[[], None]]] = attrs.field(factory=dict, init=False)
    _work: Condition = attrs.field(init=False)
    _progress: Condition = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self.damage_changed = Condition(self._runtime)
        self.timer = DiskTimer(self._runtime)
        self._table = self._store.sealer.table
        self._unused = BlobHeap(self._table.unknown_among(self._states.saved))
        self._work = Condition(self._runtime)
        self._progress = Condition(self._runtime)

    @property
    def sealed_count(self) -> int:
        """The number of blobs in `sealed_bytes`."""
        return len(self._sealed)

    def apply(self, event: Trigger, blob_id: BlobId) -> bool:
        """Change a blob's state, and do what follows from that. Return False if the event changes nothing."""
        old = self._states.apply(event, blob_id)
        if old is BlobState.DAMAGED:
            self.damage_changed.notify_all()
        if old is BlobState.DAMAGED and self._states.has(blob_id):
            self.repair_count += 1
            self._say("content repaired", path=str(self._directory.path_of(blob_id)))
        if old is BlobState.UNSAVED:
            self._early.pop(blob_id, None)
            if blob_id in self._sealed:
                del self._sealed[blob_id]
                self.sealed_bytes -= blob_id.size
            self._limit_unsaved()
            for done in self._after_write.pop(blob_id, ()):
                done()
        return old is not None

    def add(self, blob: Blob) -> None:
        """Save a blob that is in memory, unless it has a file."""
        self._table.hold(blob)
        if self.apply(Trigger.ARRIVED, blob.id):
            self._cache.forget(blob.id)
            self._limit_unsaved()
            self._work.notify_all()
        elif blob.id in self._states.saved:
            self._cache.add(blob)

    def add_sealed(self, blob: Blob) -> None:
        """Save a blob that was made from the content of entries."""
        self.add(blob)
        if blob.id in self._states.unsaved and blob.id not in self._sealed:
            self._sealed[blob.id] = None
            self.sealed_bytes += blob.id.size

    def add_blocks(self, blob_id: BlobId, blocks: Sequence[bytes], *, caches: bool = True) -> None:
        """Save a blob with these bytes, unless it has a file. Afterwards it stays in memory only if it ``caches``."""
        blob = self._table.open(blob_id)
        blob.blocks = dict(enumerate(blocks))
        self.add(blob)
        if blob_id in self._states.unsaved:
            if blob_id.number >= self._store.sealer.next_number:
                self._early[blob_id] = blob
            if not caches:
                self.after_write(blob_id, partial(self._cache.evict, blob_id))

    def after_write(self, blob_id: BlobId, done: Callable[[], None]) -> None:
        """Call back when an unsaved blob has been written or given up."""
        self._after_write.setdefault(blob_id, []).append(done)

    def repair(self, event: Trigger, blob: Blob, why: str) -> None:
        """Replace a blob's file if a failed read or fetch makes the blob damaged."""
        if self.apply(event, blob.id):
            self.damage_count += 1
            self.damage_changed.notify_all()
            self._say("content is damaged: fetching it again", path=str(self._directory.path_of(blob.id)), why=why)
            if blob.is_in_memory:
                self.add(blob)
            else:
                self._fetches.add(blob.id)

    def release(self, blob_id: BlobId) -> None:
        """Note that nothing refers to a blob any more."""
        self._cache.forget(blob_id)
        self.apply(Trigger.FREED, blob_id)
        self._garbage.pop(blob_id, None)  # It has been used since, so an earlier index is not enough.
        self._unused.push(blob_id)
        self._work.notify_all()

    @property
    def garbage_files(self) -> int:
        """How many files are about to be removed."""
        return len(self._garbage)

    @property
    def garbage_bytes(self) -> int:
        """The size of the `garbage_files`."""
        return sum([blob_id.size for blob_id in self._garbage])

    def notice_freed(self) -> None:
        """Release some of the blobs that have been freed, and leave the others to the task."""
        self._table.forget_freed(_FREED_AT_ONCE)
        if self._table.freed:
            self._work.notify_all()

    def sweep(self, blob_id: BlobId) -> None:
        """Give up a blob that a committed change has freed, although this server has yet to apply that."""
        self._cache.evict(blob_id)
        # Only being freed ends the state GONE, and a blob that nothing refers to won't be freed again.
        self.apply(Trigger.DROPPED if self._table.get(blob_id) is None else Trigger.SWEPT, blob_id)
        self._swept.append(blob_id)
        self._work.notify_all()

    async def throttle(self) -> None:
        """Wait for one batch if too much is unsaved, unless the disk is full."""
        if self.is_behind and self.disk_full is None:
            await self._progress.wait()

    async def wait_for_backlog(self) -> None:
        """Wait until little is unsaved, unless the disk is full. A bundle may have more blobs than a batch saves."""
        while (self.is_behind or len(self._states.unsaved) > _BACKLOG_MAX) and self.disk_full is None:
            await self._progress.wait()

    async def flush(self) -> None:
        """Wait until all blobs that exist now are durable, or won't be needed after a crash. Raises DiskFull.

        A voter with a full disk only waits for sealed blobs, since it can fetch the others again.
        """
        waiting = deque(self._states.unsaved)
        while waiting:
            if waiting[0] not in self._states.unsaved:
                waiting.popleft()
            elif self.disk_full is None or (waiting[0] in self._sealed and not self._is_reserve_used_up):
                await self._progress.wait()
            elif waiting[0] in self._sealed or not self._node.disk_space.may_lack_attachments:
                raise DiskFull(str(self.disk_full))
            else:
                waiting.popleft()
        while self._collect():
            await self._runtime.sleep(0)
        index = next(reversed(self._garbage.values()), 0)
        await self._progress.wait_for(lambda: next(iter(self._garbage.values()), index + 1) > index)

    async def run(self) -> None:
        """Write and remove files until cancelled. Raises DiskFailed."""
        while True:
            self._collect()
            has_removed = await self._remove_garbage()
            has_written = await self._write_unsaved()
            self._progress.notify_all()
            if self._table.freed or self._has_unused:
                await self._runtime.sleep(0)
            elif not (has_removed or has_written):
                await self._work.wait(RETRY_US if self._garbage or self._states.unsaved else None)

    def look_again(self) -> None:
        """Look for garbage, because the log may have passed the numbers of unused files."""
        for blob_id in [each for each in self._early if each.number < self._store.sealer.next_number]:
            del self._early[blob_id]
        if self._unused:
            self._work.notify_all()

    # Writing

    def _limit_unsaved(self) -> None:
        unsaved_bytes = self._states.size_bytes[BlobState.UNSAVED]
        self.is_behind = unsaved_bytes > self._options.unsaved_bytes_max
        self._node.set_saturated(unsaved_bytes > 2 * self._options.unsaved_bytes_max)

    async def _write_unsaved(self) -> bool:
        """Write a batch, and return whether that has worked."""
        is_reserve_short = self._node.disk_space.shortage() >= Shortage.RESERVE
        uses_reserve = bool(self._sealed) and (self.disk_full is not None or is_reserve_short)
        batch = self._next_batch(self._sealed if uses_reserve else self._waiting_ids())
        outcomes: list[str] = []
        disk_full = None
        try:
            if batch and is_reserve_short and not uses_reserve:
                disk_full = DiskFull("the rest of the disk is reserved for the log and the next snapshot")
            elif batch:
                await self.timer.run(self._write, batch, outcomes, uses_reserve)
        except DiskFull as error:
            disk_full = DiskFull(str(error))  # Its traceback would keep the batch in memory.
        except OSError:
            pass  # Too many files are open, for example.
        for unsaved, damage in zip(batch, outcomes, strict=False):
            self._written(unsaved.id, damage)
        self._is_reserve_used_up = uses_reserve and disk_full is not None
        if uses_reserve and disk_full is None and self._states.unsaved:
            disk_full = self.disk_full  # A batch saved in the reserve says nothing about the free space.
        if (disk_full is None) != (self.disk_full is None):
            self.disk_full = disk_full
            self._node.disk_space.set_attachments_lack_room(disk_full is not None)
        return len(outcomes) == len(batch) > 0

    def _waiting_ids(self) -> Iterable[BlobId]:
        # Uploads and entries mustn't wait behind thousands of sealed blobs, nor starve the snapshot that needs those.
        oldest = iter(self._states.unsaved)
        half = _WRITTEN_AT_ONCE // 2
        ids = chain(islice(oldest, half), islice(self._after_write, half), islice(oldest, half))
        return dict.fromkeys(ids)

    def _next_batch(self, ids: Iterable[BlobId]) -> _Batch:
        batch = []
        room_bytes = self._options.written_at_once_bytes
        for blob_id in ids:
            if (blob := self._table.get(blob_id)) is not None:
                blocks = [*map(blob.blocks.__getitem__, blob_id.block_numbers)]
                batch.append(_Unsaved(blob_id, blocks, blob.pending_digest))
                room_bytes -= blob_id.size
                if room_bytes <= 0 or len(batch) == _WRITTEN_AT_ONCE:
                    break
        return batch

    def _write_with_reserve(self, blob_id: BlobId, blocks: Sequence[bytes]) -> None:
        for _ in range(_RELEASES_MAX):
            with suppress(DiskFull):
                self._directory.write(blob_id, blocks)
                return
            if not self._node.disk_space.reserve.release_for_attachment(blob_id.size + _FILE_OVERHEAD_BYTES):
                break
        self._directory.write(blob_id, blocks)

    def _write(self, batch: _Batch, outcomes: list[str], uses_reserve: bool) -> None:
        """Write blobs in a worker thread. Add an outcome for each: empty, or how its blocks are damaged."""
        write = self._write_with_reserve if uses_reserve else self._directory.write
        written = []
        try:
            for group in _WRITTEN_TOGETHER.split(batch, lambda unsaved: unsaved.id.size):
                for unsaved in group:
                    if unsaved.pending_digest is not None:
                        unsaved.pending_digest()  # Hashing releases the GIL, so here it doesn't hold up the event loop.
                if len(group) > 1 and not uses_reserve and self._try_together(group):
                    written += [""] * len(group)
                    self.timer.note_progress()
                    continue
                for blob_id, blocks, _ in group:
                    try:
                        write(blob_id, blocks)
                        written.append("")
                    except BlobDamaged as damage:
                        written.append(f"in memory, {damage}")
                    self.timer.note_progress()
        finally:
            if written:
                self._directory.flush()
                outcomes += written

    def _try_together(self, group: _Batch) -> bool:
        """Return False if the blobs have to be written one by one, to save as many as possible."""
        try:
            self._directory.write_together([(unsaved.id, unsaved.blocks) for unsaved in group])
        except (BlobDamaged, DiskFull, OSError):
            return False
        return True

    def _written(self, blob_id: BlobId, damage: str) -> None:
        self.apply(Trigger.DROPPED if damage else Trigger.WRITTEN, blob_id)
        if (blob := self._table.get(blob_id)) is None:
            return
        if damage:
            self._cache.evict(blob_id)
            self.repair(Trigger.READ_FAILED, blob, damage)
        elif blob.blocks:
            self._cache.add(blob)

    # Removing

    def _collect(self) -> bool:
        """Add some freed blobs to the garbage, and return whether more are left."""
        self.notice_freed()
        self._find_garbage()
        return bool(self._table.freed) or self._has_unused

    @property
    def _has_unused(self) -> bool:
        return bool(self._unused) and self._unused.lowest().number < self._store.sealer.next_number

    def _find_garbage(self) -> None:
        for _ in range(_FREED_AT_ONCE):
            if not self._has_unused:
                break
            blob_id = self._unused.pop()
            if not self._table.knows(blob_id):  # Otherwise it is in use again, and `release` will bring it back.
                self._garbage.setdefault(blob_id, self._node.raft.commit_index)
                self._work.notify_all()

    async def _remove_garbage(self) -> bool:
        """Remove some files, and return whether there were any."""
        ids = [blob_id for blob_id in self._swept if not self._states.has(blob_id)]
        self._swept.clear()
        while self._garbage and self._is_saved(next(iter(self._garbage.values()))) and len(ids) < _REMOVED_AT_ONCE:
            blob_id, _ = self._garbage.popitem(last=False)
            if not self._table.knows(blob_id):  # Otherwise the log or a received snapshot has created it again.
                self.apply(Trigger.DROPPED, blob_id)
                ids.append(blob_id)
        if ids:
            await self.timer.run(self._remove, ids)
        return bool(ids)

    def _remove(self, ids: list[BlobId]) -> None:
        for blob_id in ids:
            self._directory.remove([blob_id])
            self.timer.note_progress()

    def _is_saved(self, index: int) -> bool:
        """Return whether the log is saved up to a committed entry, or can't be until there is more room."""
        return self._node.raft.persisted_index >= index or self._node.disk_space.shortage() == Shortage.LOG
