"""All system calls of storage, behind one protocol.

Storage never calls ``os`` itself, but gets a :class:`FileSystem`. :class:`OsFileSystem` is the real one.
The lab's ``SimulatedDisk`` keeps files in memory, fails on demand, and loses what wasn't flushed. So every test of
storage can run on either, and a simulator can cut the power between any two calls.

All calls block, and may be made from worker threads. Errors are plain :class:`OSError`; :mod:`raftnode.storage.errors`
says what they mean for the data.
"""

from __future__ import annotations

import contextlib
import enum
import errno
import fcntl
import os
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Protocol

from raftnode import portable
from raftnode.buffers import Chunk, skip_bytes
from raftnode.storage.direct_io import DirectFile, make_direct, make_plain

BUFFERS_MAX = 1024
"""The most buffers that one write accepts (IOV_MAX on Linux and macOS)."""

_STAT_BLOCK_BYTES = 512
_FILLER_BYTES = 1 << 20
_ALLOCATES = hasattr(os, "posix_fallocate")
_CANNOT_FLUSH_DIRECTORY = frozenset(
    {errno.EACCES, errno.EBADF, errno.EINVAL, errno.EISDIR, errno.ENOSYS, errno.ENOTSUP, errno.EOPNOTSUPP}
)
"""How systems say that directories can't be opened or flushed. PostgreSQL ignores these errors, too."""


class OpenMode(enum.Enum):
    """How to open a file."""

    READ = enum.auto()
    """For reading. The file must exist."""
    VERIFY = enum.auto()
    """Like READ, but the content comes from the disk, even if the page cache has an intact copy."""
    WRITE = enum.auto()
    """For reading and writing. The file must exist."""
    CREATE = enum.auto()
    """For reading and writing. The file must not exist."""


class FileSystem(Protocol):
    """What storage needs from the operating system. Every method may raise OSError."""

    def open(self, path: Path, mode: OpenMode) -> int:
        """Open a file and return its handle."""

    def close(self, handle: int) -> None:
        """Close a handle. This doesn't flush anything."""

    def read(self, handle: int, size_bytes: int, offset: int) -> bytes:
        """Return ``size_bytes`` bytes from ``offset`` on; fewer only at the end of the file."""

    def write(self, handle: int, buffers: Sequence[Chunk], offset: int, *, flush: bool) -> int:
        """Write at most BUFFERS_MAX buffers in a row. Return the number of bytes written, which may be fewer.

        With ``flush``, the data and the file's length are on disk afterwards.
        """

    def append(self, handle: int, buffers: Sequence[Chunk], offset: int, *, zeros_after: int = 0) -> None:
        """Write and flush all buffers in a row, to a file that is written from start to end.

        At least ``zeros_after`` bytes after them become zeros (at most ZEROS_AFTER_MAX), and possibly all up to the
        next multiple of BLOCK_BYTES. If this fails, any part may have been written.
        """

    def allocate(self, handle: int, size_bytes: int) -> None:
        """Extend an empty file to ``size_bytes`` zeros, and reserve disk space if possible. This doesn't flush.

        If this fails, any part may have been done.
        """

    def capacity_bytes(self, directory: Path) -> int:
        """Return the size of the file system that has a directory."""

    def take_space(self, handle: int, start: int, size_bytes: int) -> None:
        """Give a file of ``size_bytes`` any content from ``start`` on that occupies disk space. This doesn't flush.

        If this fails, any part may have been done.
        """

    def begin_flush(self, handle: int) -> None:
        """Start writing a file to disk, so that the flushes of several files overlap. This guarantees nothing."""

    def flush(self, handle: int) -> None:
        """Flush the file's contents and length to disk (fdatasync)."""

    def truncate(self, handle: int, size_bytes: int) -> None:
        """Set the file's length, without flushing it."""

    def size(self, handle: int) -> int:
        """Return the file's length in bytes."""

    def rename(self, source: Path, target: Path) -> None:
        """Rename a file, replacing any file with the new name. This doesn't flush."""

    def unlink(self, path: Path) -> None:
        """Remove a file, without flushing the directory."""

    def list_directory(self, path: Path) -> list[str]:
        """Return the names in a directory, in any order."""

    def make_directory(self, path: Path) -> None:
        """Create a directory and its missing parents, and flush them. Do nothing if it exists."""

    def flush_directory(self, path: Path) -> None:
        """Flush all created, changed and removed names in the directory, if the file system can do that."""

    def lock(self, path: Path) -> int:
        """Lock a file exclusively, creating it if necessary. Closing the returned handle unlocks it.

        Raises BlockingIOError if the file is locked already.
        """

    def random_bytes(self, size_bytes: int) -> bytes:
        """Return random bytes that nobody can guess."""


class OsFileSystem:
    """The real file system. Appends bypass the page cache (:mod:`raftnode.storage.direct_io`)."""

    def __init__(self) -> None:
        self._appended: dict[int, DirectFile | None] = {}
        """The files that were appended to, by handle. None if their file system doesn't support direct writes."""
        self._closed: list[DirectFile] = []

    def open(self, path: Path, mode: OpenMode) -> int:
        """See FileSystem."""
        flags = {
            OpenMode.READ: os.O_RDONLY,
            OpenMode.VERIFY: os.O_RDONLY,
            OpenMode.WRITE: os.O_RDWR,
            OpenMode.CREATE: os.O_RDWR | os.O_CREAT | os.O_EXCL,
        }[mode]
        handle = portable.open_without_access_time(path, flags | os.O_CLOEXEC, 0o640)
        if mode is OpenMode.CREATE:
            portable.overwrite_in_place(handle)
        elif mode is OpenMode.VERIFY:
            portable.drop_cached(handle)
        return handle

    def close(self, handle: int) -> None:
        """See FileSystem."""
        if (direct := self._appended.pop(handle, None)) is not None:
            self._closed.append(direct)
        os.close(handle)

    def read(self, handle: int, size_bytes: int, offset: int) -> bytes:
        """See FileSystem."""
        self._end_appending(handle)
        data = os.pread(handle, size_bytes, offset)
        if len(data) == size_bytes or not data:
            return data
        # One call reads at most 2 GiB, and a signal may cut it short.
        pieces = [data]
        got = len(data)
        while got < size_bytes:
            data = os.pread(handle, size_bytes - got, offset + got)
            if not data:
                break
            pieces.append(data)
            got += len(data)
        return b"".join(pieces)

    def write(self, handle: int, buffers: Sequence[Chunk], offset: int, *, flush: bool) -> int:
        """See FileSystem."""
        self._end_appending(handle)
        written = os.pwritev(handle, buffers or [b""], offset)  # macOS rejects an empty list.
        if flush:
            portable.flush_data(handle)
        return written

    def append(self, handle: int, buffers: Sequence[Chunk], offset: int, *, zeros_after: int = 0) -> None:
        """See FileSystem."""
        try:
            direct = self._appended[handle]
        except KeyError:
            direct = self._appended[handle] = make_direct(handle, self._take_closed())
        if direct is not None:
            try:
                direct.append(buffers, offset, zeros_after)
                return
            except OSError as error:
                if error.errno not in (errno.EINVAL, errno.EOPNOTSUPP):
                    raise
            # The system accepted direct mode, but not direct writes, or not flushing ones.
            make_plain(handle)
            self._appended[handle] = None
        write_all(self, handle, [*buffers, bytes(zeros_after)], offset, flush=True)

    def _take_closed(self) -> DirectFile | None:
        try:
            return self._closed.pop()
        except IndexError:  # Asking first would race with other threads.
            return None

    def allocate(self, handle: int, size_bytes: int) -> None:
        """See FileSystem."""
        if _ALLOCATES:
            try:
                portable.allocate(handle, size_bytes)
                return
            except OSError as error:
                if error.errno not in (errno.EOPNOTSUPP, errno.EINVAL):
                    raise
        os.ftruncate(handle, size_bytes)

    def capacity_bytes(self, directory: Path) -> int:
        """See FileSystem."""
        status = os.statvfs(directory)
        return status.f_blocks * status.f_frsize

    def take_space(self, handle: int, start: int, size_bytes: int) -> None:
        """See FileSystem."""
        if _occupies(handle, size_bytes):  # A full XFS refuses to allocate even the blocks that a file has.
            return
        try:
            portable.allocate(handle, size_bytes - start, start)
            if _occupies(handle, size_bytes):  # ZFS only pretends to allocate.
                return
        except OSError as error:
            if error.errno not in (errno.EOPNOTSUPP, errno.EINVAL):
                raise
        filler = os.urandom(min(size_bytes - start, _FILLER_BYTES))  # Compressed zeros would take no space.
        offset = start
        try:
            for offset in range(start, size_bytes, _FILLER_BYTES):
                write_all(self, handle, [filler[: size_bytes - offset]], offset, flush=False)
        except OSError:
            os.ftruncate(handle, offset)
            raise

    def _end_appending(self, handle: int) -> None:
        """Leave direct mode, in which other calls than appends don't work."""
        if self._appended.get(handle) is not None:
            del self._appended[handle]
            make_plain(handle)

    def begin_flush(self, handle: int) -> None:
        """See FileSystem."""
        portable.drop_cached(handle)  # Linux starts to write the dirty pages, and keeps them.

    def flush(self, handle: int) -> None:
        """See FileSystem."""
        portable.flush_data(handle)

    def truncate(self, handle: int, size_bytes: int) -> None:
        """See FileSystem."""
        os.ftruncate(handle, size_bytes)

    def size(self, handle: int) -> int:
        """See FileSystem."""
        return os.fstat(handle).st_size

    def rename(self, source: Path, target: Path) -> None:
        """See FileSystem."""
        os.rename(source, target)

    def unlink(self, path: Path) -> None:
        """See FileSystem."""
        os.unlink(path)

    def list_directory(self, path: Path) -> list[str]:
        """See FileSystem."""
        return os.listdir(path)

    def make_directory(self, path: Path) -> None:
        """See FileSystem."""
        if path.is_dir():
            return
        self.make_directory(path.parent)
        # Another process may create it at the same moment.
        with contextlib.suppress(FileExistsError):
            path.mkdir(mode=0o750)
        self.flush_directory(path.parent)

    def flush_directory(self, path: Path) -> None:
        """See FileSystem."""
        try:
            handle = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
            try:
                portable.flush(handle)
            finally:
                os.close(handle)
        except OSError as error:
            if error.errno not in _CANNOT_FLUSH_DIRECTORY:
                raise

    def lock(self, path: Path) -> int:
        """See FileSystem."""
        handle = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o640)
        try:
            fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BaseException:
            os.close(handle)
            raise
        return handle

    def random_bytes(self, size_bytes: int) -> bytes:
        """See FileSystem."""
        return os.urandom(size_bytes)


class VerifyingFileSystem(OsFileSystem):
    """Reads every file from the disk, for programs that look for damage."""

    def open(self, path: Path, mode: OpenMode) -> int:
        """See FileSystem."""
        return super().open(path, OpenMode.VERIFY if mode is OpenMode.READ else mode)


def _occupies(handle: int, size_bytes: int) -> bool:
    """Return True if a file surely has this much content and space. Compressing file systems understate the space."""
    status = os.fstat(handle)
    return min(status.st_size, status.st_blocks * _STAT_BLOCK_BYTES) >= size_bytes


@contextlib.contextmanager
def opened(filesystem: FileSystem, path: Path, mode: OpenMode = OpenMode.READ) -> Iterator[int]:
    """Yield the handle of a file, and close it afterwards. Raises OSError."""
    handle = filesystem.open(path, mode)
    try:
        yield handle
    finally:
        filesystem.close(handle)


def open_or_create(filesystem: FileSystem, path: Path) -> int:
    """Open a file for writing, and create it if it is missing. Raises OSError."""
    try:
        return filesystem.open(path, OpenMode.WRITE)
    except FileNotFoundError:
        return filesystem.open(path, OpenMode.CREATE)


def write_all(filesystem: FileSystem, handle: int, buffers: Sequence[Chunk], offset: int, *, flush: bool) -> None:
    """Write all buffers, in as few calls as possible. With ``flush``, each call flushes what it wrote.

    Raises OSError; any part may have been written then.
    """
    size_bytes = sum(map(len, buffers))
    written = filesystem.write(handle, buffers[:BUFFERS_MAX], offset, flush=flush)
    while written < size_bytes:
        buffers = skip_bytes(buffers, written)
        size_bytes -= written
        offset += written
        written = filesystem.write(handle, buffers[:BUFFERS_MAX], offset, flush=flush)
