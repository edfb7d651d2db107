"""The format of backup files.

A backup is the reply to ``backup`` (format 1), to ``export-all`` (format 2, which adds dates and attributes), to
``salvage-all`` (format 3, which adds rules and kept versions) or to ``salvage-all 1`` (format 4, which adds identities
and the dates of renames), cut into blocks that are protected by checksums::

    quintet backup FORMAT (LF)
    size of the data (4 bytes, big-endian) | data | SHA-256 of the whole file up to here
    ...
    0 | SHA-256 of the whole file up to here

A file whose content was lost has only a line ``LOST <name>``, as in the reply to ``salvage``.

A changed, missing or misplaced byte is noticed in its block. The last 32 bytes are what
``head -c -32 FILE | sha256sum`` shows.
"""

from __future__ import annotations

import io
from hashlib import sha256
from typing import Any, BinaryIO, Final

from fileserver.model.settings import ALL_SETTINGS_BYTES_MAX

_FIRST_WORDS: Final = b"quintet backup "
_FORMAT_1: Final = _FIRST_WORDS + b"1\n"
_FORMAT_2: Final = _FIRST_WORDS + b"2\n"
_FORMAT_3: Final = _FIRST_WORDS + b"3\n"
_FORMAT_4: Final = _FIRST_WORDS + b"4\n"
_BLOCK_BYTES: Final = 1024 * 1024
_BLOCK_BYTES_MAX: Final = ALL_SETTINGS_BYTES_MAX + _BLOCK_BYTES
"""Earlier releases wrote all settings into one block, although they can read only blocks of 4 MiB."""
_SIZE_BYTES: Final = 4


class BadBackup(Exception):
    """The file isn't a complete and undamaged backup."""


class ArchiveWriter:
    """Writes a backup file."""

    def __init__(
        self, file: BinaryIO, *, has_details: bool = False, has_rules: bool = False, has_origins: bool = False
    ) -> None:
        self._file: Final = file
        self._digest: Final = sha256()
        self._pieces: list[bytes] = []
        self._size_bytes = 0
        self._write_through(
            _FORMAT_4 if has_origins else _FORMAT_3 if has_rules else _FORMAT_2 if has_details else _FORMAT_1
        )

    def write(self, data: bytes) -> None:
        """Add data of any size."""
        for start in range(0, len(data), _BLOCK_BYTES):
            self._pieces.append(piece := data[start : start + _BLOCK_BYTES])
            self._size_bytes += len(piece)
            if self._size_bytes >= _BLOCK_BYTES:
                self._end_block()

    def finish(self) -> None:
        """Write what is left, and the empty block at the end."""
        if self._size_bytes:
            self._end_block()
        self._end_block()

    def _end_block(self) -> None:
        self._write_through(self._size_bytes.to_bytes(_SIZE_BYTES, "big"))
        self._write_through(b"".join(self._pieces))
        self._write_through(self._digest.digest())
        self._pieces = []
        self._size_bytes = 0

    def _write_through(self, data: bytes) -> None:
        self._file.write(data)
        self._digest.update(data)


class ArchiveReader(io.RawIOBase):
    """The data in a backup file, as a file. Reading raises BadBackup if a checksum is wrong or the end is missing."""

    def __init__(self, file: BinaryIO) -> None:
        """Read the first line of the file."""
        self._file: Final = file
        self._digest: Final = sha256()
        self._block = memoryview(b"")
        self._has_ended = False
        self._offset = len(_FORMAT_1)
        """The number of bytes that were read. A pipe has no position."""
        self.checksum = b""
        """The checksum of the whole file, once it has been read."""
        first_line = file.read(len(_FORMAT_1))
        if not first_line.startswith(_FIRST_WORDS):
            raise BadBackup("it isn't a backup made by fs backup")
        if first_line not in (_FORMAT_1, _FORMAT_2, _FORMAT_3, _FORMAT_4):
            raise BadBackup("it was made by a newer version of this program, which is needed to read it")
        self._digest.update(first_line)

    def readable(self) -> bool:
        """Return True; the buffer asks for it."""
        return True

    def readinto(self, buffer: Any) -> int:
        """Read some of the data."""
        if not self._block and not self._has_ended:
            self._next_block()
        count = min(len(buffer), len(self._block))
        buffer[:count] = self._block[:count]
        self._block = self._block[count:]
        return count

    def _next_block(self) -> None:
        start = self._offset
        size_bytes = int.from_bytes(self._read(_SIZE_BYTES), "big")
        if size_bytes > _BLOCK_BYTES_MAX:
            raise BadBackup(f"it is damaged at byte {start}")
        block = self._read(size_bytes)
        checksum = self._digest.digest()
        if self._read(len(checksum)) != checksum:
            raise BadBackup(f"it is damaged between byte {start} and byte {self._offset}")
        self._block = memoryview(block)
        if not size_bytes:
            self._has_ended = True
            self.checksum = checksum
            if self._file.read(1):
                raise BadBackup(f"there is more data after its end, at byte {self._offset}")

    def _read(self, size_bytes: int) -> bytes:
        data = self._file.read(size_bytes)
        self._offset += len(data)
        if len(data) < size_bytes:
            raise BadBackup(f"it is incomplete: it ends at byte {self._offset}")
        self._digest.update(data)
        return data
