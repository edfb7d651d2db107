"""The changes of one file that haven't been saved yet.

Written bytes go to a *spool*: a sparse temporary file that has them at their own offsets. Only their ranges are in
memory. The ranges are exact, so saving never touches a byte that this machine hasn't written.
"""

from __future__ import annotations

import errno
import math
import os
import tempfile
from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from io import FileIO
from typing import Final

from fileserver.mount.remote import failure

_IDLE_SPOOLS_MAX: Final = 8
_PIECE_BYTES: Final = 1 << 20


class Spools:
    """Hands out empty temporary files. Reusing one takes a fraction of the time for creating one."""

    def __init__(self, directory: str | None) -> None:
        self._directory: Final = directory
        self._idle: Final[list[FileIO]] = []
        self._taken: Final[set[FileIO]] = set()

    def take(self) -> FileIO:
        """Return an empty file without a name."""
        spool = self._idle.pop() if self._idle else self._create()
        self._taken.add(spool)
        return spool

    def _create(self) -> FileIO:
        return tempfile.TemporaryFile(buffering=0, dir=self._directory)

    def give_back(self, spool: FileIO) -> None:
        """Take back a file, and free its space."""
        self._taken.discard(spool)
        if len(self._idle) < _IDLE_SPOOLS_MAX:
            spool.truncate(0)
            self._idle.append(spool)
        else:
            spool.close()

    def close(self) -> None:
        """Close all files, also those that weren't given back."""
        for spool in (*self._idle, *self._taken):
            spool.close()
        self._idle.clear()
        self._taken.clear()


class Edits:
    """Together these truncate to `cut`, write the `ranges`, extend to `end` and set `attributes`."""

    def __init__(self, spools: Spools, now: float) -> None:
        self.cut: int | None = None
        """The smallest size to which the file was truncated."""
        self.end = 0
        """The file has at least this size."""
        self.attributes: Final[dict[str, str]] = {}
        self.first_at = self.last_at = now
        self._starts: Final[list[int]] = []
        self._ends: Final[list[int]] = []
        self._spools: Final = spools
        self._spool: FileIO | None = None

    @property
    def range_count(self) -> int:
        """How many `ranges` there are."""
        return len(self._starts)

    @property
    def has_content(self) -> bool:
        """Whether more than attributes are changed."""
        return self.cut is not None or self.end > 0

    @property
    def spool(self) -> FileIO:
        """The file that has the written bytes."""
        if self._spool is None:
            self._spool = self._spools.take()
        return self._spool

    def ranges(self) -> Iterator[tuple[int, int]]:
        """Return the start and end of each written range, in order. No two touch."""
        return zip(self._starts, self._ends, strict=True)

    def size(self, saved_size: int) -> int:
        """Return the size of the edited file."""
        return max(saved_size if self.cut is None else self.cut, self.end)

    def write(self, offset: int, data: bytes) -> None:
        """Add a write. Raises OSError if the local disk is full."""
        start = offset
        end = offset + len(data)
        if os.pwrite(self.spool.fileno(), data, offset) < len(data):
            raise failure(errno.ENOSPC)
        first = bisect_left(self._ends, start)
        after = bisect_right(self._starts, end)
        if first < after:  # These ranges overlap or touch the new one, which absorbs them.
            start = min(start, self._starts[first])
            end = max(end, self._ends[after - 1])
        self._starts[first:after] = [start]
        self._ends[first:after] = [end]
        self.end = max(self.end, end)

    def truncate(self, size: int) -> None:
        """Add a change of the size."""
        self.cut = size if self.cut is None else min(self.cut, size)
        self.end = size
        kept = bisect_left(self._starts, size)
        del self._starts[kept:], self._ends[kept:]
        if kept:
            self._ends[-1] = min(self._ends[-1], size)

    def written(self, start: int, end: int) -> bytes:
        """Return bytes within one of the `ranges`."""
        return os.pread(self.spool.fileno(), end - start, start)

    def hides(self, start: int, end: int) -> bool:
        """Return whether the edited file has none of the saved bytes in a range."""
        if self.cut is not None:
            end = min(end, self.cut)
        if end <= start:
            return True
        place = bisect_right(self._starts, start) - 1
        return place >= 0 and self._ends[place] >= end

    def applied_to(self, saved: bytes, start: int, end: int) -> bytes:
        """Return a range of the edited file, given that range of the saved one. Either may end early."""
        if self.cut is not None:
            saved = saved[: max(self.cut - start, 0)]
        content = bytearray(saved.ljust(min(end, self.end) - start, b"\0"))
        for place in range(bisect_right(self._ends, start), bisect_left(self._starts, end)):
            first = max(self._starts[place], start)
            after = min(self._ends[place], end)
            content[first - start : after - start] = self.written(first, after)
        return bytes(content)

    def close(self) -> None:
        """Free the spool."""
        if self._spool is not None:
            self._spools.give_back(self._spool)
            self._spool = None


class PrivateCopy(Edits):
    """All content of a file that was removed while it was open. These edits are never saved."""

    def __init__(self, spools: Spools) -> None:
        super().__init__(spools, math.inf)
        self.truncate(0)


class WrittenRange:
    """One of the ranges of `Edits`, as the `Source` of an upload."""

    def __init__(self, edits: Edits, start: int, end: int) -> None:
        self.size_bytes = end - start
        self.end: Final = end
        self._start: Final = start
        self._edits: Final = edits

    async def read(self, offset: int) -> bytes:
        """See `Source`."""
        start = self._start + offset
        return self._edits.written(start, min(start + _PIECE_BYTES, self.end))
