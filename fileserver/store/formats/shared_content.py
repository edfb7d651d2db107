"""Pieces of content in a snapshot. What several files share is there once, and is shared again after a restore.

Copying a file takes no memory. Without this, it could make a snapshot that no server has the memory to load. So the
writer and the reader both number the large loose pieces in order, and from cluster version 2 on, a piece that comes
again is replaced by its number. Long ropes are numbered in the same way.

An extent is an array of its blob's number, size and checksum. Its start and end follow unless it is the whole blob.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain
from typing import Any, Final

from fileserver.model.blobs import BLOB_BYTES_MAX, Blob, BlobId, Extent
from fileserver.model.contents import PIECE_BYTES, Piece, Rope
from fileserver.model.files import Attributes
from fileserver.store.blob_table import Sealer
from fileserver.store.files.file_table import FEW_ATTRIBUTES

SHARED_BYTES_MIN: Final = 1024
"""Smaller content takes about as much memory as the rest of a file."""
SHARED_PIECES_MIN: Final = 4
"""A rope with fewer pieces takes about as much memory as the rest of a file."""
_SHARED_EXTENTS_MIN: Final = 16
"""The first extents of each rope aren't worth looking up."""
_CHECKSUM_MAX: Final = (1 << 32) - 1


class PieceWriter:
    """Numbers the pieces and ropes that are written."""

    def __init__(self, *, shares: bool) -> None:
        """``shares`` is false if the snapshot must be readable for cluster version 1."""
        self._shares: Final = shares
        self._numbers: Final[dict[int, int]] = {}
        """By id. All pieces existed when the snapshot began, so no two have the same, even if one is freed since."""
        self._rope_numbers: Final[dict[int, int]] = {}

    def encode(self, pieces: Iterable[Any]) -> list[Any]:
        """Return loose pieces, or their numbers. What isn't a byte string is left as it is."""
        if not self._shares:
            return [*pieces]
        return [
            self._number(piece) if type(piece) is bytes and len(piece) >= SHARED_BYTES_MIN else piece
            for piece in pieces
        ]

    def encode_rope(self, pieces: Iterable[Piece]) -> list[Any]:
        """Return pieces of any kind as CBOR can hold them."""
        return self.encode([_fields_of(piece) if isinstance(piece, Extent) else piece for piece in pieces])

    def earlier_rope(self, rope: Rope) -> int | None:
        """Return the number of a rope if it has been written before. Otherwise it has to be written now."""
        if not self._shares or len(rope) < SHARED_PIECES_MIN:
            return None
        count = len(self._rope_numbers)
        number = self._rope_numbers.setdefault(id(rope), count)
        return number if number < count else None

    def _number(self, piece: bytes) -> bytes | int:
        count = len(self._numbers)
        number = self._numbers.setdefault(id(piece), count)
        return number if number < count else piece


def _fields_of(extent: Extent) -> tuple[int, ...]:
    blob_id = extent.blob.id
    return (*blob_id,) if len(extent) == blob_id.size else (*blob_id, extent.start, extent.end)


class PieceReader:
    """Numbers the pieces and ropes that are read. The methods raise LookupError, TypeError or ValueError."""

    def __init__(self, sealer: Sealer) -> None:
        """``sealer`` belongs to the state that is being restored."""
        self.blobs: Final[dict[BlobId, Blob]] = {}
        """All that the snapshot has named so far."""
        self._sealer: Final = sealer
        self._pieces: Final[list[bytes]] = []
        self._ropes: Final[list[Rope]] = []
        self._extents: Final[dict[tuple[BlobId, int, int], Extent]] = {}
        self._attributes: Final[dict[Attributes, Attributes]] = {}
        self._pairs: Final[dict[tuple[str, str], tuple[str, str]]] = {}
        self._rope: list[Piece] = []
        self._earlier_rope: Rope = ()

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
        return bool(self._rope or self._earlier_rope)

    def extend_rope(self, fields: Iterable[Any]) -> None:
        """Add what `PieceWriter.encode_rope` returned to the next rope."""
        for piece in self.decode(fields):
            if type(piece) is list:
                piece = self._extent(piece)
            elif type(piece) is not bytes or not 0 < len(piece) <= PIECE_BYTES:
                raise ValueError(f"a piece is not a byte string of 1 to {PIECE_BYTES} bytes")
            self._rope.append(piece)

    def repeat_rope(self, number: int) -> None:
        """Let an earlier rope be the next one."""
        self._earlier_rope = self._ropes[number]

    def take_rope(self) -> Rope:
        """Return the pieces since the last call."""
        if self._earlier_rope:
            rope, self._earlier_rope = self._earlier_rope, ()
            return rope
        rope, self._rope = tuple(self._rope), []
        if len(rope) >= SHARED_PIECES_MIN:
            self._ropes.append(rope)
        return rope

    def _extent(self, fields: list[Any]) -> Extent:
        number, size, checksum, *bounds = fields
        start, end = bounds or (0, size)
        if (
            set(map(type, fields)) != {int}
            or not 0 < number < self._sealer.next_number
            or not 0 <= start < end <= size <= BLOB_BYTES_MAX
            or not 0 <= checksum <= _CHECKSUM_MAX
        ):
            raise ValueError(f"an extent is invalid: {fields!r:.80}")
        blob = self._sealer.table.open(BlobId(number, size, checksum))
        self.blobs[blob.id] = blob
        if len(self._rope) < _SHARED_EXTENTS_MIN:
            return Extent(blob, start, end)
        # Copies that were appended to are different ropes with the same extents.
        key = blob.id, start, end
        return self._extents.get(key) or self._extents.setdefault(key, Extent(blob, start, end))

    def share_attributes(self, attributes: Attributes) -> Attributes:
        """Return equal attributes that share memory with earlier ones, as those of copies do, if they are large."""
        if len(attributes) <= FEW_ATTRIBUTES and sum(map(len, chain(*attributes))) < SHARED_BYTES_MIN:
            return attributes
        if attributes not in self._attributes:
            shared = tuple(map(self._pairs.setdefault, attributes, attributes))
            self._attributes[shared] = shared
        return self._attributes[attributes]
