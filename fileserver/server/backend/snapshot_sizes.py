"""Estimates how a store's snapshots grow, for the reserve (:mod:`raftnode.storage.reserve`).

The reserve has to cover whatever a full disk still accepts. At worst, a retention rule is added for all files, every
file is deleted, and new clients use up their allowance. The estimates use only totals that the tables already have.
"""

from __future__ import annotations

from typing import Final

import attrs

from fileserver.model.contents import SHARED_BYTES_MIN
from fileserver.model.metadata_table import Origin
from fileserver.server.blobs.blob_store import BlobStore
from fileserver.store.store import Store
from fileserver.store.tables.copy_table import ALL_NAMES_BYTES_MAX, RECORD_NAMES_BYTES_MAX
from raftnode.disk_tasks.snapshot_keeper import StateMeasures
from raftnode.node.node import Node

ROW_BYTES: Final = 100
"""What a kept version or a tombstone takes beside its name and content. The row of a current version takes half."""
DELETION_BYTES: Final = 3 * ROW_BYTES
"""Two rows and a change in the history, with the name of their author."""
_RARE_COLUMNS: Final = ("ttl_seconds", "rename", "content_id", *Origin._fields)
_COLUMN_BYTES: Final = 8
NEW_CLIENTS_BYTES: Final = 128 << 10
"""On full disks, the table of clients may double, and then grow by this much."""
_RATIONED_CLIENTS_BYTES: Final = 96 << 10
"""For the few clients that are admitted after that (:mod:`fileserver.server.service.new_clients`)."""
_SEALED_BY_APPENDS: Final = 4
_SEALED_IN_FLIGHT_MAX: Final = 768
"""How many blobs the sealing job can create before the leader hears of a full disk."""
_UNMEASURED_BYTES_MAX: Final = 64 << 10
_UNMEASURED_CHANGE_BYTES: Final = 128
_DISK_FRACTION: Final = 32
_TINY_DISK_BYTES: Final = 12 << 20
"""A smaller disk would have no space left for files if it held some for a rule that doesn't exist."""


def growth_from_deletes(store: Store, disk_bytes: int) -> int:
    """Return how much a snapshot grows if every file leaves a kept version, a tombstone and a change in the history.

    Short content is then saved twice: in the kept version, and in the history. Most files never get a rule, so a small
    disk gives only a fraction of its size to the second copies of those that have no row yet.
    """
    if disk_bytes < _TINY_DISK_BYTES and not store.kept.rules.by_prefix:
        return 0
    table = store.table
    packed = table.files.packed
    files = len(table.files)
    short_bytes = min(table.resident_bytes, files * SHARED_BYTES_MIN)
    current_rows = store.kept.rows - store.kept.versions - store.kept.tombstones
    # Longer content is shared, except with the write that created it, while the history still has that.
    twice_bytes = max(short_bytes, min(table.resident_bytes, store.history.small_bytes))
    with_rows_bytes = max(current_rows * SHARED_BYTES_MIN, twice_bytes * current_rows // max(files, 1))
    affordable_bytes = with_rows_bytes + disk_bytes // _DISK_FRACTION
    repeated_bytes = min(twice_bytes, affordable_bytes, store.history.limit_bytes)
    growth_bytes = files * DELETION_BYTES + 2 * table.metadata_bytes + repeated_bytes
    if packed.files:  # Pages are compressed, whereas rows aren't.
        packable_bytes = table.metadata_bytes + short_bytes
        growth_bytes += max(packable_bytes * packed.files // files - packed.memory_bytes, 0)
    return growth_bytes


def growth_from_new_columns(store: Store) -> int:
    """Return how much the existing rows grow if each of their chunks gains the columns that few rows use.

    A chunk omits a column until one of its rows needs it. So a few scattered changes can widen all rows.
    """
    return store.kept.rows * len(_RARE_COLUMNS) * _COLUMN_BYTES


def growth_of_copy_records(store: Store) -> int:
    """Return how much the records of a standby or a restored cluster grow if every file is touched or deleted."""
    all_names_bytes = store.table.metadata_bytes + ROW_BYTES * len(store.table.files)
    record_bytes = min(all_names_bytes, RECORD_NAMES_BYTES_MAX)
    return min(len(store.copies.by_prefix) * record_bytes, ALL_NAMES_BYTES_MAX)


@attrs.define(eq=False)
class SnapshotSizes:
    """The estimates for one server."""

    _store: Store
    _blobs: BlobStore
    _node: Node
    _sealing_begins_bytes: int
    _clients_bytes_max: int = attrs.field(default=NEW_CLIENTS_BYTES, init=False)
    """Rises only while there is free space, so that restarting a full server grants no new allowance."""
    _measured_at_bytes: int = attrs.field(default=0, init=False)

    def has_room_for_clients(self) -> bool:
        """Return whether the reserve covers further clients and idempotency keys."""
        return self._store.clients.size_bytes < self._clients_bytes_max

    def has_changed_much(self) -> bool:
        """Return whether the store is worth measuring again."""
        return not -_UNMEASURED_BYTES_MAX < self._rough_bytes() - self._measured_at_bytes < _UNMEASURED_BYTES_MAX

    def _rough_bytes(self) -> int:
        """Add up a few counters that move with the store's size. Every batch asks, so this has to be cheap."""
        store = self._store
        table = store.table
        rough_bytes = store.version * _UNMEASURED_CHANGE_BYTES + store.history.slots_bytes + store.clients.size_bytes
        rough_bytes += table.content_bytes + table.changed_metadata_bytes + self._blobs.writer.sealed_bytes
        rough_bytes += store.stagings.added_bytes + store.multipart.loose_bytes + store.history.uncharged_bytes
        return rough_bytes + store.unshared_bytes + store.history.lineages.edited_bytes

    def measure(self) -> StateMeasures:
        """Measure the store, and renew the allowance for clients unless disks are full."""
        self._measured_at_bytes = self._rough_bytes()
        node = self._node
        clients_bytes = self._store.clients.size_bytes
        if node.has_caught_up_once and not (node.disk_space.is_full or node.refuses_changes):
            self._clients_bytes_max = 2 * clients_bytes + NEW_CLIENTS_BYTES
        allowance_bytes = max(self._clients_bytes_max - clients_bytes, 0) + _RATIONED_CLIENTS_BYTES
        growth_bytes = growth_from_deletes(self._store, node.disk_space.capacity_bytes) + allowance_bytes
        growth_bytes += growth_of_copy_records(self._store)
        history = self._store.history
        # A copy, a rename or an append shares a small write with the history only while the first file is unchanged.
        shared_bytes = min(history.lineages.loose_bytes, history.small_bytes)
        shared_bytes += history.lineages.edited_bytes  # Patches copy the pieces that they touch.
        omitted_bytes = shared_bytes + growth_from_new_columns(self._store)
        return StateMeasures(self._totals(), growth_bytes, self._count_blobs(), self._repeated(), omitted_bytes)

    def _repeated(self) -> tuple[int, ...]:
        """Return totals of what a snapshot saves in addition to the history's writes, which the log accounts for."""
        store = self._store
        unshared_bytes = store.unshared_bytes + store.history.uncharged_bytes
        return 2 * store.table.changed_metadata_bytes, store.kept.name_bytes, store.kept.resident_bytes, unshared_bytes

    def _totals(self) -> tuple[int, ...]:
        """Return totals that grow with a snapshot: for the files, and for the history, which shares much content.

        Names and attributes aren't shared. Each is saved with its file, in the history, and in the file's rows.
        """
        store = self._store
        kept = store.kept
        history = store.history
        rows_bytes = kept.name_bytes + ROW_BYTES * kept.rows
        metadata_bytes = 2 * store.table.changed_metadata_bytes + rows_bytes + store.clients.size_bytes
        metadata_bytes += store.copies.names_bytes
        content_bytes = store.table.resident_bytes + kept.resident_bytes + self._blobs.writer.sealed_bytes
        contents = (content_bytes, history.small_bytes, history.replaced.size_bytes)
        upload_bytes = store.stagings.count_loose_bytes() + store.multipart.loose_bytes
        return tuple(metadata_bytes + upload_bytes + size_bytes for size_bytes in contents)

    def _count_blobs(self) -> int:
        """Count the blobs that may have to be written before a snapshot can replace the log that has their content."""
        store = self._store
        count = self._blobs.writer.sealed_count + _SEALED_BY_APPENDS
        if store.sealable_bytes > self._sealing_begins_bytes // 2:
            sealable = len(store.table.sealable.sizes) + len(store.kept.sealable.sizes)
            count += min(sealable, _SEALED_IN_FLIGHT_MAX)
        return count
