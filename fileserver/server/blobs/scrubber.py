"""Reads all blobs slowly, so that damage is found while other servers still have good copies."""

from __future__ import annotations

from typing import Final

import attrs

from fileserver.model.blobs import BlobId
from fileserver.server.blobs.cache import BlobCache
from fileserver.server.blobs.options import BlobOptions
from fileserver.server.blobs.reader import BlobReader
from fileserver.server.blobs.writer import BlobWriter
from fileserver.store.store import Store
from raftnode.node.node import Node
from raftnode.runtime import Runtime
from raftnode.storage.filesystem import OpenMode

_LOOKED_AT_ONCE: Final = 1000


@attrs.define(eq=False)
class Scrubber:
    """Checks all files after a start, and then from time to time. It fills the cache on the way, if that has room."""

    _store: Store
    _node: Node
    _cache: BlobCache
    _writer: BlobWriter
    _reader: BlobReader
    _options: BlobOptions
    _runtime: Runtime
    passes: int = attrs.field(default=0, init=False)
    """How many have been completed since the start."""

    async def run(self) -> None:
        """Make passes until cancelled."""
        table = self._store.sealer.table
        while True:
            if table.ids() or self._writer.saved:
                await self._catch_up()
                await self._check_all(table.ids())
            self.passes += 1
            await self._runtime.sleep(self._options.scrub_pause_us)

    async def _catch_up(self) -> None:
        """Wait until the log is applied. Before that, the store has blobs whose files were rightly removed."""
        is_recent = self._runtime.signal()
        self._node.read_barrier(is_recent.set)
        await is_recent.wait()

    async def _check_all(self, ids: list[BlobId]) -> None:
        if not all(map(self._writer.has, ids)):  # The last wait may have begun long before a snapshot brought these.
            await self._catch_up()
        for count, blob_id in enumerate(ids, 1):  # Missing files come first, since finding them needs no disk.
            if not self._writer.has(blob_id):
                await self._check(blob_id)
            if count % _LOOKED_AT_ONCE == 0:
                await self._runtime.sleep(0)
        for blob_id in ids:
            if blob_id in self._writer.saved:
                await self._check(blob_id)
                await self._runtime.sleep(blob_id.size * 1_000_000 // self._options.scrubbed_bytes_per_second)

    async def _check(self, blob_id: BlobId) -> None:
        sealer = self._store.sealer
        blob = sealer.table.get(blob_id)
        # Blobs with higher numbers are for a snapshot that is being installed.
        if blob is not None and blob_id.number < sealer.next_number:
            blocks = await self._reader.read_file(blob, blob_id.block_numbers, OpenMode.VERIFY)
            if blocks and not blob.blocks and self._cache.has_room(blob_id.size):
                self._reader.keep(blob, blocks)
