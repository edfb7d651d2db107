"""Checks that servers create the same blobs, keep those that are needed, and tell the truth about them.

The checkers know blobs only by id. A reference to a `Blob` would keep the product from removing its file.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from math import inf

from fileserver.model.content.blobs import Blob, BlobId, BlobIds, Extent
from fileserver.model.content.contents import Content, bytes_of, extents_of, is_hole, pieces_of, size_of, unused_bytes
from fileserver.model.files import NO_FILE, File
from fileserver.store.content.medium import hidden_bytes
from fileserver.store.store import Store
from fileserver.store.tables.kept.row import EDITED, KEPT, Row
from lab.simulation.checks.requests import Violation


class BlobBytes(dict[BlobId, bytes]):
    """The bytes of every blob of a run, as they were when it was sealed or uploaded."""

    def __init__(self) -> None:
        """Begin without blobs."""
        self.promised: dict[tuple[int, int], bytes] = {}
        """The blobs that have travelled beside the log, by size and checksum."""
        self.sent_ahead: dict[tuple[int, int], bytes] = {}
        """Likewise, those that the leader may save before their own server knows their ids."""

    def uploaded(self, blob_id: BlobId, data: bytes) -> None:
        """Learn the bytes of a promised blob."""
        self[blob_id] = self.promised[blob_id.size, blob_id.checksum] = data

    def of(self, content: Content) -> bytes:
        """Return content in one piece, whether or not its server has it in memory."""
        pieces = pieces_of(content)
        return b"".join([it if isinstance(it, bytes) else self._of_extent(it) for it in pieces])

    def _of_extent(self, extent: Extent) -> bytes:
        return bytes(len(extent)) if is_hole(extent) else self[extent.blob.id][extent.start : extent.end]


def by_id(content: Content) -> object:
    """Return content in a form that is equal on all servers."""
    return tuple(it if isinstance(it, bytes) else (it.blob.id, it.start, it.end) for it in pieces_of(content))


def _is_charged_later(row: Row, store: Store) -> bool:
    """Return whether a version is free because its file lives on under another name."""
    if row.charged_bytes or not row.content:
        return False
    others = [*filter(None, map(store.lookup, store.table.files)), *map(Row.file, store.kept.index.all_rows())]
    return any(it.version > row.version and it.identity == row.file().identity for it in others)


def check_quotas(server_id: int, store: Store) -> None:
    """Check that quotas count at least the blobs of files, kept versions and uploads, and as much as a recount does."""
    for quota in store.quotas:
        files = filter(None, map(store.lookup, store.table.names_with(quota.prefix)))
        ropes = [pieces_of(file.content) for file in files]
        rows = [row for row in store.kept.index.rows_with(quota.prefix, KEPT) if not _is_charged_later(row, store)]
        ropes += [pieces_of(row.content) for row in rows if not row.flags & EDITED]
        records = [row for row in rows if row.flags & EDITED]  # They share blobs, so their content tells no charge.
        uploads = [upload.parts.values() for upload in store.multipart.copy() if upload.name.startswith(quota.prefix)]
        uploaded = [tuple(piece for part in parts for piece in pieces_of(part.content)) for parts in uploads]
        ropes += uploaded
        contents = *ropes, *(row.content for row in records)
        blobs = {extent.blob for each in contents for extent in extents_of(each)}
        held_bytes = sum(blob.id.size for blob in blobs if not blob.is_medium)  # The others are soon unsealed.
        recounted_bytes = sum(size_of(rope) + unused_bytes(rope) for rope in ropes)
        recounted_bytes += sum(row.charged_bytes for row in records) + sum(map(hidden_bytes, uploaded))
        restored = [(row.content_id, row.size) for row in store.kept.index.rows_with(quota.prefix) if row.content_id]
        recounted_bytes -= sum(size for _, size in restored) - sum(size for _, size in set(restored))
        if not held_bytes <= quota.used_bytes + quota.unused_bytes == recounted_bytes:
            raise Violation(f"server {server_id} has {quota}, whose content holds {held_bytes} bytes of blobs")


class BlobChecker:
    """Knows from which entry to which the log of one cluster needs each blob. Methods raise :class:`Violation`.

    Files, kept versions and uploads count. The history doesn't, since each server may keep another amount of it.
    """

    def __init__(self) -> None:
        """Begin without blobs."""
        self._index = 0
        """The last entry that any server has applied."""
        self._by_number: dict[int, BlobId] = {}
        self._sealed_at: dict[BlobId, float] = {}
        """The entry that creates each blob. For a promised one, that which uses it; infinite until then."""
        self._needed_until: dict[BlobId, int] = {}
        self._freed_by_next: set[BlobId] = set()

    def sealed(self, index: int, blob: Blob, known: BlobBytes) -> None:
        """Check a blob that a server has created."""
        data = bytes_of((blob.whole(),))
        if self._by_number.setdefault(blob.id.number, blob.id) != blob.id or known.setdefault(blob.id, data) != data:
            raise Violation(f"entry {index}: blob {blob.id.number} has other bytes than before, or on another server")
        self._sealed_at.setdefault(blob.id, index)

    def promised(self, blob_id: BlobId) -> None:
        """Check a blob that a server has created without its bytes."""
        if self._by_number.setdefault(blob_id.number, blob_id) != blob_id:
            raise Violation(f"blob {blob_id.number} is another one than before, or on another server")
        self._sealed_at.setdefault(blob_id, inf)

    def uses(self, index: int, ids: BlobIds) -> None:
        """Note the promised blobs that an entry names."""
        self._sealed_at.update({blob_id: min(index, self._sealed_at.get(blob_id, inf)) for blob_id in ids})

    def applied(self, index: int, store: Store) -> None:
        """Note which blobs are needed after an entry."""
        if index > self._index:
            self._index = index
            needed = _needed_by(store)
            if removed := self._freed_by_next.intersection(needed):
                raise Violation(f"a server has freed {min(removed)} during entry {index}, which still needs it")
            self._freed_by_next.clear()
            self._needed_until.update(dict.fromkeys(needed, index))
            for blob_id in {*needed} - store.stagings.promised:
                if self._sealed_at.get(blob_id) == inf:
                    raise Violation(f"entry {index} uses {blob_id} without naming it")

    def expect_freed(self, index: int, blob_id: BlobId) -> bool:
        """Require an entry to free a blob. Return False if some server has finished applying that entry."""
        self._freed_by_next.add(blob_id)
        return index > self._index

    def session_ended(self, index: int, store: Store) -> None:
        """Note that an entry has also dropped the uploads of a session."""
        self.applied(index, store)
        if index == self._index:
            for blob_id in self._needed_until.keys() - _needed_by(store):
                self._needed_until[blob_id] = min(self._needed_until[blob_id], index - 1)

    def has_created(self, blob_id: BlobId) -> bool:
        """Return whether a blob is one of this cluster's log."""
        return self._by_number.get(blob_id.number) == blob_id

    def is_needed(self, blob_id: BlobId, saved_index: int | None = None) -> bool:
        """Return whether a blob is needed now, or by a server whose log is saved only up to an index."""
        if blob_id in self._freed_by_next and (saved_index or inf) > self._index:
            return False
        return self._needed_until.get(blob_id, -1) >= min(self._index, saved_index or self._index)

    def only_in_files(self, snapshot_index: int, saved_index: int) -> list[BlobId]:
        """Return the blobs that a server needs, and can't get from the log that follows its snapshot."""
        older = (blob_id for blob_id in self._needed_until if self._sealed_at.get(blob_id, 0) <= snapshot_index)
        return [blob_id for blob_id in older if self.is_needed(blob_id, max(snapshot_index, saved_index))]


def _needed_by(store: Store) -> list[BlobId]:
    if not store.sealer.table.count:
        return []
    place = File._fields.index("content")
    files = store.table.files.get_all(store.table.files, NO_FILE)
    ropes: Iterator[Content] = chain(
        [file[place] for file in files if type(file[place]) is tuple],  # type: ignore[misc]
        (part.content for upload in store.multipart.copy() for part in upload.parts.values()),
        (row.content for table in store.version_tables for row in table.index.all_rows()),
        (staged.pieces for staged in store.stagings.staged()),
    )
    return [extent.blob.id for rope in ropes for extent in extents_of(rope)]
