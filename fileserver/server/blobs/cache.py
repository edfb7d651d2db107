"""Decides which saved blobs stay in memory, with the CLOCK algorithm."""

from __future__ import annotations

import sys
from collections import OrderedDict
from collections.abc import Callable, Mapping
from typing import Final

from fileserver.model.content.blobs import Blob, BlobId
from fileserver.store.content.blob_table import BlobTable

STEPS_MAX: Final = 2000
"""How many blobs one call evicts, and how many it spares. A large cache has millions."""


class BlobCache:
    """Counts the blocks in memory that can be read from disk again, and drops some if there are too many."""

    def __init__(self, table: BlobTable, limit_bytes: Callable[[], int]) -> None:
        self.size_bytes = 0
        self.bytes_max = sys.maxsize
        """A further limit, which is lowered while the machine is short of memory."""
        self._table: Final = table
        self._limit_bytes: Final = limit_bytes
        self._sizes: Final[OrderedDict[BlobId, int]] = OrderedDict()

    def has_room(self, size_bytes: int) -> bool:
        """Return whether ``size_bytes`` more would fit without an eviction."""
        return self.size_bytes + size_bytes <= min(self._limit_bytes(), self.bytes_max)

    def add(self, blob: Blob, blocks: Mapping[int, bytes] = {}) -> None:
        """Count a blob that is on disk, after adding blocks to it."""
        blob.settle_digest()  # Otherwise evicting it would free no memory.
        blob.blocks.update(blocks)
        self._table.hold(blob)
        self.forget(blob.id)
        self._sizes[blob.id] = size_bytes = sum(map(len, blob.blocks.values()))
        self.size_bytes += size_bytes
        self.trim()

    def forget(self, blob_id: BlobId) -> None:
        """Stop counting a blob, and leave its blocks alone."""
        self.size_bytes -= self._sizes.pop(blob_id, 0)

    def evict(self, blob_id: BlobId) -> None:
        """Drop a blob's blocks from memory."""
        self.forget(blob_id)
        if (blob := self._table.get(blob_id)) is not None:
            blob.blocks = {}
        self._table.let_go(blob_id)

    def trim(self) -> bool:
        """Evict some blobs, and return whether the rest fits. A blob that was read recently gets a second chance."""
        limit_bytes = max(min(self._limit_bytes(), self.bytes_max), 0)
        spared = evicted = 0
        while self.size_bytes > limit_bytes and evicted < STEPS_MAX:
            blob_id = next(iter(self._sizes))
            blob = self._table.get(blob_id)
            if blob is not None and blob.was_read and spared < STEPS_MAX:
                spared += 1
                blob.was_read = False
                self._sizes.move_to_end(blob_id)
            else:
                evicted += 1
                self.evict(blob_id)
        return self.size_bytes <= limit_bytes
