"""The file that keeps the reading of the cluster clock while a server is down.

It is written every second or so without a flush. So it is only a hint: after a power cut it may be older than the log,
or missing. The term of the log's last entry is saved with it, to tell whether the reading fits the log.

A second hint may follow: the term and the index of a committed entry. It has a checksum of its own, and releases that
don't know it leave it alone. However old it gets, it stays true.
"""

from __future__ import annotations

import contextlib
import struct
from pathlib import Path
from zlib import crc32

from raftnode.storage.bad_blocks import read_if_possible
from raftnode.storage.errors import DiskFailed, DiskHealth
from raftnode.storage.filesystem import FileSystem, open_or_create, opened, write_all
from statemachine.interface.events import NO_ENTRY, EntryId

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
    if reading := _decode(data):
        return reading
    if len(data) == _EARLIER_READING.size:
        clock_us, check = _EARLIER_READING.unpack(data)
        if check == crc32(_EARLIER_CHECKED.pack(clock_us)):
            return clock_us, None
    return NO_READING


def read_commit(filesystem: FileSystem, directory: Path) -> EntryId:
    """Return the committed entry that the file names, or NO_ENTRY. Raises OSError."""
    with opened(filesystem, directory / CLOCK_NAME) as handle:
        data = read_if_possible(filesystem, handle, _READING.size, _READING.size) or b""
    return EntryId(*(_decode(data) or NO_ENTRY))


def _encode(first: int, second: int) -> bytes:
    return _READING.pack(first, second, crc32(_CHECKED.pack(first, second)))


def _decode(data: bytes) -> tuple[int, int] | None:
    if len(data) != _READING.size:
        return None
    first, second, check = _READING.unpack(data)
    return (first, second) if check == crc32(_CHECKED.pack(first, second)) else None


class ClockFile:
    """Writes the clock file, which is created when it is first needed."""

    def __init__(self, filesystem: FileSystem, directory: Path, health: DiskHealth) -> None:
        self._filesystem = filesystem
        self._path = directory / CLOCK_NAME
        self._health = health
        self._handle: int | None = None

    def save(self, clock_us: int, term: int, commit: EntryId | None) -> None:
        """Write a reading without flushing it. Ignore a full disk. Raises DiskFailed."""
        self._health.require()
        data = _encode(clock_us, term)
        if commit is not None:
            data += _encode(*commit)
        try:
            if self._handle is None:
                self._handle = open_or_create(self._filesystem, self._path)
            write_all(self._filesystem, self._handle, [data], 0, flush=False)
        except OSError as error:
            failure = self._health.error_for("writing", self._path, error)
            if isinstance(failure, DiskFailed):
                raise failure from error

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
