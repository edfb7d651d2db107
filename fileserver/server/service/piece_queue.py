"""Cuts the content of a proposal's commands into the pieces of a staging, however it arrives."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Final, NamedTuple, TypeAlias

from fileserver.model.commands import Append, Cas, Command, Extend, ImportFile, Prepend, PutPart, Write, content_in
from fileserver.model.contents import PIECE_BYTES, loaded_pieces
from fileserver.model.values import replace

FileCommand: TypeAlias = Write | Cas | Append | Extend | Prepend | PutPart | ImportFile
"""The commands whose content becomes part of a file. The store has to read that of the others."""
_SHORT_CHUNK_BYTES: Final = 4096
"""Shorter chunks are joined at once: a list of single bytes would take many times their size."""


class QueuedPiece(NamedTuple):
    """A piece that waits to be staged."""

    data: bytes
    command: FileCommand | None = None
    """The command whose large content it belongs to, without that content. None if the piece must not be sealed."""
    size: int = 0
    """How large that content is at least."""
    is_last: bool = False
    """Whether that content ends with it."""


def without_content(command: Command) -> Command:
    """Return a command with empty content."""
    return replace(command, content=b"") if content_in(command) else command


class PieceQueue:
    """Large content is cut into pieces of exactly `PIECE_BYTES`, which become the blocks of blobs without a copy.

    Small content shares pieces. The content of the last command can grow until `end_content`.
    """

    def __init__(self) -> None:
        self.pieces: Final[deque[QueuedPiece]] = deque()
        self.sizes: Final[list[int]] = []
        """How much content each command has."""
        self.sealable_bytes = 0
        """The size of all pieces so far that can be sealed."""
        self.loose_bytes = 0
        """The size of the others."""
        self._command: FileCommand | None = None
        self._announced_size = 0
        self._chunks: list[bytes] = []  # The next piece. It waits here until it is known whether it is the last one.
        self._chunks_bytes = 0

    @property
    def missing_bytes(self) -> int:
        """How much would complete a piece."""
        return PIECE_BYTES - self._chunks_bytes % PIECE_BYTES

    def add_commands(self, commands: Sequence[Command], announced_bytes: int = 0) -> None:
        """Add the content of the commands that are new. The last command is about to get ``announced_bytes`` more."""
        for command in commands[len(self.sizes) :]:
            self.end_content()
            self.sizes.append(0)
            emptied = without_content(command)
            self._command, self._announced_size = emptied if isinstance(emptied, FileCommand) else None, 0
            for piece in loaded_pieces(content_in(command)):
                self.add(piece)
        self._announced_size = self.sizes[-1] + announced_bytes

    def add(self, data: bytes) -> None:
        """Add to the content of the last command."""
        self.sizes[-1] += len(data)
        start = 0
        while start < len(data):
            if self._chunks_bytes == PIECE_BYTES:
                self._cut(is_last=False)
            chunk = data[start : start + self.missing_bytes]
            start += len(chunk)
            self._chunks_bytes += len(chunk)
            if self._chunks and len(self._chunks[-1]) < _SHORT_CHUNK_BYTES:
                chunk = self._chunks.pop() + chunk
            self._chunks.append(chunk)

    def end_content(self) -> None:
        """Queue the rest of the last command's content."""
        if self._chunks:
            self._cut(is_last=True)

    def clear(self) -> None:
        """Drop all content."""
        self.pieces.clear()
        self._chunks, self._chunks_bytes = [], 0

    def _cut(self, *, is_last: bool) -> None:
        data, pieces, size = b"".join(self._chunks), self.pieces, self.sizes[-1]
        self._chunks, self._chunks_bytes = [], 0
        if self._command is not None and size > PIECE_BYTES:
            self.sealable_bytes += len(data)
            pieces.append(QueuedPiece(data, self._command, max(size, self._announced_size), is_last))
            return
        self.loose_bytes += len(data)
        if pieces and pieces[-1].command is None and len(pieces[-1].data) + len(data) <= PIECE_BYTES:
            data = pieces.pop().data + data
        pieces.append(QueuedPiece(data))
