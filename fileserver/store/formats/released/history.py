"""The history after a log of release 0.3.0 has been replayed."""

from __future__ import annotations

from fileserver.store.tables.history.history import History
from fileserver.store.tables.history.slots import CHANGE_BYTES


def forget_removed_blobs(history: History) -> None:
    """Drop the large content that didn't fit into that release's single budget: its files have been removed."""
    free_bytes, version = history.limit_bytes, history.next_version
    while history.lineages.large_bytes and version > history.first_with_content:
        version -= 1
        free_bytes -= CHANGE_BYTES + history.change(version).size
        if free_bytes < 0:
            history.lineages.trim_large(history.limit_bytes, version)
            return
