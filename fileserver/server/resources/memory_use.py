"""What takes a server's memory.

The kernel measures the processes. Only the division of the server's own share is estimated, from the store's counters.
"""

from __future__ import annotations

import os
from typing import Final

from fileserver.host.process.free_memory import Memory, private_bytes
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.health.status import MemoryUse
from fileserver.store.commands.changes import LOOSE_PARTS_BYTES_MAX
from fileserver.store.content.medium import LOOSE_BYTES_MAX
from fileserver.store.store import Store

FILE_BYTES: Final = 500
"""The approximate overhead of an unpacked file."""
ROW_BYTES: Final = 130
"""The approximate overhead of a kept version or a tombstone."""
BLOB_BYTES: Final = 700
"""The approximate overhead of a blob's object, whether or not its bytes are in memory."""
_CHANGE_BYTES: Final = 170
_SLOT_BYTES: Final = 330
"""The approximate overhead of a change in the history, and of a group of changes that were applied together."""
_PROGRAM_BYTES: Final = 40 << 20
"""The least that a server takes for itself."""


def memory_use(
    store: Store, memory: Memory, cached_bytes: int, gateway_pid: int | None, *, has_disk: bool
) -> MemoryUse:
    """Divide what is in use below a limit. ``cached_bytes`` is the content that the server can give up."""
    kept_bytes = _kept_bytes(store, has_disk=has_disk)
    files_bytes = resident_bytes(store, has_disk=has_disk) - kept_bytes
    history_bytes = _history_bytes(store)
    own_bytes = private_bytes(os.getpid())
    if own_bytes is None:
        return MemoryUse(files_bytes=files_bytes, kept_bytes=kept_bytes, history_bytes=history_bytes)

    # Files, kept versions and the history share content, so the estimates may add up to more than there is. Shared
    # content counts for the first of them, because dropping a later one wouldn't free it.
    uncached_bytes = max(own_bytes - cached_bytes, 0)
    stored_bytes_max = max(uncached_bytes - _PROGRAM_BYTES, 0)
    files_bytes = min(files_bytes, stored_bytes_max)
    kept_bytes = min(kept_bytes, stored_bytes_max - files_bytes)
    history_bytes = min(history_bytes, stored_bytes_max - files_bytes - kept_bytes)
    gateway_bytes = 0
    other_bytes = 0
    if memory.is_shared:
        if gateway_pid is not None:
            gateway_bytes = private_bytes(gateway_pid) or 0
        used_bytes = memory.total_bytes - memory.free_bytes
        other_bytes = max(used_bytes - own_bytes - gateway_bytes, 0)
    return MemoryUse(
        files_bytes=files_bytes,
        kept_bytes=kept_bytes,
        history_bytes=history_bytes,
        server_bytes=uncached_bytes - files_bytes - kept_bytes - history_bytes,
        gateway_bytes=gateway_bytes,
        other_programs_bytes=other_bytes,
    )


def resident_bytes(store: Store, *, has_disk: bool) -> int:
    """Estimate the memory that files, kept versions, multipart uploads and clients take, apart from blobs on disk.

    The safety net doesn't count, because it yields.
    """
    multipart = store.multipart
    files = store.table.files
    overhead_bytes = (len(files.unpacked.names) + multipart.entries) * FILE_BYTES + files.packed.memory_bytes
    overhead_bytes += _kept_bytes(store, has_disk=has_disk)
    overhead_bytes += store.clients.estimate_bytes(store.clock_us)
    if not has_disk:
        return overhead_bytes + store.bytes + multipart.content_bytes
    overhead_bytes += max(store.sealer.table.objects - _kept_blobs(store) - store.net.rows.ropes, 0) * BLOB_BYTES
    small_parts_bytes = min(multipart.content_bytes, multipart.entries * PIECE_BYTES)
    # Further parts of medium size are in blobs.
    small_parts_bytes = min(small_parts_bytes, LOOSE_PARTS_BYTES_MAX + multipart.entries * LOOSE_BYTES_MAX)
    return overhead_bytes + store.table.resident_bytes + small_parts_bytes


def _kept_bytes(store: Store, *, has_disk: bool) -> int:
    kept = store.kept
    content_bytes = kept.resident_bytes + _kept_blobs(store) * BLOB_BYTES if has_disk else kept.charged_bytes
    return kept.rows * ROW_BYTES + content_bytes


def _kept_blobs(store: Store) -> int:
    """Estimate how many blobs exist as objects for the sake of kept versions, which are never packed."""
    return min(store.kept.ropes, store.sealer.table.objects)


def _history_bytes(store: Store) -> int:
    """Estimate what only the history takes. The content of its latest writes is that of the files."""
    history = store.history
    changes = history.next_version - history.first_version if history.limit_bytes else 0
    overhead_bytes = changes * _CHANGE_BYTES + len(history.stored_slots) * _SLOT_BYTES
    # After a mass delete, content beyond the budget leaves within seconds, whatever history_bytes says.
    return overhead_bytes + min(history.replaced.size_bytes, history.small_bytes + history.limit_bytes)
