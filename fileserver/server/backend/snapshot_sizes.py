"""Estimates how a store's snapshots grow, for the reserve (:mod:`raftnode.storage.reserve`).

The estimates are made after each batch, so they use only totals that the tables already have.
"""

from __future__ import annotations

from typing import Final

import attrs

from fileserver.server.blobs.blob_store import BlobStore
from fileserver.store.store import Store

ROW_BYTES: Final = 100
"""What a kept version or a tombstone takes beside its name and content. The row of a current version takes half."""


@attrs.frozen
class SnapshotSizes:
    """The estimates for one server."""

    _store: Store
    _blobs: BlobStore

    def measure(self) -> tuple[int, int]:
        """Return two totals that grow with a snapshot: for the files, and for the history, which shares much content.

        Names aren't shared. A new one is saved with its file, in the history, and in each of its rows.
        """
        store = self._store
        kept = store.kept
        metadata_bytes = 2 * store.table.added_name_bytes + kept.name_bytes + ROW_BYTES * kept.rows
        content_bytes = store.table.resident_bytes + kept.resident_bytes + self._blobs.writer.sealed_bytes
        return metadata_bytes + content_bytes, metadata_bytes + store.history.small_bytes

    def growth_from_deletes(self) -> int:
        """Return how much a snapshot grows if all files with rows expire: each leaves a version and a tombstone."""
        kept = self._store.kept
        current_rows = kept.rows - kept.versions - kept.tombstones
        if not current_rows:
            return 0
        return current_rows * (kept.name_bytes // kept.rows + 2 * ROW_BYTES)
