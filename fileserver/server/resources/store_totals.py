"""The totals by which a server sizes its reserve (:mod:`raftnode.disk_tasks.reserve_sizer`).

They say roughly how much data the store holds, and know nothing about snapshots. A new table needs no total as long as
its content arrives through the log.
"""

from __future__ import annotations

from typing import Final

from fileserver.server.blobs.writer import BlobWriter
from fileserver.server.resources.disk_usage import BLOCK_BYTES_MIN
from fileserver.server.resources.headroom import Headroom
from fileserver.store.store import Store
from fileserver.store.tables.clients import CLIENT_BYTES
from raftnode.disk_tasks.reserve_sizer import StateTotals

RECORD_BYTES: Final = 64
"""What a file or a kept version counts beside its name and content."""
_SEALED_BY_APPENDS: Final = 4
_SEALED_IN_FLIGHT_MAX: Final = 768
"""How many blobs the sealing job can create before the leader hears of a full disk."""


def read_totals(store: Store, writer: BlobWriter, headroom: Headroom, sealing_begins_bytes: int) -> StateTotals:
    """Read the totals in constant time. Content counts only while it isn't in a saved blob."""
    table = store.table
    kept = store.kept
    history = store.history
    metadata_bytes = table.metadata_bytes + RECORD_BYTES * store.files
    kept_bytes = kept.resident_bytes + kept.name_bytes + RECORD_BYTES * kept.rows
    net = store.net.rows
    kept_bytes += net.resident_bytes + net.name_bytes + RECORD_BYTES * (net.rows + len(net.creations.ends))
    other_bytes = CLIENT_BYTES * len(store.clients) + store.copies.names_bytes
    small_blobs = headroom.blobs_in_flight_max
    # Files take whole blocks, which can be several times the size of a small blob.
    rounding_bytes = BLOCK_BYTES_MIN * (writer.sealed_count + small_blobs)
    content_bytes = table.resident_bytes + writer.sealed_bytes + rounding_bytes
    replaced_bytes = history.replaced.size_bytes + history.lineages.edited_bytes
    # The history's changes share their content with the files and the replaced versions.
    by_content = (metadata_bytes, kept_bytes, other_bytes, content_bytes, replaced_bytes)
    by_history = (metadata_bytes, kept_bytes, other_bytes, history.small_bytes)

    blobs = writer.sealed_count + small_blobs + _SEALED_BY_APPENDS
    if store.sealable_bytes + net.sealable.size_bytes > sealing_begins_bytes // 2:
        blobs += min(sum(len(each.sealable.sizes) for each in (table, kept, net)), _SEALED_IN_FLIGHT_MAX)
    return StateTotals(by_content, by_history, attachments=blobs)
