"""Random access to the data in the blocks of a backup file, without verifying it."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator
from itertools import accumulate
from typing import BinaryIO, Final, Self

from fileserver.backup.archive import BLOCK_BYTES, FRAME_BYTES, SIZE_BYTES
from fileserver.model.content.contents import PIECE_BYTES

_SEARCH_BYTES: Final = 1024


class BlockView:
    """The data of consecutive blocks. Offsets don't count the blocks' size fields and checksums."""

    def __init__(self, file: BinaryIO, start_in_file: int, sizes: Iterable[int]) -> None:
        self._file: Final = file
        self._start_in_file: Final = start_in_file
        self.boundaries: Final = [0, *accumulate(sizes)]
        self.size_bytes: Final = self.boundaries[-1]
        self.end_in_file: Final = start_in_file + self.size_bytes + FRAME_BYTES * (len(self.boundaries) - 1)

    @classmethod
    def of_full_blocks(cls, file: BinaryIO, start_in_file: int, size_bytes: int) -> Self:
        """Return a view in which only the last block may be short."""
        sizes = (min(BLOCK_BYTES, size_bytes - at) for at in range(0, size_bytes, BLOCK_BYTES))
        return cls(file, start_in_file, sizes)

    def pieces(self, start: int, end: int) -> Iterator[bytes]:
        """Yield a range, as far as it exists."""
        while start < min(end, self.size_bytes):
            block = bisect_right(self.boundaries, start) - 1
            piece_end = min(end, self.boundaries[block + 1], start + PIECE_BYTES)
            self._file.seek(self._start_in_file + block * FRAME_BYTES + SIZE_BYTES + start)
            yield self._file.read(piece_end - start)
            start = piece_end

    def read(self, start: int, end: int) -> bytes:
        """Return a range, as far as it exists."""
        return b"".join(self.pieces(start, end))

    def find(self, wanted: bytes, start: int, end: int) -> int | None:
        """Return the first offset in a range at which these bytes begin."""
        for at in range(start, min(end, self.size_bytes), _SEARCH_BYTES):
            window_end = min(at + _SEARCH_BYTES, end) + len(wanted) - 1
            found = self.read(at, window_end).find(wanted)
            if found >= 0:
                return at + found
        return None
