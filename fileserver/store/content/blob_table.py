"""The blobs that exist on a server, and turning large content into blobs, which is called *sealing*.

Python's reference counts decide when a blob is no longer needed, so no user of content can forget to protect it. A
packed file has no objects, so it *pins* the ids of its blobs instead. A pinned blob gets an object only while it is in
use or has blocks in memory.
"""

from __future__ import annotations

import sys
import weakref
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, groupby
from typing import Final

import attrs

from fileserver.model.content.blob_checksums import checksum_of
from fileserver.model.content.blobs import BLOB_BYTES_MAX, PACKED_ID, Blob, BlobId, Extent, as_blob_id, as_blocks
from fileserver.model.content.contents import PIECE_BYTES, Content, Piece, group_up_to, loaded_pieces, size_of
from fileserver.store.content.blob_counts import SLICES, BlobCounts
from fileserver.store.content.medium import digest_of

ENCLOSED_BYTES_MAX: Final = 4096
"""Loose bytes between two extents never grow, so they are sealed unless a file of their own would be mostly empty."""


class _Reference(weakref.ref[Blob]):
    __slots__ = ("id",)
    id: BlobId


@attrs.define(eq=False)
class Pins:
    """The pins of one owner, which last until they are removed or this object is freed. Only the table changes them."""

    counts: BlobCounts = attrs.Factory(BlobCounts)
    is_registered: bool = False


class _PinsReference(weakref.ref[Pins]):
    __slots__ = ("counts",)
    counts: BlobCounts


class BlobTable:
    """Finds blobs by id. It isn't replicated, and outlasts restoring a snapshot, so that cached blocks do too."""

    def __init__(self) -> None:
        self.on_sealed: Callable[[Blob], None] = lambda _blob: None
        """Called with each blob that the log creates from content of its own."""
        self.on_promised: Callable[[Blob], None] = lambda _blob: None
        """Called with each blob that the log creates without its bytes."""
        self.on_freed: Callable[[BlobId], None] = lambda _id: None
        """Called by `forget_freed`."""
        self.freed: Final[deque[_Reference | _PinsReference]] = deque()
        """Not empty if it is time to call `forget_freed`. Any thread may drop the last reference to a blob."""
        self.purged: Final[set[BlobId]] = set()
        """The blobs that have purged bytes between those of a current file, which compaction has to rewrite."""
        self._note_freed: Final = self.freed.append
        self._slices: Final[list[dict[BlobId, _Reference]]] = [{} for _ in range(SLICES)]
        self._pins: Final[list[_PinsReference]] = []
        self._held: Final[list[dict[BlobId, Blob]]] = [{} for _ in range(SLICES)]

    @property
    def objects(self) -> int:
        """How many blobs exist as objects."""
        return sum(map(len, self._slices))

    @property
    def count(self) -> int:
        """An upper bound on the number of `ids`, which is exact without pins."""
        return self.objects + sum(len(pins.counts) for pins in self._pins)

    def get(self, blob_id: BlobId) -> Blob | None:
        """Return a blob; None if nothing refers to it."""
        reference = self._slices[blob_id.number % SLICES].get(blob_id)
        blob = None if reference is None else reference()
        if blob is None and self._pins and self._is_pinned(blob_id):
            return self.open(blob_id)
        return blob

    def knows(self, blob_id: BlobId) -> bool:
        """Return whether a blob exists, or has yet to be reported as freed."""
        return blob_id in self._slices[blob_id.number % SLICES] or self._is_pinned(blob_id)

    def ids(self) -> list[BlobId]:
        """Return the ids of all blobs in order, and possibly of some that have just been freed."""
        return sorted(chain.from_iterable(map(self.ids_in, range(SLICES))))

    def ids_in(self, number: int, without: Sequence[BlobCounts] = ()) -> Iterator[BlobId]:
        """Yield those in one of the `SLICES`, except for some. The table may change meanwhile."""
        objects = dict.fromkeys(self._slices[number])
        for blob_id in objects:
            if not any(blob_id in excluded for excluded in without):
                yield blob_id
        pinned = [pins.counts for pins in self._pins]
        for place, counts in enumerate(pinned):
            for blob_id in counts.difference_in(number, [*without, *pinned[:place]]):
                if blob_id not in objects:
                    yield blob_id

    def has_any_in(self, number: int) -> bool:
        """Return whether one of the `SLICES` has a blob."""
        return bool(self._slices[number]) or any(pins.counts.has_any_in(number) for pins in self._pins)

    def unknown_among(self, ids: BlobCounts) -> Iterator[BlobId]:
        """Yield the ids that the table doesn't know."""
        pinned = [pins.counts for pins in self._pins]
        for number, objects in enumerate(self._slices):
            for blob_id in ids.difference_in(number, pinned):
                if blob_id not in objects:
                    yield blob_id

    def open(self, blob_id: BlobId) -> Blob:
        """Return a blob, and add it without any blocks if it doesn't exist."""
        references = self._slices[blob_id.number % SLICES]
        blob = self._object_of(blob_id) if blob_id in references else None  # Loading a snapshot saves a call.
        if blob is None:
            if self.freed:  # Without a server, nothing else shrinks the table.
                self.forget_freed(2)
            blob = Blob(blob_id)
            reference = references[blob_id] = _Reference(blob, self._note_freed)
            reference.id = blob_id
        return blob

    def _object_of(self, blob_id: BlobId) -> Blob | None:
        """Return the object of a blob that gets a new user. If it was just freed, report that first."""
        reference = self._slices[blob_id.number % SLICES].get(blob_id)
        if reference is None:
            return None
        blob = reference()
        if blob is None:
            self._forget(reference)
        return blob

    def forget_freed(self, count_max: int = sys.maxsize) -> None:
        """Report at most ``count_max`` of the blobs that nothing refers to any more."""
        while self.freed and count_max > 0:
            reference = self.freed.popleft()
            if isinstance(reference, _PinsReference):
                count_max -= self._forget_pins(reference)
            else:
                count_max -= 1
                self._forget(reference)

    def _forget(self, reference: _Reference) -> None:
        references = self._slices[reference.id.number % SLICES]
        if references.get(reference.id) is reference:
            del references[reference.id]
            self._release(reference.id)

    def _release(self, blob_id: BlobId) -> None:
        """Report a blob that has lost its object or a pin, unless something else still refers to it."""
        if self._is_pinned(blob_id):
            return
        self.let_go(blob_id)
        if blob_id not in self._slices[blob_id.number % SLICES]:
            self.purged.discard(blob_id)
            self.on_freed(blob_id)

    # Pins

    def hold(self, blob: Blob) -> None:
        """Keep the object of a pinned blob alive, because it has blocks that would vanish with it."""
        if self._is_pinned(blob.id):
            self._held[blob.id.number % SLICES][blob.id] = blob

    def let_go(self, blob_id: BlobId) -> None:
        """Undo `hold`."""
        self._held[blob_id.number % SLICES].pop(blob_id, None)

    def pin(self, pins: Pins, packed_ids: bytes) -> None:
        """Add a pin for each id that was given to `pack_ids`."""
        ids = [*PACKED_ID.iter_unpack(packed_ids)]
        if ids and not pins.is_registered:
            self._register(pins)
        with_objects = [fields for fields in ids if fields in self._slices[fields[0] % SLICES]]
        blobs = [*map(self._object_of, map(as_blob_id, with_objects))]
        pins.counts.update(ids)
        for blob in blobs:
            if blob is not None and blob.blocks:
                self.hold(blob)

    def unpin(self, pins: Pins, ids: Iterable[BlobId]) -> None:
        """Remove a pin for each id."""
        for blob_id in ids:
            pins.counts.remove(blob_id)
            self._release(blob_id)

    def _register(self, pins: Pins) -> None:
        reference = _PinsReference(pins, self._note_freed)
        reference.counts = pins.counts
        self._pins.append(reference)
        pins.is_registered = True

    def _is_pinned(self, blob_id: BlobId) -> bool:
        for pins in self._pins:  # noqa: SIM110 - `any` takes twice as long, and a start asks for every blob
            if blob_id in pins.counts:
                return True
        return False

    def _forget_pins(self, reference: _PinsReference) -> int:
        """Remove a few pins whose owner is gone, and return how many."""
        if not reference.counts:
            self._pins.remove(reference)
            return 0
        self.freed.append(reference)
        ids = reference.counts.pop_some()
        for blob_id in ids:
            self._release(blob_id)
        return len(ids)


@attrs.define(eq=False)
class _LazyDigest:
    """A `Blob.pending_digest`. If two threads call it at once, both compute the same value."""

    _piece: bytes
    _digest: bytes = b""

    def __call__(self) -> bytes:
        self._digest = self._digest or digest_of(self._piece)
        return self._digest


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

    def seal_all(self, pieces: Sequence[bytes], digest: Callable[[], bytes] | None = None) -> Iterator[Extent]:
        """Create blobs of some bytes, and yield them. They don't depend on how the bytes are cut into pieces."""
        for blocks in group_up_to(BLOB_BYTES_MAX, as_blocks(pieces)):
            blob = self._create(sum(map(len, blocks)), checksum_of(blocks))
            blob.blocks = dict(enumerate(blocks))
            blob.pending_digest = digest
            self.table.on_sealed(blob)
            yield blob.whole()

    def seal_medium(self, piece: bytes) -> Extent:
        """Create a medium blob of one loose piece, and return it.

        Its digest is computed on demand. Usually the thread that writes the blob is first, which spares the event loop.
        """
        (extent,) = self.seal_all([piece], _LazyDigest(piece))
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
