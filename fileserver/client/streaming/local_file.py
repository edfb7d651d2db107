"""The caller's file object in an upload or a download, whether it is an ordinary one or an async one."""

from __future__ import annotations

import errno
import inspect
import io
import os
import stat
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from mmap import mmap
from typing import Any, Final, Protocol, TypeGuard, TypeVar, cast

from fileserver.client.arguments import Content
from fileserver.client.core.driver import Driver, run
from fileserver.client.core.messages import LONG_BYTES

T = TypeVar("T")
COLLECTED_BYTES_MAX: Final = 64 << 20
"""Programs hold up to this much of a stream in memory, so that it can be sent again if a server fails."""
_TEXT_FILES: Final[type] = io.TextIOBase
_NO_DESCRIPTOR: Final = (AttributeError, OSError, ValueError)
"""What file objects without a descriptor raise when they are asked for one."""


class Readable(Protocol):
    """A file that is open for reading bytes. For an `AsyncClient` it can be an async one."""

    def read(self, size: int, /) -> bytes | Awaitable[bytes]:
        """Return up to ``size`` bytes; none at the end."""


class Writable(Protocol):
    """A file that is open for writing bytes. For an `AsyncClient` it can be an async one."""

    def write(self, data: bytes, /) -> object:
        """Write the bytes, or return how many of them were written."""


def is_pipe(file: Any) -> bool:
    """Return whether a file is a pipe. On Windows, pipes claim to be seekable, and seeking silently does nothing."""
    try:
        return stat.S_ISFIFO(os.fstat(file.fileno()).st_mode)
    except _NO_DESCRIPTOR:
        return False


class ChangeGuard:
    """Notices if a file on disk changes while it is read, so that a mix of two versions is never stored.

    It compares the size and the modification time, so renaming, replacing or deleting the file is no change.
    """

    def __init__(self, file: object) -> None:
        """Note the state of the file, before the first read."""
        self._file: Final[Any] = file
        self._state: Final = self._look()

    def check(self) -> None:
        """Raise OSError if the file has changed. Call this after each read."""
        if self._state is not None and self._look() not in (self._state, None):
            raise OSError(errno.EBUSY, "the file changed while it was being read; try again, or send a copy of it")

    def _look(self) -> tuple[int, int] | None:
        try:
            status = os.fstat(self._file.fileno())
        except _NO_DESCRIPTOR:
            return None
        return (status.st_size, status.st_mtime_ns) if stat.S_ISREG(status.st_mode) else None


class _LocalFile:
    """Operations are written once, as coroutines.

    For an async file they run in the caller's task. For an ordinary file they never suspend, and run wherever the
    driver may block.
    """

    def __init__(self, driver: Driver, file: Any, *, is_async: bool) -> None:
        if is_async and driver.is_blocking:
            raise TypeError(f"{type(file).__name__} is an async file: use an AsyncClient, or a file from open()")
        self._driver: Final = driver
        self._file: Final = file
        self._is_async: Final = is_async

    async def _perform(self, operation: Callable[[], Awaitable[T]]) -> T:
        if self._is_async:
            return await operation()
        return await self._driver.run_blocking(lambda: run(operation()))

    async def _call(self, method: str, *arguments: object) -> Any:
        result = getattr(self._file, method)(*arguments)
        if not inspect.isawaitable(result):
            return result
        if self._is_async:
            return await result
        if inspect.iscoroutine(result):
            result.close()
        raise TypeError(f"{type(self._file).__name__}.{method} returns an awaitable: declare it with `async def`")


class FileReader(_LocalFile):
    """Content from a file's position to its end. All methods raise OSError."""

    def __init__(self, driver: Driver, file: Readable) -> None:
        super().__init__(driver, file, is_async=inspect.iscoroutinefunction(file.read))
        self.size_bytes = 0
        """Set by `measure`."""
        self._start = 0
        self._guard: ChangeGuard | None = None

    async def read_next(self, size_bytes: int) -> bytes:
        """Read ``size_bytes``, or up to the end."""
        return await self._perform(partial(self._read, size_bytes))

    async def measure(self, read_bytes: int) -> bool:
        """Find the size, after the first ``read_bytes``. Return False if the file can be read only once."""
        return await self._perform(partial(self._measure, read_bytes))

    async def read(self, offset: int) -> bytes:
        """Read a piece of measured content: at least one byte, and none beyond its size."""
        return await self._perform(partial(self._read_at, offset, min(LONG_BYTES, self.size_bytes - offset)))

    async def position(self) -> int:
        """Return the file's position; 0 if it has none, like a pipe."""
        if is_pipe(self._file):
            return 0
        try:
            return int(await self._perform(partial(self._call, "tell")))
        except (AttributeError, NotImplementedError, OSError, ValueError):
            return 0

    async def _measure(self, read_bytes: int) -> bool:
        if not (hasattr(self._file, "seekable") and await self._call("seekable")):
            return False
        if is_pipe(self._file):
            return False
        self._start = await self._call("tell") - read_bytes
        await self._call("seek", 0, io.SEEK_END)
        self.size_bytes = await self._call("tell") - self._start
        if self.size_bytes < read_bytes or self._start < 0:  # A device such as /dev/zero, or a truncated file.
            raise OSError(errno.EINVAL, "the size of the file can't be determined, so it wasn't sent")
        return True

    async def _read_at(self, offset: int, size_bytes: int) -> bytes:
        if await self._call("tell") != self._start + offset:
            await self._call("seek", self._start + offset)
        if piece := await self._read(size_bytes):
            return piece
        raise OSError(errno.EIO, f"the file has shrunk to {offset} of {self.size_bytes} bytes while it was being sent")

    async def _read(self, size_bytes: int) -> bytes:
        if self._guard is None:
            if hasattr(self._file, "flush") and hasattr(self._file, "writable") and await self._call("writable"):
                await self._call("flush")  # Otherwise the caller's own last write would reach the disk as a change.
            self._guard = ChangeGuard(self._file)
        pieces: list[bytes] = []
        while size_bytes > 0:  # Pipes and sockets return less at a time.
            piece = await self._call("read", size_bytes)
            if not isinstance(piece, bytes | bytearray):
                kind = type(piece).__name__
                raise TypeError(f"reading the file gave {kind}, not bytes: open it with open(path, 'rb')")
            if not piece:
                break
            pieces.append(bytes(piece))
            size_bytes -= len(piece)
        self._guard.check()
        return b"".join(pieces)


class FileWriter(_LocalFile):
    """The target of a download."""

    def __init__(self, driver: Driver, file: Writable) -> None:
        if not hasattr(file, "write") or issubclass(type(file), _TEXT_FILES):
            raise TypeError(f"expected a file such as open(path, 'wb'), not {type(file).__name__}")
        # The `write` of asyncio's streams isn't async, but only fills a buffer, and no other thread may call it.
        self._needs_drain: Final = inspect.iscoroutinefunction(getattr(file, "drain", None))
        super().__init__(driver, file, is_async=self._needs_drain or inspect.iscoroutinefunction(file.write))

    async def write(self, pieces: Sequence[bytes]) -> None:
        """Write all of the pieces. Raises OSError."""
        await self._perform(partial(self._write, pieces))

    async def _write(self, pieces: Sequence[bytes]) -> None:
        for piece in pieces:
            while piece:  # A file without a buffer may take only a part.
                count = await self._call("write", piece)
                if count is None and isinstance(self._file, io.FileIO):
                    raise BlockingIOError(errno.EAGAIN, "the file is non-blocking and takes no more data")
                piece = piece[count:] if type(count) is int else b""
        if self._needs_drain:
            await self._call("drain")


def is_file(content: object) -> TypeGuard[Readable]:
    """Return whether content is streamed. A memory map can be read too, but is sent whole."""
    return hasattr(content, "read") and not isinstance(content, mmap)


def inline_content(content: Content | Readable) -> Content:
    """Return the content that a command carries itself: none if it is streamed from a file."""
    return b"" if is_file(content) else cast("Content", content)
