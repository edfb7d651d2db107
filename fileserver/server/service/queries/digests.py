"""Computes :mod:`fileserver.model.digests`, and remembers them, so that an edit costs only its blocks."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from typing import Final, TypeAlias

from fileserver.model.answers import FilePage, LostFile, StreamItem
from fileserver.model.blobs import Extent
from fileserver.model.contents import Content, Piece, pieces_of
from fileserver.model.digests import BLOCK_BYTES, TINY_BYTES_MAX, digest_of
from fileserver.model.files import SOURCE_ATTRIBUTE, File, Name

_REMEMBERED_MAX: Final = 200_000
"""This many blocks have up to 12 GiB, and their digests take 25 MB."""
_STEP_BLOCKS: Final = 16
"""How much is hashed before other connections get their turns."""
Load: TypeAlias = Callable[[Extent], Generator[None, None, list[bytes] | None]]


class Digester:
    """The digests that one server has computed, by the parts of blobs that make up each block."""

    def __init__(self) -> None:
        self._known: Final[dict[bytes, bytes]] = {}

    def describe(
        self, files: list[tuple[Name, File]], load: Load
    ) -> Generator[StreamItem | None, None, list[tuple[Name, File]]]:
        """Yield the files that can't be read. Return the others with the content ``<size> <source> <digests>``."""
        described = []
        for name, file in files:
            digests: bytes | None
            if isinstance(file.content, bytes) and file.size <= BLOCK_BYTES:
                digests = file.content if file.size <= TINY_BYTES_MAX else digest_of(file.content)
            elif (digests := (yield from self._digests(file, load))) is None:
                yield LostFile(name)
                continue
            source = dict(file.attributes).get(SOURCE_ATTRIBUTE, "").encode().replace(b" ", b"")
            content = b"%d %b %b" % (file.size, source, digests)
            described.append((name, File(file.version, file.deadline_us, len(content), content, *file[4:])))
        return described

    def _digests(self, file: File, load: Load) -> Generator[FilePage | None, None, bytes | None]:
        digests = []
        work = 0.0
        for block in _blocks(file.content):
            parts = [digest_of(it) if isinstance(it, bytes) else (*it.blob.id, it.start, it.end) for it in block]
            if file.size <= TINY_BYTES_MAX or (digest := self._known.get(key := digest_of(b"%a" % parts))) is None:
                loaded: list[bytes] = []
                for piece in block:
                    if (more := [piece] if isinstance(piece, bytes) else (yield from load(piece))) is None:
                        return None
                    loaded += more
                if file.size <= TINY_BYTES_MAX:
                    return b"".join(loaded)
                if len(self._known) >= _REMEMBERED_MAX:
                    self._known.clear()
                digest = self._known[key] = digest_of(b"".join(loaded))
                work += 1
            digests.append(digest)
            if (work := work + 0.1) >= _STEP_BLOCKS:  # Looking up a block takes a tenth of the time.
                work = 0
                yield FilePage([], 0)
        return b"".join(digests)


def _blocks(content: Content) -> Iterator[list[Piece]]:
    """Yield the pieces of each block."""
    block: list[Piece] = []
    room = BLOCK_BYTES
    for piece in pieces_of(content):
        start = 0
        while start < len(piece):
            block.append(part := piece[start : start + room])
            start = start + len(part)
            room = room - len(part)
            if not room:
                yield block
                block = []
                room = BLOCK_BYTES
    if block:
        yield block
