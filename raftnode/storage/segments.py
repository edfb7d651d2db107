"""The files of the log: names, sizes, creation and recycling.

A file that has a segment's name always has a complete header on disk: it is written and flushed under a temporary name
first, and then renamed. So a crash never leaves a half-made segment, and temporary files are removed at the next start.

Flushing a write over existing blocks takes half as long as flushing one that makes the file longer, because the file
system's metadata doesn't change. So segments are prepared before they are needed, in one of three ways:

* A segment that the log no longer needs is recycled (:class:`SpareSegments`).
* Otherwise a new file is filled with zeros.
* If saves are big, writing zeros first would keep the disk twice as busy. Then the new file's space is only reserved.

On a full disk, segments come from the reserve instead (:mod:`raftnode.storage.reserve`).

Sizes double from SIZE_BYTES_MIN to SIZE_BYTES_MAX, so that a small cluster needs little disk space.
"""

from __future__ import annotations

import re
import threading
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import attrs

from raftnode.buffers import Chunk
from raftnode.storage.filesystem import FileSystem, OpenMode
from raftnode.storage.log_format import FRAME_HEAD_BYTES
from raftnode.storage.reserve import Reserve

SIZE_BYTES_MIN = 256 * 1024
SIZE_BYTES_MAX = 16 * 1024 * 1024
SPARES_MAX = 4
"""How many segments are kept for reuse."""
TEMPORARY_NAME = "log-next.tmp"
_FILL_BYTES = 128 * 1024
"""How many zeros are written at once. Other flushes on the same disk have to wait for them."""
_NAME = re.compile(r"log-([0-9]{16})\.seg")


@attrs.define
class Segment:
    """A segment of the log."""

    number: int
    path: Path
    size_bytes: int
    """The offset after its last frame. Not kept up to date for the segment that is being written."""
    end_index: int
    """All entries in it that still count have lower indexes."""


@attrs.frozen(slots=True)
class Blank:
    """A flushed file with space for a whole segment, ready to become one."""

    handle: int
    path: Path
    size_bytes: int
    is_reused: bool = False
    """Whether it is a recycled segment, which still has its old contents."""
    is_from_reserve: bool = False
    """Whether it has arbitrary contents, but no entries."""


def segment_path(directory: Path, number: int) -> Path:
    """Return the path of a segment."""
    return directory / f"log-{number:016d}.seg"


def segment_number(name: str) -> int | None:
    """Return the number in a segment's file name, or None for other files."""
    match = _NAME.fullmatch(name)
    return int(match[1]) if match else None


def next_size_bytes(size_bytes: int) -> int:
    """Return the size of the segment after one of ``size_bytes``."""
    return min(max(2 * size_bytes, SIZE_BYTES_MIN), SIZE_BYTES_MAX)


def make_blank(filesystem: FileSystem, directory: Path, size_bytes: int, *, write_zeros: bool = True) -> Blank:
    """Create a file with space for a segment. Raises OSError, and then tries to remove the file."""
    path = directory / TEMPORARY_NAME
    handle = filesystem.open(path, OpenMode.CREATE)
    try:
        if write_zeros:
            _write_zeros(filesystem, handle, size_bytes)
        else:
            filesystem.allocate(handle, size_bytes)
            filesystem.flush(handle)
    except OSError:
        discard(filesystem, Blank(handle, path, size_bytes))
        raise
    return Blank(handle, path, size_bytes)


def take_blank(filesystem: FileSystem, directory: Path, reserve: Reserve) -> Blank | None:
    """Return a file of the reserve, or None. Raises OSError."""
    path = directory / TEMPORARY_NAME
    if not reserve.take_for_segment(path):
        return None
    handle = filesystem.open(path, OpenMode.WRITE)
    blank = Blank(handle, path, filesystem.size(handle), is_from_reserve=True)
    try:
        filesystem.flush(handle)
    except OSError:
        discard(filesystem, blank)
        raise
    return blank


def _write_zeros(filesystem: FileSystem, handle: int, size_bytes: int) -> None:
    """Fill a file, flushing it piece by piece so that other flushes never wait long."""
    zeros = bytes(min(size_bytes, _FILL_BYTES))
    for offset in range(0, size_bytes, _FILL_BYTES):
        piece = memoryview(zeros)[: size_bytes - offset]
        filesystem.append(handle, [piece], offset)


def discard(filesystem: FileSystem, blank: Blank) -> None:
    """Remove a blank that isn't needed. Raises OSError."""
    filesystem.close(blank.handle)
    _remove(filesystem, blank.path)


def _remove(filesystem: FileSystem, path: Path) -> None:
    with suppress(FileNotFoundError):  # Somebody else has deleted it.
        filesystem.unlink(path)


def write_blank(filesystem: FileSystem, blank: Blank, buffers: Sequence[Chunk]) -> None:
    """Write and flush the beginning of a segment. Raises OSError; the blank can still be used then."""
    end = sum(map(len, buffers))
    filesystem.append(blank.handle, buffers, 0, zeros_after=end_zeros(end, blank.size_bytes))


def end_zeros(end: int, capacity_bytes: int) -> int:
    """Return how many zeros have to follow the log's end so that no old frame can be taken for the next one."""
    room_bytes = capacity_bytes - end
    return FRAME_HEAD_BYTES if room_bytes >= FRAME_HEAD_BYTES else max(room_bytes, 0)


class SpareSegments:
    """Segments that the log no longer needs, kept to be recycled. May be used from any thread.

    Old frames in a recycled file can't be mistaken for new ones: they have another salt and lower sequence numbers, and
    zeros after the last new frame mark the log's end.
    """

    def __init__(self, filesystem: FileSystem, directory: Path) -> None:
        """Start with none; those of an earlier run are removed when storage is opened."""
        self._filesystem = filesystem
        self._directory = directory
        self._paths: deque[Path] = deque()
        """Oldest first."""
        self.first_number = 0
        """Earlier segments are removed instead of kept."""
        self._lock = threading.Lock()

    def keep(self, segment: Path) -> None:
        """Take a segment out of the log. Keep at most SPARES_MAX. Raises OSError, and the segment stays then."""
        with self._lock:
            if (segment_number(segment.name) or 0) < self.first_number:
                _remove(self._filesystem, segment)
                return
            path = segment.with_suffix(".tmp")
            try:
                self._filesystem.rename(segment, path)
            except FileNotFoundError:
                return
            self._paths.append(path)
            if len(self._paths) > SPARES_MAX:
                _remove(self._filesystem, self._paths.popleft())

    def take(self, size_bytes: int) -> Blank | None:
        """Return a file of at least ``size_bytes``, or None. Remove smaller ones. Raises OSError."""
        with self._lock:
            while self._paths:
                path = self._paths.popleft()
                try:
                    handle = self._filesystem.open(path, OpenMode.WRITE)
                except FileNotFoundError:
                    continue
                try:
                    length_bytes = self._filesystem.size(handle)
                    if length_bytes >= size_bytes:
                        # Otherwise a crash could bring back the file's old name, with the new segment's contents.
                        self._filesystem.flush_directory(self._directory)
                        return Blank(handle, path, length_bytes, is_reused=True)
                except OSError:
                    self._filesystem.close(handle)
                    raise
                self._filesystem.close(handle)
                _remove(self._filesystem, path)
        return None

    def remove_all(self) -> None:
        """Free their disk space. Raises OSError."""
        with self._lock:
            while self._paths:
                _remove(self._filesystem, self._paths.popleft())
