"""Reads the log and the snapshots of a running server back from the disk, a piece at a time, to find damage.

A file may be removed or recycled during a check, which then fails. So an error means damage only if the file is still
in use afterwards (:meth:`raftnode.storage.storage.Storage.files`).
"""

from __future__ import annotations

from collections.abc import Generator
from pathlib import Path
from typing import Final, TypeAlias

import attrs

from raftnode.storage.errors import LogCorrupt
from raftnode.storage.filesystem import FileSystem, OpenMode, opened
from raftnode.storage.log_format import (
    CHECKED_FROM,
    FRAME_HEAD,
    FRAME_HEAD_BYTES,
    FRAME_MAGIC,
    HEADER_BYTES,
    BadHeader,
    OtherVersion,
    SegmentHeader,
    decode_header,
)
from raftnode.storage.snapshots import last_entry_of, read_chunks

PIECE_BYTES: Final = 256 << 10
"""About how much one step reads. Checking small frames holds the interpreter's lock, so steps have to be short."""

Steps: TypeAlias = Generator[int, None, None]
"""Each step blocks, and yields how many bytes it has read. Raises Corrupt, OSError."""


@attrs.frozen(slots=True)
class Damage:
    """A file that is corrupt, truncated or missing."""

    path: Path
    why: str
    is_repaired: bool = False

    def __str__(self) -> str:
        """Describe it for an operator."""
        return f"{self.path} is damaged: {self.why}"


@attrs.frozen(slots=True)
class WrittenSegment:
    """The part of a segment that has been flushed."""

    path: Path
    number: int
    size_bytes: int
    end_index: int | None
    """All its entries that still count have lower indexes. None for the segment that is being written."""

    def check(self, filesystem: FileSystem) -> Steps:
        """Check the header and every frame."""
        with opened(filesystem, self.path, OpenMode.VERIFY) as handle:
            header = self._decode_header(filesystem.read(handle, HEADER_BYTES, 0))
            if filesystem.size(handle) < self.size_bytes:
                raise LogCorrupt(self.path, filesystem.size(handle), f"it ends before offset {self.size_bytes}")
            frames = _Frames(self.path, header)
            while frames.offset < self.size_bytes:
                wanted_bytes = min(PIECE_BYTES, self.size_bytes - frames.offset)
                frames.feed(filesystem.read(handle, wanted_bytes, frames.offset))
                yield wanted_bytes
            frames.finish()

    def _decode_header(self, data: bytes) -> SegmentHeader:
        try:
            header = decode_header(data)
        except (BadHeader, OtherVersion) as error:
            raise LogCorrupt(self.path, 0, str(error)) from error
        if header.number != self.number:
            raise LogCorrupt(self.path, 0, f"its header is that of segment {header.number}")
        return header


@attrs.frozen(slots=True)
class WrittenSnapshot:
    """A snapshot that is kept."""

    path: Path
    cluster_hash: bytes

    def check(self, filesystem: FileSystem) -> Steps:
        """Check the header, the footer and every chunk."""
        read_bytes = 0
        with opened(filesystem, self.path, OpenMode.VERIFY) as handle:
            for chunk in read_chunks(filesystem, handle, self.path, self.cluster_hash, last_entry_of(self.path)):
                read_bytes += len(chunk)
                if read_bytes >= PIECE_BYTES:
                    yield read_bytes
                    read_bytes = 0


WrittenFile: TypeAlias = WrittenSegment | WrittenSnapshot


class _Frames:
    """Checks a segment's frames, which may be far larger than the pieces that are read."""

    def __init__(self, path: Path, header: SegmentHeader) -> None:
        self.offset = HEADER_BYTES
        """Where the next piece has to begin."""
        self._path = path
        self._header = header
        self._frame_start = self._frame_end = HEADER_BYTES
        self._expected = self._computed = header.chain
        """The current frame's ``check``, and the checksum of as much as has been read of it."""

    def feed(self, piece: bytes) -> None:
        """Check the next piece, except for a head that is cut off at its end. Raises LogCorrupt."""
        rest = memoryview(piece)
        start = self.offset
        while rest:
            if self.offset == self._frame_end:
                if len(rest) < FRAME_HEAD_BYTES:
                    break
                self._begin_frame(rest)
                rest = rest[CHECKED_FROM:]
            part = rest[: self._frame_end - self.offset]
            self._computed = self._header.checksum(part, self._computed)
            self.offset += len(part)
            rest = rest[len(part) :]
            if self.offset == self._frame_end and self._computed != self._expected:
                raise self._invalid()
        if self.offset == start:
            raise self._invalid()

    def finish(self) -> None:
        """Raise LogCorrupt unless the last piece ended with a frame."""
        if self.offset != self._frame_end:
            raise self._invalid()

    def _begin_frame(self, data: memoryview) -> None:
        magic, check, _, previous, body_bytes, *_ = FRAME_HEAD.unpack_from(data)
        self._frame_start = self.offset
        if magic != FRAME_MAGIC or previous != self._expected:
            raise self._invalid()
        self._frame_end = self.offset + FRAME_HEAD_BYTES + body_bytes
        self._expected = check
        self._computed = self._header.salt
        self.offset += CHECKED_FROM

    def _invalid(self) -> LogCorrupt:
        return LogCorrupt(self._path, self._frame_start, "a frame that was written there is no longer valid")
