"""Reads all blobs slowly, so that damage is found while other servers still have good copies."""

from __future__ import annotations

from typing import Final

from fileserver.blobs.cache import BlobCache
from fileserver.blobs.options import BlobOptions
from fileserver.blobs.reader import BlobReader
from fileserver.blobs.writer import BlobWriter
from fileserver.model.blobs import BlobId
from fileserver.store.store import Store
from raftnode.node.node import Node
from raftnode.runtime import Runtime

_LOOKED_AT_ONCE: Final = 1000


class Scrubber:
    """Checks all files after a start, and then from time to time. It fills the cache on the way, if that has room."""

    def __init__(
        self,
        store: Store,
        node: Node,
        cache: BlobCache,
        writer: BlobWriter,
        reader: BlobReader,
        options: BlobOptions,
        runtime: Runtime,
    ) -> None:
        self.passes = 0
        """How many have been completed since the start."""
        self._store: Final = store
        self._node: Final = node
        self._cache: Final = cache
        self._writer: Final = writer
        self._reader: Final = reader
        self._options: Final = options
        self._runtime: Final = runtime

    async def run(self) -> None:
        """Make passes until cancelled."""
        table = self._store.sealer.table
        while True:
            if table.ids() or self._writer.saved:
                # Until the log is applied, the store has blobs whose files were rightly removed.
                is_recent = self._runtime.signal()
                self._node.read_barrier(is_recent.set)
                await is_recent.wait()
                await self._check_all(table.ids())
            self.passes += 1
            await self._runtime.sleep(self._options.scrub_pause_us)

    async def _check_all(self, ids: list[BlobId]) -> None:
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
        if (
            blob is not None and blob_id.number < sealer.next_number
        ):  # Others are for a snapshot that is being installed.
            blocks = await self._reader.read_file(blob, blob_id.block_numbers)
            if blocks and not blob.blocks and self._cache.has_room(blob_id.size):
                self._reader.keep(blob, blocks)
