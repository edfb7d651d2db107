"""Streams the content of a request from a file object, or that of a reply to one, in constant memory."""

from __future__ import annotations

import errno
import io
from functools import partial
from typing import Final, Protocol, runtime_checkable

from fileserver.client.core.call import Call
from fileserver.client.core.driver import Driver
from fileserver.client.core.messages import LONG_BYTES, Reply, expect
from fileserver.client.core.session import Session
from fileserver.client.errors import ProtocolError
from fileserver.model.answers import Contents, Excerpt
from fileserver.model.commands import Append, Cas, Proposal, Write
from fileserver.model.contents import bytes_of
from fileserver.model.files import File
from fileserver.model.queries import Read, ReadRange
from fileserver.model.values import replace
from fileserver.protocol.reply_parser import Item, Streamed

PIECE_BYTES: Final = 1 << 20
_TEXT_FILES: Final[type] = io.TextIOBase


@runtime_checkable
class Readable(Protocol):
    """A file that is open for reading bytes."""

    def read(self, size: int, /) -> bytes:
        """Return up to ``size`` bytes; none at the end."""


class Writable(Protocol):
    """A file that is open for writing bytes."""

    def write(self, data: bytes, /) -> object:
        """Write the bytes, or return how many of them were written."""


async def upload(session: Session, command: Write | Cas | Append, file: Readable) -> Reply:
    """Send a command with the content of a file, from its position to its end."""
    source = _FileSource(session.driver)
    try:
        if (content := await source.open(file)) is not None:
            return await session.call(Proposal((replace(command, content=content),)))
        call = Call(Proposal((command,)))
        call.source, call.is_long = source, True
        return await session.perform(call)
    finally:
        source.close()


class _FileSource:
    """Content in a file. A pipe is copied to a temporary file: the size is sent first, and a retry needs it again."""

    _file: io.BufferedIOBase

    def __init__(self, driver: Driver) -> None:
        self.size_bytes = 0
        self._driver: Final = driver
        self._start = 0
        self._is_temporary = False

    async def open(self, file: Readable) -> bytes | None:
        """Return the content if it is small. Otherwise prepare to read it."""
        run_blocking = self._driver.run_blocking
        piece = await run_blocking(partial(_read, file, LONG_BYTES))
        if len(piece) < LONG_BYTES:
            return piece
        if getattr(file, "seekable", bool)():
            self._file = file  # type: ignore[assignment]
            self._start = await run_blocking(self._file.tell) - len(piece)
        else:
            from tempfile import TemporaryFile  # noqa: PLC0415 - it takes time, and few need it

            self._file, self._is_temporary = TemporaryFile(), True  # noqa: SIM115 - `close` closes it
            while piece:  # A piece at a time, so that a cancellation ends this.
                await run_blocking(partial(self._file.write, piece))
                piece = await run_blocking(partial(_read, file, PIECE_BYTES))
        self.size_bytes = await run_blocking(self._find_end) - self._start
        if self.size_bytes < LONG_BYTES:  # A device such as /dev/zero, or a file that was truncated.
            raise OSError(errno.EINVAL, "the size of the file can't be determined, so it wasn't sent")
        return None

    async def read(self, offset: int) -> bytes:
        """Return the next piece. Raises OSError."""
        return await self._driver.run_blocking(partial(self._read_at, offset))

    def close(self) -> None:
        """Remove the temporary file, if there is one."""
        if self._is_temporary:
            self._file.close()

    def _find_end(self) -> int:
        self._file.seek(0, io.SEEK_END)
        return self._file.tell()

    def _read_at(self, offset: int) -> bytes:
        if self._file.tell() != self._start + offset:
            self._file.seek(self._start + offset)
        if piece := _read(self._file, min(PIECE_BYTES, self.size_bytes - offset)):
            return piece
        raise OSError(errno.EIO, f"the file has shrunk to {offset} of {self.size_bytes} bytes while it was being sent")


def _read(file: Readable, size_bytes: int) -> bytes:
    """Read this much, or up to the end. Pipes and sockets return less at a time."""
    pieces: list[bytes] = []
    while size_bytes:
        piece: object = file.read(size_bytes)
        if not isinstance(piece, bytes | bytearray):
            raise TypeError(f"reading the file gave {type(piece).__name__}, not bytes: open it with open(path, 'rb')")
        if not piece:
            break
        pieces.append(bytes(piece))
        size_bytes -= len(piece)
    return b"".join(pieces)


async def download(session: Session, query: Read, file: Writable) -> File:
    """Write a file's content to a file object, and return the rest of what is known about it."""
    if not hasattr(file, "write") or issubclass(type(file), _TEXT_FILES):
        raise TypeError(f"expected a file such as open(path, 'wb'), not {type(file).__name__}")
    sink = _FileSink(session.driver, query, file)
    await session.perform(sink.call)
    await sink.flush()
    assert sink.metadata is not None, "the sink has had the reply"
    return sink.metadata


class _FileSink:
    """Writes content while it arrives. If a server fails, the next attempt asks for the rest of the same version."""

    def __init__(self, driver: Driver, query: Read, file: Writable) -> None:
        self.call: Final = Call(query)
        self.call.sink = self._take
        self.metadata: File | None = None
        self._driver: Final = driver
        self._name: Final = query.name
        self._file: Final = file
        self._received_bytes = 0
        self._pieces: list[bytes] = []
        self._written_bytes = 0

    async def flush(self) -> None:
        """Write what has been received."""
        pieces, self._pieces, self._written_bytes = self._pieces, [], self._received_bytes
        await self._driver.run_blocking(partial(self._write, pieces))

    async def _take(self, item: Item) -> None:
        answer = item.item if isinstance(item, Streamed) else item
        if isinstance(answer, Contents) and self.metadata is None:
            self.metadata, piece = answer.file, bytes_of(answer.file.content)
        elif isinstance(answer, Excerpt):
            piece = bytes_of(answer.content)
        else:
            piece = expect(bytes, answer)
        if self.metadata is None:
            raise ProtocolError(f"expected Contents as the reply, got {type(answer).__name__}")
        self._pieces.append(piece)
        self._received_bytes += len(piece)
        left_bytes = self.metadata.size - self._received_bytes
        self.call.request = ReadRange(self._name, self._received_bytes, left_bytes, self.metadata.version)
        if self._received_bytes - self._written_bytes >= PIECE_BYTES:
            await self.flush()

    def _write(self, pieces: list[bytes]) -> None:
        for piece in pieces:
            while piece:  # A file without a buffer may take only a part.
                count = self._file.write(piece)
                piece = piece[count:] if isinstance(count, int) else b""
