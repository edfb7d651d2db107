"""Finds the blobs that a snapshot needs, without loading its files.

A follower has to fetch these blobs before it installs the snapshot. That can take hours and can fail, so the follower
keeps its old state meanwhile, and has no memory for a second one.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import Any, Final

from fileserver.model.content.blobs import Blob, BlobId
from fileserver.store.content.blob_table import BlobTable, Pins, Sealer
from fileserver.store.formats import snapshot_chunks
from fileserver.store.formats.page_chunks import pages_in
from fileserver.store.formats.shared_content import PieceReader
from fileserver.store.tables.files.packed.pages import OpenPage


class SnapshotSurvey:
    """Takes all chunks of a snapshot in order, and keeps their blobs alive for as long as it exists."""

    def __init__(self, table: BlobTable) -> None:
        self.promised: Final[dict[BlobId, Blob]] = {}
        """The blobs of unfinished uploads, which may not have reached any server."""
        self._sealer: Final = Sealer(table)
        self._needed: Final[dict[BlobId, Blob]] = {}
        self._in_pages: Final = Pins()
        self._in_rope: Final[dict[BlobId, Blob]] = {}
        self._in_staging: dict[BlobId, Blob] = {}

    @property
    def blobs(self) -> Iterator[Blob]:
        """The blobs that a server must have on disk before it installs the snapshot."""
        only_in_pages = (blob_id for blob_id in self._in_pages.counts if blob_id not in self._needed)
        return chain(self._needed.values(), map(self._sealer.table.open, only_in_pages))

    def feed(self, chunk: bytes) -> None:
        """Read the next chunk. Raises BadSnapshot."""
        kind, fields = snapshot_chunks.decode_chunk(chunk)
        try:
            self._read(kind, fields)
        except (TypeError, ValueError, OverflowError, LookupError) as error:
            raise snapshot_chunks.BadSnapshot(f"a chunk of kind {kind} is damaged: {error}") from error

    def _read(self, kind: int, fields: list[Any]) -> None:
        reader = PieceReader(self._sealer)  # One reader for all chunks would keep all ropes.
        if kind == snapshot_chunks.BLOBS:
            self._sealer.next_number = fields[0]
        elif kind == snapshot_chunks.PAGES:
            for page in map(OpenPage, pages_in(fields)):
                self._sealer.table.pin(self._in_pages, page.blob_ids)
        elif kind == snapshot_chunks.PLAIN:
            reader.add_plain(*fields)
        elif kind == snapshot_chunks.PIECES:
            reader.extend_rope(field for field in fields if type(field) is list)
            self._in_rope.update(reader.blobs)
        elif kind == snapshot_chunks.SMALL_ROPES:
            for rope in fields:
                reader.small_rope(rope)
        elif kind == snapshot_chunks.STAGING:
            self._in_staging = self._in_rope.copy()
        elif kind == snapshot_chunks.RESERVED:
            self.promised.update(self._in_staging)
            while self._in_staging:
                blob_id, _ = self._in_staging.popitem()
                del self._needed[blob_id]
        if kind != snapshot_chunks.PIECES:
            self._in_rope.clear()
        self._needed.update(reader.blobs)
