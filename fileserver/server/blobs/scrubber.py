"""Reads all blobs slowly, so that damage is found while other servers still have good copies.

A *pass* reads the blobs once a week, one of the `SLICES` after the other, and continues after a restart
(:mod:`raftnode.disk_tasks.scrub_schedule`). Finding the blobs that have no file needs no disk, so that is done at each
start and every hour.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

import attrs

from fileserver.model.content.blobs import BlobId
from fileserver.server.blobs.batching import BatchLimits
from fileserver.server.blobs.cache import BlobCache
from fileserver.server.blobs.condition import Condition
from fileserver.server.blobs.directory import BlobDirectory
from fileserver.server.blobs.options import BlobOptions
from fileserver.server.blobs.reader import BlobReader
from fileserver.server.blobs.states import BlobStates, Trigger
from fileserver.store.content.blob_counts import SLICES
from fileserver.store.store import Store
from raftnode.disk_tasks.scrub_schedule import ScrubPosition, ScrubSchedule
from raftnode.node.node import Node
from raftnode.runtime import Runtime
from raftnode.storage.filesystem import OpenMode

FILE_BYTES_MIN: Final = 64 << 10
"""A smaller file counts as this much, since opening it costs more than reading it."""
_PRESENCE_US: Final = 3600_000_000
_REPORTED_AT_ONCE: Final = 100
_CHECKED_AT_ONCE: Final = 32
_RECHECKED_AT_ONCE: Final = BatchLimits(_CHECKED_AT_ONCE, _CHECKED_AT_ONCE * FILE_BYTES_MIN)
_REPAIRS_MAX: Final = 50_000
"""Each pending repair takes memory, and a lost directory needs one for every blob."""


@attrs.define(eq=False)
class Scrubber:
    """Checks one server's blobs. It fills the cache on the way, if that has room."""

    _directory: BlobDirectory
    _store: Store
    _node: Node
    _states: BlobStates
    _cache: BlobCache
    _reader: BlobReader
    _options: BlobOptions
    _runtime: Runtime
    passes: int = attrs.field(default=0, init=False)
    """How many have been completed since the start."""
    has_checked_presence: bool = attrs.field(default=False, init=False)
    """Whether the files that were missing at the start have been reported."""
    _unsaved_bytes: int = attrs.field(default=0, init=False)
    """How much has been read since the position was saved."""

    async def run(self) -> None:
        """Scrub until cancelled."""
        presence_us = min(_PRESENCE_US, self._options.scrub_period_us)
        while not (self._store.sealer.table.count or self._states.saved):
            self.has_checked_presence = True
            self.passes += 1
            await self._runtime.sleep(presence_us)
        schedule = self._directory.scrub_schedule(self._options.scrub_period_us, self._runtime)
        await schedule.load()
        while True:
            await self._catch_up()
            await self._check_presence()
            self.has_checked_presence = True
            await self._follow(schedule, until_us=self._runtime.now_us() + presence_us)

    async def remember_damage(self, changed: Condition) -> None:
        """Check the blobs that were damaged before a restart, and keep that list up to date until cancelled."""
        damage_list = self._directory.damage_list(self._runtime)
        if self._states.saved and (ids := await damage_list.load()):
            await self._catch_up()
            for batch in _RECHECKED_AT_ONCE.split(ids, _counted_bytes):
                await self._check(blob_id for blob_id in batch if blob_id in self._states.saved)
        await damage_list.keep_saved(self._states, changed)

    async def _follow(self, schedule: ScrubSchedule, until_us: int) -> None:
        while self._runtime.now_us() < until_us:
            if schedule.is_due:
                await self._check_slice(schedule)
                if schedule.position.group < SLICES:
                    continue
                await schedule.finish_pass()
                self.passes += 1
            await self._runtime.sleep(schedule.save_us)
            await schedule.save()

    async def _catch_up(self) -> None:
        """Wait until the log is applied. Before that, the store has blobs whose files were rightly removed."""
        is_recent = self._runtime.signal()
        self._node.read_barrier(is_recent.set)
        await is_recent.wait()

    async def _check_presence(self) -> None:
        """Report the missing files of all slices, which needs no disk."""
        table = self._store.sealer.table
        for number in filter(table.has_any_in, range(SLICES)):
            await self._wait_for_repairs()
            without_file = table.ids_in(number, without=[self._states.saved])
            if missing := [blob_id for blob_id in without_file if blob_id not in self._states.unsaved]:
                await self._catch_up()  # The last wait may have begun long before a snapshot brought these blobs.
            for count, blob_id in enumerate(missing, 1):
                if self._node.disk_space.may_lack_attachments:
                    self._states.apply(Trigger.PROMISED, blob_id)  # There may never have been room for it.
                elif not self._states.has(blob_id):
                    await self._check([blob_id])
                if count % _REPORTED_AT_ONCE == 0:
                    await self._runtime.sleep(0)
            await self._runtime.sleep(0)

    async def _wait_for_repairs(self) -> None:
        """Wait while too many repairs are pending, unless they make no progress."""
        while (pending := len(self._states.damaged)) > _REPAIRS_MAX:
            await self._runtime.sleep(self._options.repair_pause_us)
            if len(self._states.damaged) >= pending:
                return

    async def _check_slice(self, schedule: ScrubSchedule) -> None:
        """Read the rest of the slice at the schedule's position, and move on to the next."""
        group, first_number = schedule.position
        options = self._options
        ids = sorted(each for each in self._store.sealer.table.ids_in(group % SLICES) if each.number >= first_number)
        limits = BatchLimits(_CHECKED_AT_ONCE, min(_CHECKED_AT_ONCE * FILE_BYTES_MIN, options.scrubbed_at_once_bytes))
        for batch in limits.split(ids, _counted_bytes):
            saved = [blob_id for blob_id in batch if blob_id in self._states.saved]
            await self._check(saved)
            schedule.position = ScrubPosition(group, batch[-1].number + 1)
            size_bytes = sum(map(_counted_bytes, saved))
            self._unsaved_bytes += size_bytes
            if self._unsaved_bytes >= options.scrubbed_at_once_bytes:
                self._unsaved_bytes = 0
                await schedule.save()
            await self._runtime.sleep(size_bytes * 1_000_000 // options.scrubbed_bytes_per_second)
        schedule.position = ScrubPosition(group + 1, 0)

    async def _check(self, ids: Iterable[BlobId]) -> None:
        sealer = self._store.sealer
        # Blobs with higher numbers are for a snapshot that is being installed.
        created = [blob_id for blob_id in ids if blob_id.number < sealer.next_number]
        blobs = [blob for blob in map(sealer.table.get, created) if blob is not None]
        found = await self._reader.read_files([blob.whole() for blob in blobs], OpenMode.VERIFY)
        for blob, blocks in zip(blobs, found, strict=True):
            if blocks and not blob.blocks and self._cache.has_room(blob.id.size):
                self._reader.keep(blob, blocks)


def _counted_bytes(blob_id: BlobId) -> int:
    return max(blob_id.size, FILE_BYTES_MIN)
