"""Streams the content of a request from a file object, or that of a reply to one, in constant memory."""

from __future__ import annotations

import errno
import io
from functools import partial
from typing import Any, Final, Protocol, runtime_checkable

from fileserver.client.core.call import Call
from fileserver.client.core.driver import Driver
from fileserver.client.core.messages import LONG_BYTES, Reply, expect
from fileserver.client.core.session import Session
from fileserver.client.core.uploads import uploading
from fileserver.client.errors import ProtocolError, VersionError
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
    run_blocking = session.driver.run_blocking
    piece = await run_blocking(partial(_read, file, LONG_BYTES))
    if len(piece) < LONG_BYTES:
        return await session.call(Proposal((replace(command, content=piece),)))
    if getattr(file, "seekable", bool)():
        call = Call(Proposal((command,)))
        call.source = await run_blocking(partial(_FileSource, session.driver, file, len(piece)))
        call.is_long = True
        return await session.perform(call)
    async with uploading(session, (command,), None, looks_first=True) as only_attempt:
        while piece:
            await only_attempt.send(piece)
            piece = await run_blocking(partial(_read, file, PIECE_BYTES))
        try:
            return await only_attempt.commit()
        except VersionError as error:  # Only transactions name the file.
            raise VersionError(error.version) from None


class _FileSource:
    """Content in a file that can be read again for each attempt."""

    def __init__(self, driver: Driver, file: Any, read_bytes: int) -> None:
        """Find the size, which can block. The first ``read_bytes`` of the content have been read."""
        self._driver: Final = driver
        self._file: Final[io.BufferedIOBase] = file
        self._start: Final = self._file.tell() - read_bytes
        self._file.seek(0, io.SEEK_END)
        self.size_bytes = self._file.tell() - self._start
        if self.size_bytes < read_bytes or self._start < 0:  # A device such as /dev/zero, or a truncated file.
            raise OSError(errno.EINVAL, "the size of the file can't be determined, so it wasn't sent")

    async def read(self, offset: int) -> bytes:
        """Return the next piece. Raises OSError."""
        return await self._driver.run_blocking(partial(self._read_at, offset))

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
