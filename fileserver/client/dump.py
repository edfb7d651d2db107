"""Streams files with their content, as they all were at one instant."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from io import BytesIO
from typing import Final

from fileserver.client.arguments import AnyName, encode_prefix
from fileserver.client.forks import OriginalProcess
from fileserver.client.results import FileInfo, described
from fileserver.client.session import Download, Session, expect, run
from fileserver.client.streaming.single_reader import SingleReader
from fileserver.model import queries
from fileserver.model.answers import DumpHead, FilePage
from fileserver.model.content.contents import bytes_of
from fileserver.model.files import File, Name
from fileserver.protocol.reply_parser import End

_INTERRUPTED: Final = "this dump was interrupted and may have lost content: call dump() again for a new one"


class _Files:
    """A dump for both clients. It raises NotAppliedError if its server fails: no other one has the same instant."""

    def __init__(self, session: Session, prefix: AnyName) -> None:
        self.version = 0
        """The cluster's latest version at that instant. A watch ``after`` it has all later changes."""
        self._session: Final = session
        self._prefix: Final = encode_prefix(prefix)
        self._download: Download | None = None
        self._page: Iterator[tuple[Name, File]] = iter(())
        self._piece = BytesIO()
        """What has arrived of the current file, but hasn't been read."""
        self._origin = OriginalProcess()
        self._reader: Final = SingleReader(session.driver, "dump")
        self._is_interrupted = False
        """Stays True after a step that didn't finish, and so may have dropped some bytes."""

    async def _open(self) -> None:
        if self.version or self._download is not None:
            raise RuntimeError("a dump can be opened only once: call dump() again for a new one")
        self._origin = OriginalProcess()
        self._download = await self._session.download(queries.Dump(self._prefix, with_details=True))
        self.version = expect(DumpHead, self._download.item).version

    def _close(self) -> None:
        self._opened().close()
        self._download = None

    def _opened(self) -> Download:
        if self._download is None:
            raise RuntimeError("this dump isn't open: use it inside its `with` block")
        return self._download

    @contextmanager
    def _step(self, *, can_recover: bool) -> Iterator[Download]:
        download = self._opened()
        self._origin.check("dump")
        with self._reader:
            if self._is_interrupted and not can_recover:
                raise RuntimeError(_INTERRUPTED)
            self._is_interrupted = True
            yield download
            self._is_interrupted = False

    async def _next(self) -> FileInfo | None:
        # A cancellation affects only the current file. A signal can also strike between the socket and the parser.
        with self._step(can_recover=not self._session.driver.is_blocking) as download:
            return await self._next_file(download)

    async def _read(self, size: int | None) -> bytes:
        with self._step(can_recover=False) as download:
            return await self._read_content(download, size)

    async def _next_file(self, download: Download) -> FileInfo | None:
        self._piece = BytesIO()
        while (named := next(self._page, None)) is None:
            if isinstance(download.item, End) or isinstance(await download.receive(), End):
                return None
            self._page = iter(expect(FilePage, download.item).files)
        name, file = named
        self._piece = BytesIO(bytes_of(file.content))
        return described(name, file)

    async def _read_content(self, download: Download, size: int | None) -> bytes:
        left_bytes = sys.maxsize if size is None or size < 0 else size
        pieces = []
        while True:
            piece = self._piece.read(left_bytes)
            pieces.append(piece)
            left_bytes -= len(piece)
            if not left_bytes:
                break
            received = await download.read()
            if not received:
                break
            self._piece = BytesIO(received)
        return b"".join(pieces)


class Dump(_Files, Iterator[FileInfo]):
    """An iterator over files, by path. It is also a binary file that has the content of the current one."""

    def __enter__(self) -> Dump:
        run(self._open())
        return self

    def __exit__(self, *_: object) -> None:
        self._close()

    def __next__(self) -> FileInfo:
        if (file := run(self._next())) is None:
            raise StopIteration
        return file

    def read(self, size: int | None = -1, /) -> bytes:
        """Return ``size`` bytes of the current file, by default all that is left; fewer only at its end."""
        return run(self._read(size))


class AsyncDump(_Files):
    """A `Dump` for ``async with`` and ``async for``."""

    async def __aenter__(self) -> AsyncDump:
        await self._open()
        return self

    async def __aexit__(self, *_: object) -> None:
        self._close()

    def __aiter__(self) -> AsyncDump:
        return self

    async def __anext__(self) -> FileInfo:
        if (file := await self._next()) is None:
            raise StopAsyncIteration
        return file

    async def read(self, size: int | None = -1, /) -> bytes:
        """Return bytes of the current file, as `Dump.read` does."""
        return await self._read(size)
