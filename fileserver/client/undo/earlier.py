"""Reads the earlier versions that only the history has.

An undo's own changes push older ones out of the history, together with the content that its later batches need. So an
undo with several batches saves that content before its first change. The spool has the format of a tar archive, and
gets a name if an interruption could lose what has been pushed out; see `Undo.endangered`.

The history's limit doesn't bound that content, because the past of a renamed or appended file shares its bytes with a
current file. If it can't all be saved, the undo is refused, since it might destroy versions that it still needs.
"""

from __future__ import annotations

import errno
import math
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from io import SEEK_END
from tempfile import SpooledTemporaryFile, gettempdir
from typing import IO, Final, NamedTuple

from fileserver.client.errors import BadRequestError, ClientError
from fileserver.client.file_revert import Streamer
from fileserver.client.session import Reply, Session, expect
from fileserver.client.undo.archive import header_for, padding_for
from fileserver.model.answers import Excerpt
from fileserver.model.content.contents import PIECE_BYTES, bytes_of, content_of
from fileserver.model.files import VERSION_MAX, File, Name
from fileserver.model.keeping.undo import Reversal
from fileserver.model.queries import ReadRange

_IN_MEMORY_BYTES: Final = 16 << 20
_FREE_BYTES_PER_SAVED_BYTE: Final = 2
"""An undo leaves half of the free space alone, since a gateway's temporary files may be on its server's own disk."""


@contextmanager
def new_spool() -> Iterator[IO[bytes]]:
    """Yield a temporary file, which has no name and so can't be left behind."""
    spool = SpooledTemporaryFile(_IN_MEMORY_BYTES)  # noqa: SIM115 - closing needs care
    try:
        yield spool
    finally:
        with suppress(OSError):  # On a full disk, closing tries again to write the buffer.
            spool.close()


@contextmanager
def needing_space(size_bytes: int) -> Iterator[None]:
    """Raise BadRequestError if the temporary directory can't spare the bytes, or if the block fails to save them."""
    with explaining_full_disk(size_bytes):
        free_bytes = shutil.disk_usage(gettempdir()).free if size_bytes > _IN_MEMORY_BYTES else math.inf
        if free_bytes < size_bytes * _FREE_BYTES_PER_SAVED_BYTE:
            raise OSError(errno.ENOSPC, "too little space is free")
        yield


@contextmanager
def explaining_full_disk(size_bytes: int) -> Iterator[None]:
    """Raise BadRequestError if the block fails to write to the temporary directory."""
    try:
        yield
    except OSError as error:
        needed_bytes = size_bytes * _FREE_BYTES_PER_SAVED_BYTE
        raise BadRequestError(
            f"this undo can't save the earlier content in a temporary file ({error.strerror}): "
            f"run it on the command line, with a TMPDIR that has {math.ceil(needed_bytes / 2**20):,} MiB free"
        ) from None


def read_of(reversal: Reversal) -> ReadRange:
    """Return the query for the version that a file returns to."""
    return ReadRange(reversal.name, 0, VERSION_MAX, reversal.earlier, with_details=True, with_flags=True)


class _Saved(NamedTuple):
    file: File
    """The version without its content."""
    offset: int


class EarlierVersions:
    """The versions that an undo uploads. Those that haven't been saved come from the server."""

    def __init__(self, session: Streamer, spool: IO[bytes], entries: Mapping[Name, str]) -> None:
        self._session: Final = session
        self._spool: Final = spool
        self._entries: Final = entries
        self._saved: Final[dict[Name, _Saved]] = {}

    async def save(self, reversals: Sequence[Reversal]) -> None:
        """Save versions that fit into memory together. Raises OSError if the spool can't take them."""
        for reversal, file in zip(reversals, await self.read_all(reversals), strict=True):
            offset = self._begin(reversal.name, file)
            self._spool.write(bytes_of(file.content))
            self._add(reversal.name, file, offset)

    async def save_large(self, reversal: Reversal) -> None:
        """Save one version in constant memory. Raises OSError if the spool can't take it."""
        with await self._session.download(read_of(reversal)) as download:
            file = expect(Excerpt, download.item).file
            offset = self._begin(reversal.name, file)
            while piece := await download.read():
                self._spool.write(piece)
        self._add(reversal.name, file, offset)

    def _begin(self, name: Name, file: File) -> int:
        """Write a version's header, and return the offset of its content."""
        self._spool.seek(0, SEEK_END)
        self._spool.write(header_for(self._entries[name], file))
        return self._spool.tell()

    def _add(self, name: Name, file: File, offset: int) -> None:
        self._spool.write(padding_for(file.size))
        self._spool.flush()
        self._saved[name] = _Saved(file._replace(content=b""), offset)

    def saved_file(self, name: Name) -> File | None:
        """Return a saved version without its content; None if it hasn't been saved."""
        saved = self._saved.get(name)
        return None if saved is None else saved.file

    def saved_pieces(self, name: Name) -> Iterator[bytes]:
        """Yield the content of a saved version."""
        file, offset = self._saved[name]
        for start in range(0, file.size, PIECE_BYTES):
            self._spool.seek(offset + start)
            yield self._spool.read(min(PIECE_BYTES, file.size - start))

    async def read_all(self, reversals: Sequence[Reversal]) -> list[File]:
        """Return versions with their content."""
        unsaved = [each for each in reversals if each.name not in self._saved]
        files = {}
        for reversal, reply in zip(unsaved, await self._ask_all([*map(read_of, unsaved)]), strict=True):
            excerpt = expect(Excerpt, reply)
            files[reversal.name] = excerpt.file._replace(content=excerpt.content)
        return [files.get(each.name) or self._load(each.name) for each in reversals]

    def _load(self, name: Name) -> File:
        return self._saved[name].file._replace(content=content_of([*self.saved_pieces(name)]))

    async def _ask_all(self, queries: Sequence[ReadRange]) -> list[Reply]:
        if not isinstance(self._session, Session):
            return [await self._session.call(query) for query in queries]
        replies = []
        for outcome in await self._session.ask_all(queries):
            if isinstance(outcome, ClientError):
                raise outcome
            replies.append(outcome)
        return replies
