"""The blobs that exist on a server, and turning large content into blobs, which is called *sealing*.

The table holds no blob alive. Python's reference counts decide when one is no longer needed, so no user of content
can forget to pin it.
"""

from __future__ import annotations

import sys
import weakref
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from itertools import chain, groupby
from typing import Final

import attrs

from fileserver.model.blob_checksums import checksum_of
from fileserver.model.blobs import BLOB_BYTES_MAX, Blob, BlobId, Extent, as_blocks
from fileserver.model.contents import PIECE_BYTES, Content, Piece, group_up_to, loaded_pieces, size_of
from fileserver.store.content.medium import digest_of

ENCLOSED_BYTES_MAX: Final = 4096
"""Loose bytes between two extents never grow, so they are sealed unless a file of their own would be mostly empty."""
SLICES: Final = 150
"""The table is divided by the numbers of the blobs. Copying or enlarging one of a million would stall the server."""


class _Reference(weakref.ref[Blob]):
    __slots__ = ("id",)
    id: BlobId


class BlobTable:
    """Finds blobs by id. It isn't replicated, and outlasts restoring a snapshot, so that cached blocks do too."""

    def __init__(self) -> None:
        self.on_sealed: Callable[[Blob], None] = lambda _blob: None
        """Called with each blob that the log creates from content of its own."""
        self.on_promised: Callable[[Blob], None] = lambda _blob: None
        """Called with each blob that the log creates without its bytes."""
        self.on_freed: Callable[[BlobId], None] = lambda _id: None
        """Called by `forget_freed`."""
        self.freed: Final[deque[_Reference]] = deque()
        """Not empty if it is time to call `forget_freed`. Any thread may drop the last reference to a blob."""
        self.purged: Final[set[BlobId]] = set()
        """The blobs that have purged bytes between those of a current file, which compaction has to rewrite."""
        self._note_freed: Final = self.freed.append
        self._slices: Final[list[dict[BlobId, _Reference]]] = [{} for _ in range(SLICES)]

    @property
    def count(self) -> int:
        """How many `ids` there are."""
        return sum(map(len, self._slices))

    def get(self, blob_id: BlobId) -> Blob | None:
        """Return a blob; None if nothing refers to it."""
        reference = self._slices[blob_id.number % SLICES].get(blob_id)
        return None if reference is None else reference()

    def knows(self, blob_id: BlobId) -> bool:
        """Return whether a blob exists, or has yet to be reported as freed."""
        return blob_id in self._slices[blob_id.number % SLICES]

    def ids(self) -> list[BlobId]:
        """Return the ids of all blobs in order, and possibly of some that have just been freed."""
        return sorted(chain.from_iterable(self._slices))

    def ids_in(self, number: int) -> list[BlobId]:
        """Return those in one of the `SLICES`."""
        return [*self._slices[number]]

    def open(self, blob_id: BlobId) -> Blob:
        """Return a blob, and add it without any blocks if it doesn't exist."""
        references = self._slices[blob_id.number % SLICES]
        blob = self.get(blob_id) if blob_id in references else None  # Loading a snapshot saves two calls.
        if blob is None:
            if blob_id in references:  # The end of its earlier life has to be reported first.
                self._forget(references[blob_id])
            if self.freed:  # Without a server, nothing else shrinks the table.
                self.forget_freed(2)
            blob = Blob(blob_id)
            reference = references[blob_id] = _Reference(blob, self._note_freed)
            reference.id = blob_id
        return blob

    def forget_freed(self, count_max: int = sys.maxsize) -> None:
        """Report at most ``count_max`` of the blobs that nothing refers to any more."""
        while self.freed and count_max:
            count_max -= 1
            self._forget(self.freed.popleft())

    def _forget(self, reference: _Reference) -> None:
        references = self._slices[reference.id.number % SLICES]
        if references.get(reference.id) is reference:
            del references[reference.id]
            self.purged.discard(reference.id)
            self.on_freed(reference.id)


@attrs.define(eq=False)
class Sealer:
    """Creates blobs. Every server does so at the same points of the log, and gives them the same numbers."""

    table: BlobTable = attrs.field(factory=BlobTable)
    next_number: int = 0
    """0 until the cluster version has blobs."""

    def seal(self, content: Content) -> Content:
        """Return equal content with at most `PIECE_BYTES` loose at each end, and `ENCLOSED_BYTES_MAX` elsewhere."""
        if isinstance(content, bytes) or not self.next_number:
            return content
        if len(content) != 2 and bytes not in map(type, content[1:-1]):  # An end can't be too long by itself.
            return content
        runs = [tuple(group) for _, group in groupby(content, type)]
        pieces: list[Piece] = []
        for place, run in enumerate(runs, 1):
            loose_bytes_max = ENCLOSED_BYTES_MAX if 1 < place < len(runs) else PIECE_BYTES
            is_sealed = isinstance(run[0], bytes) and size_of(run) > loose_bytes_max
            pieces += self.seal_all(loaded_pieces(run)) if is_sealed else run
        return content if tuple(pieces) == content else tuple(pieces)

    def seal_all(self, pieces: Sequence[bytes]) -> Iterator[Extent]:
        """Create blobs of some bytes, and yield them. They don't depend on how the bytes are cut into pieces."""
        for blocks in group_up_to(BLOB_BYTES_MAX, as_blocks(pieces)):
            blob = self._create(sum(map(len, blocks)), checksum_of(blocks))
            blob.blocks = dict(enumerate(blocks))
            self.table.on_sealed(blob)
            yield blob.whole()

    def seal_medium(self, piece: bytes, digest: bytes = b"") -> Extent:
        """Create a medium blob of one loose piece, and return it."""
        (extent,) = self.seal_all([piece])
        extent.blob.digest = digest or digest_of(piece)
        return extent

    def promise(self, size: int, checksum: int) -> Extent:
        """Create a blob whose bytes arrive in another way, and return it."""
        blob = self._create(size, checksum)
        self.table.on_promised(blob)
        return blob.whole()

    def has_freed(self, blob_id: BlobId) -> bool:
        """Return whether the log has passed a blob's number, and nothing refers to the blob. That is final."""
        return blob_id.number < self.next_number and self.table.get(blob_id) is None

    def _create(self, size: int, checksum: int) -> Blob:
        blob = self.table.open(BlobId(self.next_number, size, checksum))
        self.next_number += 1
        return blob
