"""Writes a zip archive from front to back, without compressing it.

The central directory at its end is collected in a temporary file. `zipfile` would keep it in memory, in objects of
several hundred bytes for each entry.

Source: https://pkware.cachefly.net/webdocs/casestudies/APPNOTE.TXT
"""

from __future__ import annotations

import stat
import time
import zlib
from collections.abc import AsyncIterator, Iterator
from struct import pack
from typing import IO, Final

import attrs

_MAX_16: Final = 0xFFFF
_MAX_32: Final = 0xFFFFFFFF
"""In a field, this means that the number is in the zip64 record."""
_ZIP64_BYTES: Final = _MAX_32
"""From which size on an entry uses zip64. Java 17 can't read a stream that uses it for smaller ones."""
_PLAIN_VERSION: Final = 20
_ZIP64_VERSION: Final = 45
_MADE_ON_UNIX: Final = 3 << 8 | _ZIP64_VERSION
_HAS_DESCRIPTOR: Final = 1 << 3
_IS_UTF8: Final = 1 << 11
_STORED: Final = 0
"""The compression method that leaves content as it is."""
_DOS_FOLDER: Final = 0x10
_DOS_SECONDS: Final = range(315_532_800, 4_354_819_200)
"""The years 1980 to 2107."""
_CHUNK_BYTES: Final = 64 * 1024


@attrs.frozen(slots=True)
class ZipMember:
    """A file or folder in an archive."""

    path: bytes
    size: int
    modified: int
    """In seconds since 1970."""
    mode: int
    """The type and permissions, as in ``st_mode``."""


class ZipWriter:
    """Returns the bytes of an archive, entry by entry."""

    def __init__(self, directory: IO[bytes]) -> None:
        """``directory`` is an empty temporary file."""
        self._directory: Final = directory
        self._offset = self._entries = 0

    def add(self, entry: ZipMember, content: bytes) -> bytes:
        """Return an entry whose content is at hand."""
        crc = zlib.crc32(content)
        record = _local_header(entry, crc, is_streamed=False) + content
        self._register(entry, crc, entry.size, len(record), is_streamed=False)
        return record

    async def add_streamed(self, entry: ZipMember, chunks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        """Yield an entry whose checksum has to follow its content.

        Programs that unpack a stream can find the end of such an entry only if it is deflated. Level 0 just frames it.
        """
        header = _local_header(entry, 0, is_streamed=True)
        yield header
        deflater = zlib.compressobj(0, wbits=-zlib.MAX_WBITS)
        crc = 0
        stored_bytes = 0
        async for chunk in chunks:
            crc = zlib.crc32(chunk, crc)
            stored = deflater.compress(chunk)
            stored_bytes += len(stored)
            yield stored
        rest = deflater.flush()
        stored_bytes += len(rest)
        # The framing can take an entry over the limit after its header has gone. Readers then expect long sizes, too.
        layout = "<4sIQQ" if entry.size >= _ZIP64_BYTES or stored_bytes > _ZIP64_BYTES else "<4sIII"
        descriptor = pack(layout, b"PK\7\x08", crc, stored_bytes, entry.size)
        yield rest + descriptor
        self._register(entry, crc, stored_bytes, len(header) + stored_bytes + len(descriptor), is_streamed=True)

    def _register(self, entry: ZipMember, crc: int, stored_bytes: int, record_bytes: int, *, is_streamed: bool) -> None:
        """Add the entry that has just been written to the central directory."""
        size = entry.size
        offset = self._offset
        extra = _timestamp(entry)
        is_zip64 = max(size, stored_bytes, offset) >= _ZIP64_BYTES
        if is_zip64:
            extra += pack("<HHQQQ", 1, 24, size, stored_bytes, offset)
            size = stored_bytes = offset = _MAX_32
        mode = entry.mode << 16
        if stat.S_ISDIR(entry.mode):
            mode |= _DOS_FOLDER
        self._directory.write(
            pack("<4sH", b"PK\1\2", _MADE_ON_UNIX)
            + _description(entry, is_zip64=is_zip64, is_streamed=is_streamed)
            + pack("<IIIHHHHHII", crc, stored_bytes, size, len(entry.path), len(extra), 0, 0, 0, mode, offset)
            + entry.path
            + extra
        )
        self._offset += record_bytes
        self._entries += 1

    def finish(self) -> Iterator[bytes]:
        """Yield the central directory and the end of the archive."""
        entries = self._entries
        offset = self._offset
        size = self._directory.tell()
        self._directory.seek(0)
        while chunk := self._directory.read(_CHUNK_BYTES):
            yield chunk
        if entries >= _MAX_16 or offset + size >= _ZIP64_BYTES:
            yield pack(
                "<4sQHHIIQQQQ", b"PK\6\6", 44, _MADE_ON_UNIX, _ZIP64_VERSION, 0, 0, entries, entries, size, offset
            )
            yield pack("<4sIQI", b"PK\6\7", 0, offset + size, 1)
            entries = _MAX_16
            offset = _MAX_32
            size = _MAX_32
        yield pack("<4sHHHHIIH", b"PK\5\6", 0, 0, entries, entries, size, offset, 0)


def _local_header(entry: ZipMember, crc: int, *, is_streamed: bool) -> bytes:
    size = 0 if is_streamed else entry.size
    extra = _timestamp(entry)
    is_zip64 = entry.size >= _ZIP64_BYTES
    if is_zip64:
        extra += pack("<HHQQ", 1, 16, size, size)
        size = _MAX_32
    description = _description(entry, is_zip64=is_zip64, is_streamed=is_streamed)
    return b"PK\3\4" + description + pack("<IIIHH", crc, size, size, len(entry.path), len(extra)) + entry.path + extra


def _description(entry: ZipMember, *, is_zip64: bool, is_streamed: bool) -> bytes:
    """Return the fields that both headers begin with. The date has no time zone there, and is given in UTC."""
    seconds = min(max(entry.modified, _DOS_SECONDS[0]), _DOS_SECONDS[-1])
    year, month, day, hour, minute, second, *_ = time.gmtime(seconds)
    flags = _IS_UTF8
    method = _STORED
    if is_streamed:
        flags |= _HAS_DESCRIPTOR
        method = zlib.DEFLATED
    return pack(
        "<5H",
        _ZIP64_VERSION if is_zip64 else _PLAIN_VERSION,
        flags,
        method,
        hour << 11 | minute << 5 | second // 2,
        (year - 1980) << 9 | month << 5 | day,
    )


def _timestamp(entry: ZipMember) -> bytes:
    """Return the extra field with the exact date, which most programs prefer."""
    return pack("<2sHBI", b"UT", 5, 1, entry.modified) if 0 <= entry.modified <= _MAX_32 else b""
