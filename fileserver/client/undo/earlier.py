"""Reads the earlier versions that only the history has.

An undo's own changes push older ones out of the history, together with the content that its later batches need. So an
undo with several batches saves that content before its first change.

The history's limit doesn't bound that content, because the past of a renamed or appended file shares its bytes with a
current file. So `worth_saving` sets a budget. A gateway's temporary files may be on its server's own disk.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Sequence
from contextlib import contextmanager, suppress
from io import SEEK_END
from tempfile import SpooledTemporaryFile
from typing import IO, Final, NamedTuple

from fileserver.client.errors import ClientError
from fileserver.client.reverting import Streamer
from fileserver.client.session import Reply, Session, expect, status_in
from fileserver.model.answers import Excerpt
from fileserver.model.content.contents import PIECE_BYTES, bytes_of, content_of
from fileserver.model.files import VERSION_MAX, File, Name
from fileserver.model.keeping.undo import Reversal
from fileserver.model.queries import GetStatus, ReadRange

_IN_MEMORY_BYTES: Final = 16 << 20
_SPARE_BYTES: Final = 256 << 20
"""How much more than the history's own size an undo saves."""


@contextmanager
def new_spool() -> Iterator[IO[bytes]]:
    """Yield a temporary file, which has no name and so can't be left behind."""
    spool = SpooledTemporaryFile(_IN_MEMORY_BYTES)  # noqa: SIM115 - closing needs care
    try:
        yield spool
    finally:
        _close(spool)


def _close(spool: IO[bytes]) -> None:
    with suppress(OSError):  # On a full disk, closing tries again to write the buffer.
        spool.close()


def read_of(reversal: Reversal) -> ReadRange:
    """Return the query for the version that a file returns to."""
    return ReadRange(reversal.name, 0, VERSION_MAX, reversal.earlier, with_details=True, with_flags=True)


async def worth_saving(session: Streamer, uploaded: Sequence[Reversal], moved: Container[Name]) -> set[Name]:
    """Return the files whose earlier versions fit into the budget. Those that may have no other copy come first."""
    left_bytes = _SPARE_BYTES
    if sum(each.uploaded_bytes for each in uploaded) > left_bytes:
        left_bytes += status_in(await session.call(GetStatus())).space.history_bytes
    chosen = set()
    for each in sorted(uploaded, key=lambda each: (each.name in moved, bool(each.current), each.uploaded_bytes)):
        if each.uploaded_bytes <= left_bytes:
            chosen.add(each.name)
            left_bytes -= each.uploaded_bytes
    return chosen


class _Saved(NamedTuple):
    file: File
    """The version without its content."""
    offset: int


class EarlierVersions:
    """The versions that an undo uploads. Those that haven't been saved come from the server."""

    def __init__(self, session: Streamer, spool: IO[bytes]) -> None:
        self._session: Final = session
        self._spool: Final = spool
        self._saved: Final[dict[Name, _Saved]] = {}

    async def save(self, reversals: Sequence[Reversal]) -> None:
        """Save versions that fit into memory together. Raises OSError if the spool can't take them."""
        for reversal, file in zip(reversals, await self.read_all(reversals), strict=True):
            offset = self._spool.seek(0, SEEK_END)
            self._spool.write(bytes_of(file.content))
            self._add(reversal.name, file, offset)

    async def save_large(self, reversal: Reversal) -> None:
        """Save one version in constant memory. Raises OSError if the spool can't take it."""
        offset = self._spool.seek(0, SEEK_END)
        with await self._session.download(read_of(reversal)) as download:
            file = expect(Excerpt, download.item).file
            while piece := await download.read():
                self._spool.write(piece)
        self._add(reversal.name, file, offset)

    def _add(self, name: Name, file: File, offset: int) -> None:
        self._spool.flush()
        self._saved[name] = _Saved(file._replace(content=b""), offset)

    def forget_saved(self) -> None:
        """Free the spool's space, and read all versions from the server. A failed write may have damaged the spool."""
        self._saved.clear()
        _close(self._spool)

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
