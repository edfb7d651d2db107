"""The format of backup files.

A backup is the reply to ``salvage-all``, cut into blocks that are protected by checksums::

    quintet backup FORMAT (LF)
    size of the data (4 bytes, big-endian) | data | SHA-256 of the whole file up to here
    ...
    0 | SHA-256 of the whole file up to here

A file whose content was lost has only a line ``LOST <name>``.

Backups are written in format 5, whose fields have names. The earlier formats are still read: 1 has files, users and
quotas, 2 adds dates and attributes, 3 rules and kept versions, and 4 identities and the dates of renames.

A changed, missing or misplaced byte is noticed in its block, and no later block can be verified then. The last 32 bytes
are what ``head -c -32 FILE | sha256sum`` shows. Since format 4, an index follows the dump, so that the rest of a
damaged file can still be verified (:mod:`~fileserver.backup.record_index`).
"""

from __future__ import annotations

from collections.abc import Iterator
from hashlib import sha256
from typing import BinaryIO, Final

from fileserver.model.commands import ALL_SETTINGS_BYTES_MAX
from fileserver.model.content.contents import PIECE_BYTES

_FIRST_WORDS: Final = b"quintet backup "
_FIRST_LINES: Final = {number: _FIRST_WORDS + b"%d\n" % number for number in (1, 2, 3, 4, 5)}
BLOCK_BYTES: Final = 1024 * 1024
_BLOCK_BYTES_MAX: Final = ALL_SETTINGS_BYTES_MAX + BLOCK_BYTES
"""Earlier releases wrote all settings into one block, although they can read only blocks of 4 MiB."""
SIZE_BYTES: Final = 4
CHECKSUM_BYTES: Final = 32
FRAME_BYTES: Final = SIZE_BYTES + CHECKSUM_BYTES
FIRST_LINE_BYTES: Final = len(_FIRST_LINES[1])


class BadBackup(Exception):
    """The file isn't a complete and undamaged backup."""


class NewerBackup(BadBackup):
    """The backup has a field that this release doesn't know. The text names the release that does."""


class ArchiveWriter:
    """Writes a backup file."""

    def __init__(self, file: BinaryIO, format_number: int = max(_FIRST_LINES)) -> None:
        self._file: Final = file
        self._digest: Final = sha256()
        self._block: Final = bytearray()
        self.data_bytes = 0
        self._write_through(_FIRST_LINES[format_number])

    def write(self, data: bytes | bytearray) -> None:
        """Add data of any size."""
        self.data_bytes += len(data)
        start = 0
        while start < len(data):
            end = start + BLOCK_BYTES - len(self._block)
            self._block.extend(data[start:end])
            if len(self._block) == BLOCK_BYTES:
                self._end_block()
            start = end

    def begin_block(self) -> None:
        """Put further data into a new block."""
        if self._block:
            self._end_block()

    def finish(self) -> None:
        """Write what is left, and the empty block at the end."""
        self.begin_block()
        self._end_block()

    def _end_block(self) -> None:
        self._write_through(len(self._block).to_bytes(SIZE_BYTES, "big"))
        self._write_through(bytes(self._block))
        self._write_through(self._digest.digest())
        self._block.clear()

    def _write_through(self, data: bytes) -> None:
        self._file.write(data)
        self._digest.update(data)


class ArchiveReader:
    """Reads a backup file."""

    def __init__(self, file: BinaryIO) -> None:
        """Read the first line of the file."""
        first_line = file.read(FIRST_LINE_BYTES)
        if not first_line.startswith(_FIRST_WORDS):
            raise BadBackup("it isn't a backup made by fs backup")
        if first_line not in _FIRST_LINES.values():
            raise BadBackup("it was made by a newer version of this program, which is needed to read it")
        self._file: Final = file
        self._digest: Final = sha256(first_line)
        self._offset = len(first_line)
        """The number of bytes that were read. A pipe has no position."""
        self.checksum = b""
        """The checksum of the last intact block; in the end, that of the whole file."""
        self.damage = ""
        """Where the first wrong checksum is."""
        self.block_sizes: Final[list[int]] = []
        self.intact_blocks = 0

    def pieces(self, *, passes_damage: bool = False) -> Iterator[bytes]:
        """Yield the data. Raises BadBackup if the end is missing or, without ``passes_damage``, a checksum is wrong."""
        while True:
            start = self._offset
            size_bytes = int.from_bytes(self._read(SIZE_BYTES), "big")
            if size_bytes > _BLOCK_BYTES_MAX:
                raise BadBackup(f"it is damaged at byte {start}")
            block = self._read(size_bytes)
            checksum = self._digest.digest()
            if self._read(len(checksum)) == checksum:
                self.checksum = checksum
                self.intact_blocks += 1
            elif not self.damage:
                self.damage = f"it is damaged between byte {start} and byte {self._offset}"
                if not passes_damage:
                    raise BadBackup(self.damage)
            self.block_sizes.append(size_bytes)
            if not block:
                break
            yield from (block[at : at + PIECE_BYTES] for at in range(0, size_bytes, PIECE_BYTES))
        if self._file.read(1):
            raise BadBackup(f"there is more data after its end, at byte {self._offset}")

    def _read(self, size_bytes: int) -> bytes:
        data = self._file.read(size_bytes)
        self._offset += len(data)
        if len(data) < size_bytes:
            raise BadBackup(f"it is incomplete: it ends at byte {self._offset}")
        self._digest.update(data)
        return data
