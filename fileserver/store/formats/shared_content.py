"""Pieces of content in a snapshot. What several files share is there once, and is shared again after a restore.

Copying a file takes no memory. Without this, it could make a snapshot that no server has the memory to load. So the
writer and the reader both number the large loose pieces in order, and a piece that comes again is replaced by its
number. Long ropes are numbered in the same way. Since cluster version 4, a rope can also repeat a part of an
earlier one, as patched copies and the versions of a patched file do.

An extent is an array of its blob's number, size and checksum. Its start and end follow unless it is the whole blob.
A hole is its length, negated. Most large files, such as photos, are *plain*: they consist of a few whole blobs. These
are in columns, because a chunk for each would take most of the time. A medium blob adds its digest to the array, or
to a further column.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, compress, islice, repeat
from operator import ne
from typing import Any, Final, NamedTuple

from fileserver.model.content.blobs import LONGEST_HOLE, ZEROS, Blob, BlobId, Extent, as_blob_id, is_blob
from fileserver.model.content.contents import (
    PIECE_BYTES,
    SHARED_BYTES_MIN,
    SHARED_PIECES_MIN,
    Piece,
    Rope,
    is_loose,
    is_small,
)
from fileserver.model.files import Attributes
from fileserver.store.content.blob_table import Sealer
from fileserver.store.formats.columns import pack_numbers, unpack_numbers
from fileserver.store.tables.files.attributes import FEW_ATTRIBUTES

_SHARED_EXTENTS_MIN: Final = 16
"""The first extents of each rope aren't worth looking up."""
_ROPE_PART_PIECES_MIN: Final = 4
_PIECES_AT_ONCE: Final = 128
_PLACES_PER_ROPE: Final = 1 << 32


class RopePart(NamedTuple):
    """Consecutive pieces of an earlier rope."""

    rope: int
    start: int
    end: int


class PieceWriter:
    """Numbers the pieces and ropes that are written."""

    def __init__(self, *, with_rope_parts: bool = False) -> None:
        self._with_rope_parts: Final = with_rope_parts
        self._ropes: Final[dict[int, array[int]]] = {}
        """The ids of each rope's pieces. The pieces themselves would keep their blobs alive."""
        self._places: Final[dict[int, int]] = {}
        """By a piece's id, the last rope that has it and its place there, packed into one number."""
        self._numbers: Final[dict[int, int]] = {}
        """By id. All pieces existed when the snapshot began, so no two have the same, even if one is freed since."""
        self._rope_numbers: Final[dict[int, int]] = {}

    def encode(self, pieces: Iterable[Any]) -> list[Any]:
        """Return loose pieces, or their numbers. What isn't a byte string is left as it is."""
        return [
            self._number(piece) if type(piece) is bytes and len(piece) >= SHARED_BYTES_MIN else piece
            for piece in pieces
        ]

    def encode_rope(self, pieces: Iterable[Piece]) -> list[Any]:
        """Return pieces of any kind as CBOR can hold them."""
        return self.encode([_fields_of(piece) if isinstance(piece, Extent) else piece for piece in pieces])

    def is_plain(self, rope: Rope) -> bool:
        """Return whether a rope goes into the columns of `encode_plain`."""
        return len(rope) < SHARED_PIECES_MIN and all(
            type(piece) is Extent and piece.end - piece.start == piece.blob.id.size and piece.blob is not ZEROS
            for piece in rope
        )

    def earlier_rope(self, rope: Rope) -> int | None:
        """Return the number of a rope if it has been written before. Otherwise it has to be written now."""
        if len(rope) < SHARED_PIECES_MIN:
            return None
        count = len(self._rope_numbers)
        number = self._rope_numbers.setdefault(id(rope), count)
        return number if number < count else None

    def divide(self, rope: Rope) -> Iterator[RopePart | list[Piece]]:
        """Yield a new rope in parts that each fit into a chunk. Call `earlier_rope` first."""
        is_searched = self._with_rope_parts and len(rope) > _SHARED_EXTENTS_MIN
        ids = array("Q", map(id, rope) if is_searched else ())
        new: list[Piece] = []
        place = loose = 0
        while place < len(rope):
            rope_part = None
            if is_searched and ids[place] in self._places:
                rope_part = self._rope_part_at(ids, place)
            if new and (rope_part or loose == 2 or len(new) == _PIECES_AT_ONCE):
                yield new
                new = []
                loose = 0
            if rope_part:
                yield rope_part
                place += rope_part.end - rope_part.start
            else:
                new.append(rope[place])
                if type(rope[place]) is bytes:
                    loose += 1
                place += 1
        if new:
            yield new
        if is_searched:
            number = self._rope_numbers[id(rope)]
            self._ropes[number] = ids
            first = number * _PLACES_PER_ROPE
            # Backwards, because the first place of a repeated piece begins the longest match.
            self._places.update(zip(reversed(ids), reversed(range(first, first + len(ids))), strict=True))

    def forget_rope_parts(self) -> None:
        """Let no later rope repeat a part of those that have been written so far."""
        self._ropes.clear()
        self._places.clear()

    def _rope_part_at(self, ids: array[int], place: int) -> RopePart | None:
        number, start = divmod(self._places[ids[place]], _PLACES_PER_ROPE)
        ours = memoryview(ids)[place:]
        theirs = memoryview(self._ropes[number])[start:]
        mismatches = compress(range(len(ours)), map(ne, ours, theirs))
        length = next(mismatches, min(len(ours), len(theirs)))
        return RopePart(number, start, start + length) if length >= _ROPE_PART_PIECES_MIN else None

    def _number(self, piece: bytes) -> bytes | int:
        count = len(self._numbers)
        number = self._numbers.setdefault(id(piece), count)
        return number if number < count else piece


def encode_plain(ropes: Sequence[Sequence[Extent]]) -> tuple[Any, ...]:
    """Return the number of blobs in each rope, and columns with the numbers, sizes and checksums of all blobs."""
    ids = [extent.blob.id for extent in chain.from_iterable(ropes)]
    digests = [extent.blob.digest for extent in chain.from_iterable(ropes)]
    columns = bytes(map(len, ropes)), *map(pack_numbers, zip(*ids, strict=True))
    if any(digests):
        return *columns, digests
    return columns


def encode_small(rope: Rope) -> list[Any]:
    """Return the pieces of a rope as CBOR can hold them, without sharing any."""
    return [_fields_of(piece) if isinstance(piece, Extent) else piece for piece in rope]


def _fields_of(extent: Extent) -> tuple[int | bytes, ...] | int:
    if extent.blob is ZEROS:
        return -len(extent)
    blob_id = extent.blob.id
    fields = (*blob_id,) if len(extent) == blob_id.size else (*blob_id, extent.start, extent.end)
    return (*fields, extent.blob.digest) if extent.blob.digest else fields


class PieceReader:
    """Numbers the pieces and ropes that are read. The methods raise LookupError, TypeError or ValueError."""

    def __init__(self, sealer: Sealer) -> None:
        """``sealer`` belongs to the state that is being restored."""
        self.blobs: Final[dict[BlobId, Blob]] = {}
        """All that the snapshot has named so far."""
        self._sealer: Final = sealer
        self._pieces: Final[list[bytes]] = []
        self._short_pieces: Final[dict[bytes, bytes]] = {}
        self._ropes: Final[list[Rope]] = []
        self._extents: Final[dict[tuple[BlobId, int, int], Extent]] = {}
        self._attributes: Final[dict[Attributes, Attributes]] = {}
        self._pairs: Final[dict[tuple[str, str], tuple[str, str]]] = {}
        self._rope: list[Piece] = []
        self._earlier_rope: Rope = ()
        self._plain_ropes: list[Rope] = []

    def decode(self, fields: Iterable[Any]) -> list[Any]:
        """Return the pieces for what `PieceWriter.encode` returned."""
        pieces = []
        for field in fields:
            if type(field) is int and field >= 0:
                field = self._pieces[field]
            elif type(field) is bytes and len(field) >= SHARED_BYTES_MIN:
                self._pieces.append(field)
            pieces.append(field)
        return pieces

    @property
    def has_rope(self) -> bool:
        """Whether there are pieces that haven't been taken."""
        return bool(self._rope or self._earlier_rope or self._plain_ropes)

    def extend_rope(self, fields: Iterable[Any]) -> None:
        """Add what `PieceWriter.encode_rope` returned to the next rope."""
        for piece in self.decode(fields):
            if type(piece) is list:
                piece = self._extent(piece)
            elif type(piece) is int and -piece <= len(LONGEST_HOLE):
                piece = LONGEST_HOLE[:-piece]
            elif type(piece) is not bytes or not 0 < len(piece) <= PIECE_BYTES:
                raise ValueError(f"a piece is not a byte string of 1 to {PIECE_BYTES} bytes")
            elif len(piece) < SHARED_BYTES_MIN and self._rope:  # Patched copies share these, without numbers.
                piece = self._short_pieces.setdefault(piece, piece)
            self._rope.append(piece)

    def repeat_rope_part(self, number: int, start: int, end: int) -> None:
        """Add pieces of an earlier rope to the next one."""
        if not start < end <= len(self._ropes[number]):
            raise ValueError(f"rope {number} has no pieces from {start} to {end}")
        self._rope += self._ropes[number][start:end]

    def repeat_rope(self, number: int) -> None:
        """Let an earlier rope be the next one."""
        self._earlier_rope = self._ropes[number]

    def take_rope(self) -> Rope:
        """Return the pieces since the last call."""
        if self._earlier_rope:
            rope = self._earlier_rope
            self._earlier_rope = ()
            return rope
        rope = tuple(self._rope)
        self._rope = []
        if len(rope) >= SHARED_PIECES_MIN:
            self._ropes.append(rope)
        return rope

    def add_plain(self, lengths: Any, *columns: Any) -> None:
        """Add the ropes for what `encode_plain` returned."""
        numbers, sizes, checksums = (unpack_numbers(column, sum(lengths)) for column in columns[:3])
        if (
            min(chain(lengths, numbers, sizes)) <= 0
            or max(numbers) >= self._sealer.next_number
            or not is_blob(max(sizes), max(checksums))
        ):
            raise ValueError("the id of a blob is invalid")
        ids = [*map(as_blob_id, zip(numbers, sizes, checksums, strict=True))]
        blobs = [*map(self._sealer.table.open, ids)]
        self.blobs.update(zip(ids, blobs, strict=True))
        for digests in columns[3:]:
            if {*map(type, digests)} != {bytes}:
                raise ValueError("the digest of a blob is not a byte string")
            for blob, digest in zip(blobs, digests, strict=True):
                blob.known_digest = digest
        extents = map(Extent, blobs, repeat(0), sizes)
        self._plain_ropes += map(tuple, map(islice, repeat(extents), lengths))

    def small_rope(self, fields: Iterable[Any]) -> Rope:
        """Return the rope for what `encode_small` returned."""
        reader = PieceReader(self._sealer)  # The pieces have no numbers.
        reader.extend_rope(fields)
        self.blobs.update(reader.blobs)
        rope = reader.take_rope()
        if is_loose(rope) or not is_small(rope):
            raise ValueError("sealed content of the history is invalid")
        return rope

    def take_plain(self) -> list[Rope]:
        """Return the ropes that were added since the last call."""
        ropes = self._plain_ropes
        self._plain_ropes = []
        return ropes

    def _extent(self, fields: list[Any]) -> Extent:
        digest = fields.pop() if type(fields[-1]) is bytes else b""
        number, size, checksum, *bounds = fields
        start, end = bounds or (0, size)
        if (
            set(map(type, fields)) != {int}
            or not 0 < number < self._sealer.next_number
            or not 0 <= start < end <= size
            or not is_blob(size, checksum)
        ):
            raise ValueError(f"an extent is invalid: {fields!r:.80}")
        blob = self._sealer.table.open(BlobId(number, size, checksum))
        self.blobs[blob.id] = blob
        blob.known_digest = digest
        if len(self._rope) < _SHARED_EXTENTS_MIN:
            return Extent(blob, start, end)
        # Copies that were appended to are different ropes with the same extents.
        key = blob.id, start, end
        if key not in self._extents:
            self._extents[key] = Extent(blob, start, end)
        return self._extents[key]

    def share_attributes(self, attributes: Attributes) -> Attributes:
        """Return equal attributes that share memory with earlier ones, as those of copies do, if they are large."""
        if len(attributes) <= FEW_ATTRIBUTES and sum(map(len, chain(*attributes))) < SHARED_BYTES_MIN:
            return attributes
        if attributes not in self._attributes:
            shared = tuple(map(self._pairs.setdefault, attributes, attributes))
            self._attributes[shared] = shared
        return self._attributes[attributes]
