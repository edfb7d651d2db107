"""Appends to a file while bypassing the page cache.

A log is written once, flushed at once, and rarely read again. Through the page cache, each write is copied into cold
pages and then written back. With direct I/O (``O_DIRECT``) the disk reads our own buffer, which stays warm. This saves
processor time with every flushed write, and more with bigger ones.

Direct writes need whole blocks from aligned memory. So an append also rewrites the beginning of its first block, and
pads its last block with zeros. Rewriting is safe: a torn write leaves each sector either old or new, and the earlier
bytes are the same in both.

On ext4 and XFS, a direct write can flush itself (``RWF_DSYNC``), which is faster. Other file systems may accept that
flag without flushing anything, such as 9p, and FUSE in direct-I/O mode. There, ``fdatasync`` follows.

If the operating system or file system doesn't support direct I/O, :class:`~raftnode.storage.filesystem.OsFileSystem`
makes ordinary writes instead.
"""

from __future__ import annotations

import errno
import fcntl
import mmap
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from raftnode import portable
from raftnode.buffers import Chunk

BLOCK_BYTES: Final = 4096
"""Offsets and lengths are multiples of this. File systems with bigger blocks refuse that, and get ordinary writes."""
BUFFER_BYTES: Final = 5 << 20
"""A larger append takes several writes, and may wait for a flush after each. Only the used part takes memory."""
_FLAG: Final[int] = getattr(os, "O_DIRECT", 0)
_ZEROS: Final = bytes(2 * BLOCK_BYTES)
_FLUSHING_WRITE: Final[int] = getattr(os, "RWF_DSYNC", 0)
"""Some builds of Python don't have it, such as those of conda-forge."""
_FLUSHING_FILE_SYSTEMS: Final = ("ext4", "xfs")
ZEROS_AFTER_MAX: Final = BLOCK_BYTES
"""The most zeros that an append can be asked to write after its data."""


class DirectFile:
    """An open file in direct mode, made by :func:`make_direct`. Use it in one thread at a time."""

    __slots__ = ("_buffer", "_device", "_end", "_handle", "_write_flags")

    def __init__(self, handle: int) -> None:
        self._buffer = memoryview(mmap.mmap(-1, BUFFER_BYTES + ZEROS_AFTER_MAX, flags=mmap.MAP_PRIVATE))
        self._device: int | None = None
        self.use_for(handle)

    def use_for(self, handle: int) -> None:
        """Go on with another file, which is in direct mode."""
        self._handle = handle
        if (device := os.fstat(handle).st_dev) != self._device:
            self._device = device
            self._write_flags = _FLUSHING_WRITE if _file_system(handle) in _FLUSHING_FILE_SYSTEMS else 0
        self._end: int | None = None
        """Where the last append ended, if the buffer starts with the contents of that block. Otherwise None."""

    def append(self, buffers: Sequence[Chunk], offset: int, zeros_after: int) -> None:
        """Write and flush the buffers in a row, then at least ``zeros_after`` zeros, up to the end of a block.

        Raises OSError; any part may have been written then.
        """
        start = offset - offset % BLOCK_BYTES
        if offset != self._end:
            self._read_block(start, offset - start)
        self._end = None
        buffer = self._buffer
        filled = offset - start
        for data in buffers:
            view = memoryview(data)
            while view.nbytes > BUFFER_BYTES - filled:
                taken = BUFFER_BYTES - filled
                buffer[filled:BUFFER_BYTES] = view[:taken]
                self._write(BUFFER_BYTES, start)
                start += BUFFER_BYTES
                view = view[taken:]
                filled = 0
            end = filled + view.nbytes
            buffer[filled:end] = view
            filled = end
        written_end = filled + zeros_after
        written_end += -written_end % BLOCK_BYTES
        if written_end:
            buffer[filled:written_end] = _ZEROS[: written_end - filled]
            self._write(written_end, start)
        if not self._write_flags:
            portable.flush_data(self._handle)
        kept_bytes = filled % BLOCK_BYTES
        if kept_bytes:
            buffer[:kept_bytes] = buffer[filled - kept_bytes : filled]
        self._end = start + filled

    def _read_block(self, start: int, wanted_bytes: int) -> None:
        """Read a block's first ``wanted_bytes`` into the start of the buffer."""
        got = os.preadv(self._handle, [self._buffer[:BLOCK_BYTES]], start) if wanted_bytes else 0
        if got < wanted_bytes:
            self._buffer[got:wanted_bytes] = _ZEROS[: wanted_bytes - got]

    def _write(self, size_bytes: int, start: int) -> None:
        """Write whole blocks from the start of the buffer."""
        written = os.pwritev(self._handle, [self._buffer[:size_bytes]], start, self._write_flags)
        while written < size_bytes:
            # A direct write can only continue at the start of a block.
            written -= written % BLOCK_BYTES
            more = os.pwritev(self._handle, [self._buffer[written:size_bytes]], start + written, self._write_flags)
            if more < BLOCK_BYTES:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            written += more


def make_direct(handle: int, closed: DirectFile | None = None) -> DirectFile | None:
    """Put an open file into direct mode. Return None if that isn't possible.

    A ``closed`` one is reused, since touching a new buffer costs more than copying into it.
    """
    if not _FLAG:
        return None
    try:
        fcntl.fcntl(handle, fcntl.F_SETFL, fcntl.fcntl(handle, fcntl.F_GETFL) | _FLAG)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
        return None
    if closed is None:
        return DirectFile(handle)
    closed.use_for(handle)
    return closed


def _file_system(handle: int) -> str:
    """Return the type of the file system that an open file is on, or "" if that can't be found out."""
    try:
        details = Path(f"/proc/self/fdinfo/{handle}").read_text(encoding="ascii").split()
        mount = details[details.index("mnt_id:") + 1]
        for line in Path("/proc/self/mountinfo").read_bytes().splitlines():
            if line.split()[0].decode() == mount:
                return line.partition(b" - ")[2].split()[0].decode()
    except (OSError, ValueError):
        pass
    return ""


def make_plain(handle: int) -> None:
    """Take an open file out of direct mode."""
    fcntl.fcntl(handle, fcntl.F_SETFL, fcntl.fcntl(handle, fcntl.F_GETFL) & ~_FLAG)
