"""Blobs: the units in which large content is saved, cached and fetched from other servers.

A blob never changes, and has the same id on every server. Its bytes may or may not be in this server's memory, so
applying the log must never depend on them. Content refers to a blob through an `Extent`, and a blob exists as long as
anything refers to it: a file, the history, a view or a reply that is being sent.

A *hole* is an extent of `ZEROS`, a blob that every server knows. It has no file, and is in no table or cache.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from itertools import starmap
from typing import Final, NamedTuple, TypeAlias

import attrs

from fileserver.model.values import value

BLOCK_BYTES: Final = 128 * 1024
"""A blob is checked and cached in blocks of this size. The last one may be shorter."""
BLOB_BYTES_MAX: Final = 32 * BLOCK_BYTES
PACKED_ID: Final = struct.Struct("<QII")


class BlobId(NamedTuple):
    """Identifies a blob in a cluster."""

    number: int
    """Blobs are numbered from 1 in the order in which the log creates them."""
    size: int
    checksum: int
    """The CRC-32C of its bytes. It keeps a file that another cluster has left behind from being taken for this blob."""

    @property
    def block_numbers(self) -> range:
        """The numbers of all its blocks."""
        return range(-(-self.size // BLOCK_BYTES))

    def block_bytes(self, number: int) -> int:
        """Return the length of one of them."""
        return min(self.size - number * BLOCK_BYTES, BLOCK_BYTES)


as_blob_id: Final[Callable[[Iterable[int]], BlobId]] = partial(tuple.__new__, BlobId)
"""Convert the fields of an id, twice as fast as ``BlobId(*fields)``."""
BlobIds: TypeAlias = tuple[BlobId, ...]
IdFields: TypeAlias = tuple[int, int, int]
"""Equals the `BlobId` with these fields, and is cheaper to create by the million."""


class Location(NamedTuple):
    """Where a part of a file is on disk."""

    offset: int
    """Where it begins in the file."""
    blob_id: BlobId
    start: int
    end: int


def is_blob(size: int, checksum: int) -> bool:
    """Return whether a blob can have this size and checksum."""
    return 0 < size <= BLOB_BYTES_MAX and 0 <= checksum < 1 << 32


def pack_ids(ids: Iterable[BlobId]) -> bytes:
    """Encode ids, each as its fields in little-endian."""
    return b"".join(starmap(PACKED_ID.pack, ids))


def unpack_ids(packed: bytes) -> BlobIds:
    """Return what `pack_ids` was given. Raises ValueError."""
    ids = () if len(packed) % PACKED_ID.size else tuple(starmap(BlobId, PACKED_ID.iter_unpack(packed)))
    if not ids or not all(is_blob(size, checksum) for _, size, checksum in ids):
        raise ValueError("a list of blobs is empty or invalid")
    return ids


@attrs.define(unsafe_hash=True)
class Blob:
    """A blob, with as much of it as this server has in memory."""

    id: BlobId
    blocks: dict[int, bytes] = attrs.field(factory=dict, repr=False, eq=False)
    """By number."""
    was_read: bool = attrs.field(default=False, repr=False, eq=False)
    """Whether it has been read from memory since the cache last looked."""
    known_digest: bytes = attrs.field(default=b"", repr=False, eq=False)
    pending_digest: Callable[[], bytes] | None = attrs.field(default=None, repr=False, eq=False)
    """Computes the digest of a blob that was just sealed, and remembers it. Any thread may call this in advance."""

    @property
    def digest(self) -> bytes:
        """Only a medium blob has one, by which commands compare it with other content. It is replicated."""
        if self.pending_digest is not None:
            self.settle_digest()
        return self.known_digest

    def settle_digest(self) -> None:
        """Compute the digest if necessary, and release the bytes that were kept for that."""
        if self.pending_digest is not None:
            self.known_digest = self.pending_digest()
            self.pending_digest = None

    @property
    def is_medium(self) -> bool:
        """Whether the blob stands in for a loose piece, and counts like one for quotas and the history."""
        return bool(self.known_digest or self.pending_digest)

    @property
    def is_in_memory(self) -> bool:
        """Whether all blocks are."""
        return len(self.blocks) == len(self.id.block_numbers)

    def whole(self) -> Extent:
        """Return the extent with all its bytes."""
        return Extent(self, 0, self.id.size)


@value
class Extent:
    """A range of bytes in a blob. It can be measured and sliced like ``bytes``."""

    blob: Blob
    start: int
    end: int

    def __len__(self) -> int:
        """Return the number of bytes."""
        return self.end - self.start

    def __getitem__(self, bounds: slice) -> Extent:
        """Return a part of the extent."""
        size = self.end - self.start
        start, end, _ = bounds.indices(size)
        shift = -start if self.blob is ZEROS else self.start  # Holes begin at 0, so that equally long ones are equal.
        return self if end - start == size else Extent(self.blob, shift + start, shift + max(start, end))

    @property
    def block_numbers(self) -> range:
        """The numbers of the blocks that have its bytes."""
        return range(self.start // BLOCK_BYTES, -(-self.end // BLOCK_BYTES))

    def from_memory(self) -> list[bytes] | None:
        """Return its bytes in pieces; None unless all of them are in memory."""
        try:
            pieces = self.from_blocks(self.blob.blocks)
        except KeyError:
            return None
        self.blob.was_read = True
        return pieces

    def from_blocks(self, blocks: Mapping[int, bytes]) -> list[bytes]:
        """Return its bytes in pieces, given blocks of the blob by number. Raises KeyError."""
        return [
            blocks[number][max(self.start - number * BLOCK_BYTES, 0) : self.end - number * BLOCK_BYTES]
            for number in self.block_numbers
        ]


ZEROS: Final = Blob(
    BlobId(0, BLOB_BYTES_MAX, 0), dict.fromkeys(range(BLOB_BYTES_MAX // BLOCK_BYTES), bytes(BLOCK_BYTES))
)
LONGEST_HOLE: Final = ZEROS.whole()


def as_blocks(pieces: Iterable[bytes]) -> list[bytes]:
    """Cut bytes into blocks. Pieces that are blocks already aren't copied."""
    blocks: list[bytes] = []
    rest = b""
    for piece in pieces:
        rest += piece
        while len(rest) >= BLOCK_BYTES:
            blocks.append(rest[:BLOCK_BYTES])
            rest = rest[BLOCK_BYTES:]
    return [*blocks, rest] if rest else blocks
