"""Computes :mod:`fileserver.model.content.digests`, and remembers them, so that an edit costs only its blocks."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from typing import Final, TypeAlias

from fileserver.model.answers import FilePage, LostFile, StreamItem
from fileserver.model.content.blobs import Extent
from fileserver.model.content.contents import Content, Piece, pieces_of
from fileserver.model.content.digests import BLOCK_BYTES, TINY_BYTES_MAX, digest_of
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
            if file.size <= TINY_BYTES_MAX:  # Such content stands in for its own digest.
                return (yield from _load_block(block, load))
            parts = [digest_of(it) if isinstance(it, bytes) else (*it.blob.id, it.start, it.end) for it in block]
            key = digest_of(b"%a" % parts)
            digest = self._known.get(key)
            if digest is None:
                data = yield from _load_block(block, load)
                if data is None:
                    return None
                if len(self._known) >= _REMEMBERED_MAX:
                    self._known.clear()
                digest = digest_of(data)
                self._known[key] = digest
                work += 1
            digests.append(digest)
            work += 0.1  # Looking up a block takes a tenth of the time.
            if work >= _STEP_BLOCKS:
                work = 0
                yield FilePage([], 0)
        return b"".join(digests)


def _load_block(block: list[Piece], load: Load) -> Generator[None, None, bytes | None]:
    """Return the bytes of a block, or None if some of them can't be read."""
    loaded = []
    for piece in block:
        if isinstance(piece, bytes):
            loaded.append(piece)
            continue
        more = yield from load(piece)
        if more is None:
            return None
        loaded += more
    return b"".join(loaded)


def _blocks(content: Content) -> Iterator[list[Piece]]:
    """Yield the pieces of each block."""
    block: list[Piece] = []
    room = BLOCK_BYTES
    for piece in pieces_of(content):
        start = 0
        while start < len(piece):
            part = piece[start : start + room]
            block.append(part)
            start += len(part)
            room -= len(part)
            if not room:
                yield block
                block = []
                room = BLOCK_BYTES
    if block:
        yield block
