"""The index at the end of a backup file, which confines damage to the records that it hits.

A record is a file or a kept version with its content, or a line ``LOST``. The checksums of the blocks form a chain, so
they verify nothing after the first damage. The index has independent checksums. It follows the dump's ``END``, where
earlier releases stop parsing::

    a copy of the dump's head
    for each record: its size | CRC-32 of its first line | CRC-32 of all of it
    footer: a mark | size of the dump | size of the head | size of the index | CRC-32 of the index

The index and the footer each begin a block, and all other blocks are full. So the footer locates every byte, even if
the size field of a block is corrupt.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from struct import Struct
from typing import BinaryIO, Final, NamedTuple
from zlib import crc32

from fileserver.backup.archive import CHECKSUM_BYTES, FIRST_LINE_BYTES, FRAME_BYTES, ArchiveWriter
from fileserver.backup.block_view import BlockView
from fileserver.protocol.replies import END

_MARK: Final = b"index 1\n"
_ENTRY: Final = Struct(">QII")
_FOOTER: Final = Struct(">8sQQQI")


class IndexWriter:
    """Writes the records of a dump, and then their index."""

    def __init__(self, archive: ArchiveWriter, head: bytes) -> None:
        """Write the head of the dump."""
        self._archive: Final = archive
        self._head_bytes: Final = len(head)
        self._index: Final = bytearray(head)
        archive.write(head)

    def write_record(self, pieces: Iterable[bytes]) -> None:
        """Write a record whose first piece contains its whole first line."""
        size_bytes = line_crc = crc = 0
        for piece in pieces:
            if not size_bytes:
                line_crc = crc32(piece[: piece.index(b"\n") + 1])
            size_bytes += len(piece)
            crc = crc32(piece, crc)
            self._archive.write(piece)
        self._index.extend(_ENTRY.pack(size_bytes, line_crc, crc))

    def write_index(self) -> None:
        """Append the index to the complete dump."""
        footer = _FOOTER.pack(_MARK, self._archive.data_bytes, self._head_bytes, len(self._index), crc32(self._index))
        for part in self._index, footer:
            self._archive.begin_block()
            self._archive.write(part)


class Index(NamedTuple):
    """An intact index."""

    dump: BlockView
    head: bytes
    entries: Iterator[tuple[int, int, int]]


def read_index(file: BinaryIO, start: int) -> Index | None:
    """Return the index of the backup that begins at ``start``; None if it is missing or corrupt."""
    footer_at = file.seek(0, os.SEEK_END) - FRAME_BYTES - CHECKSUM_BYTES - _FOOTER.size
    if footer_at < start:
        return None
    file.seek(footer_at)
    mark, dump_bytes, head_bytes, index_bytes, crc = _FOOTER.unpack(file.read(_FOOTER.size))
    if mark != _MARK or dump_bytes + index_bytes > footer_at:
        return None
    dump = BlockView.of_full_blocks(file, start + FIRST_LINE_BYTES, dump_bytes)
    index = BlockView.of_full_blocks(file, dump.end_in_file, index_bytes).read(0, index_bytes)
    entries = index[head_bytes:]
    if crc32(index) != crc or len(entries) % _ENTRY.size:
        return None
    record_bytes = sum(size_bytes for size_bytes, _, _ in _ENTRY.iter_unpack(entries))
    if head_bytes + record_bytes + len(END) != dump_bytes:  # The CRC doesn't cover the footer.
        return None
    return Index(dump, index[:head_bytes], _ENTRY.iter_unpack(entries))
