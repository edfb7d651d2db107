"""The totals by which a server sizes its reserve (:mod:`raftnode.disk_tasks.reserve_sizer`).

They say roughly how much data the store holds, and know nothing about snapshots. A new table needs no total as long as
its content arrives through the log.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from fileserver.server.blobs.writer import BlobWriter
from fileserver.store.store import Store
from fileserver.store.tables.clients import CLIENT_BYTES

RECORD_BYTES: Final = 64
"""What a file or a kept version counts beside its name and content."""
_SEALED_BY_APPENDS: Final = 4
_SEALED_IN_FLIGHT_MAX: Final = 768
"""How many blobs the sealing job can create before the leader hears of a full disk."""


class StoreTotals(NamedTuple):
    """A reading of the totals. Content counts only while it isn't in a saved blob."""

    content_bytes: int
    metadata_bytes: int
    kept_bytes: int
    replaced_bytes: int
    history_bytes: int
    other_bytes: int
    attachments: int
    """How many blobs may have to be written before a snapshot can replace the log that has their content."""

    def growth_since(self, earlier: StoreTotals, /) -> int:
        """Add up the totals that have grown. What has left another total may have been stored more compactly there."""
        grown = StoreTotals(*(max(now - then, 0) for now, then in zip(self, earlier, strict=True)))
        # The history shares its content with the files, and with the versions that changes have replaced.
        content_bytes = max(grown.content_bytes + grown.replaced_bytes, grown.history_bytes)
        return content_bytes + grown.metadata_bytes + grown.kept_bytes + grown.other_bytes


def read_totals(store: Store, writer: BlobWriter, sealing_begins_bytes: int) -> StoreTotals:
    """Read the totals, in constant time."""
    table = store.table
    kept = store.kept
    history = store.history
    blobs = writer.sealed_count + _SEALED_BY_APPENDS
    if store.sealable_bytes > sealing_begins_bytes // 2:
        blobs += min(len(table.sealable.sizes) + len(kept.sealable.sizes), _SEALED_IN_FLIGHT_MAX)
    return StoreTotals(
        content_bytes=table.resident_bytes + writer.sealed_bytes,
        metadata_bytes=table.metadata_bytes + RECORD_BYTES * store.files,
        kept_bytes=kept.resident_bytes + kept.name_bytes + RECORD_BYTES * kept.rows,
        replaced_bytes=history.replaced.size_bytes + history.lineages.edited_bytes,
        history_bytes=history.small_bytes,
        other_bytes=CLIENT_BYTES * len(store.clients) + store.copies.names_bytes,
        attachments=blobs,
    )
