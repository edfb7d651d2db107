"""Content that several files share is in a snapshot once, and is shared again after a restore.

Copying a file takes no memory. Without this, it could make a snapshot that no server has the memory to load. So the
writer and the reader both number the large pieces of content in order, and from cluster version 2 on, a piece that
comes again is replaced by its number.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Final

SHARED_BYTES_MIN: Final = 1024
"""Smaller content takes about as much memory as the rest of a file."""


class PieceWriter:
    """Numbers the pieces that are written."""

    def __init__(self, *, shares: bool) -> None:
        """``shares`` is false if the snapshot must be readable for cluster version 1."""
        self._shares: Final = shares
        self._numbers: Final[dict[int, int]] = {}
        """By id. All pieces existed when the snapshot began, so no two have the same, even if one is freed since."""

    def encode(self, pieces: Iterable[Any]) -> list[Any]:
        """Return the pieces, or their numbers. What isn't a byte string is left as it is."""
        if not self._shares:
            return [*pieces]
        return [
            self._number(piece) if type(piece) is bytes and len(piece) >= SHARED_BYTES_MIN else piece
            for piece in pieces
        ]

    def _number(self, piece: bytes) -> bytes | int:
        count = len(self._numbers)
        number = self._numbers.setdefault(id(piece), count)
        return number if number < count else piece


class PieceReader:
    """Numbers the pieces that are read."""

    def __init__(self) -> None:
        self._pieces: Final[list[bytes]] = []

    def decode(self, fields: Iterable[Any]) -> list[Any]:
        """Return the pieces for what `PieceWriter.encode` returned. Raises IndexError."""
        pieces = []
        for field in fields:
            if type(field) is int and field >= 0:
                field = self._pieces[field]
            elif type(field) is bytes and len(field) >= SHARED_BYTES_MIN:
                self._pieces.append(field)
            pieces.append(field)
        return pieces
