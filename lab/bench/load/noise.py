"""Random content of any size, which can be sent and checked in constant memory."""

from __future__ import annotations

import io
import random
from functools import cache
from typing import Final

_PERIOD_BYTES: Final = 16_777_259
"""A prime, so that blocks and files in the wrong place don't match, and longer than a compressor looks back."""


class WrongContent(Exception):
    """A server has lost or changed content. The text says where."""


@cache
def _period() -> bytes:
    return random.Random(0).randbytes(_PERIOD_BYTES)


class Noise:
    """A binary file whose content follows from its name. Writing to it compares instead of storing."""

    def __init__(self, name: str, size_bytes: int) -> None:
        self._name: Final = name
        self._size_bytes: Final = size_bytes
        self._start: Final = random.Random(name).randrange(_PERIOD_BYTES)
        self._position = 0

    def seekable(self) -> bool:
        """Return True, so that a client can send the content again."""
        return True

    def tell(self) -> int:
        """Return the position."""
        return self._position

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        """Set the position and return it."""
        self._position = offset + {io.SEEK_SET: 0, io.SEEK_CUR: self._position, io.SEEK_END: self._size_bytes}[whence]
        return self._position

    def read(self, size_bytes: int, /) -> bytes:
        """Return this many bytes, or those up to the end."""
        end = min(self._position + size_bytes, self._size_bytes)
        pieces = []
        while self._position < end:
            start = (self._start + self._position) % _PERIOD_BYTES
            pieces.append(_period()[start : start + end - self._position])
            self._position += len(pieces[-1])
        return b"".join(pieces)

    def write(self, data: bytes, /) -> int:
        """Raise WrongContent unless these are the next bytes."""
        position = self._position
        if self.read(len(data)) != bytes(data):
            raise WrongContent(f"{self._name} differs within the {len(data):,} bytes at offset {position:,}")
        return len(data)

    def check_end(self) -> None:
        """Raise WrongContent unless all bytes have been compared."""
        if self._position != self._size_bytes:
            raise WrongContent(f"{self._name} has {self._position:,} bytes instead of {self._size_bytes:,}")
