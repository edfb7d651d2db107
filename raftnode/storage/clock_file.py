"""The file that keeps the reading of the cluster clock while a server is down.

It is written every second or so without a flush. So it is only a hint: after a power cut it may be older than the log,
or missing. The term of the log's last entry is saved with it, to tell whether the reading fits the log.
"""

from __future__ import annotations

import contextlib
import struct
from pathlib import Path
from zlib import crc32

from raftnode.storage.bad_blocks import read_if_possible
from raftnode.storage.errors import DiskFailed, DiskHealth
from raftnode.storage.filesystem import FileSystem, OpenMode, opened, write_all

CLOCK_NAME = "clock"
NO_READING = (0, None)
_READING = struct.Struct("<QQI4x")
_CHECKED = struct.Struct("<QQ")
_EARLIER_READING = struct.Struct("<QI4x")
_EARLIER_CHECKED = struct.Struct("<Q")


def read_clock(filesystem: FileSystem, directory: Path) -> tuple[int, int | None]:
    """Return the clock in microseconds and the term, or NO_READING if the file is damaged. Raises OSError.

    Earlier versions didn't save the term; it is None then.
    """
    with opened(filesystem, directory / CLOCK_NAME) as handle:
        data = read_if_possible(filesystem, handle, _READING.size, 0) or b""
    if len(data) == _READING.size:
        clock_us, term, check = _READING.unpack(data)
        if check == crc32(_CHECKED.pack(clock_us, term)):
            return clock_us, term
    elif len(data) == _EARLIER_READING.size:
        clock_us, check = _EARLIER_READING.unpack(data)
        if check == crc32(_EARLIER_CHECKED.pack(clock_us)):
            return clock_us, None
    return NO_READING


class ClockFile:
    """Writes the clock file, which is created when it is first needed."""

    def __init__(self, filesystem: FileSystem, directory: Path, health: DiskHealth) -> None:
        self._filesystem = filesystem
        self._path = directory / CLOCK_NAME
        self._health = health
        self._handle: int | None = None

    def save(self, clock_us: int, term: int) -> None:
        """Write a reading without flushing it. Ignore a full disk. Raises DiskFailed."""
        self._health.require()
        data = _READING.pack(clock_us, term, crc32(_CHECKED.pack(clock_us, term)))
        try:
            if self._handle is None:
                self._handle = self._open()
            write_all(self._filesystem, self._handle, [data], 0, flush=False)
        except OSError as error:
            failure = self._health.error_for("writing", self._path, error)
            if isinstance(failure, DiskFailed):
                raise failure from error

    def _open(self) -> int:
        try:
            return self._filesystem.open(self._path, OpenMode.WRITE)
        except FileNotFoundError:
            return self._filesystem.open(self._path, OpenMode.CREATE)

    def reopen(self) -> bool:
        """Let the next reading create the file again. Return whether any reading has been saved."""
        was_open = self._handle is not None
        self.close()
        self._handle = None
        return was_open

    def close(self) -> None:
        """Close the file."""
        if self._handle is not None:
            with contextlib.suppress(OSError):
                self._filesystem.close(self._handle)
