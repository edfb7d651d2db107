"""Contents of files, kept in pieces if they are long.

Theory of operation
    A content of up to :data:`PART_BYTES` is a ``bytes`` object. A longer one is a *rope*: a tuple of pieces. Large
    files are received, extended, sent and saved piece by piece, so that no step copies 64 MiB or blocks the event loop
    for long. An append shares the pieces that were there before.

Invariants
    No piece is longer than `PART_BYTES`. A rope has at least two pieces, and any two neighbours are longer than
    `PART_BYTES` together, so a rope of n bytes has at most 2 n / `PART_BYTES` + 1 pieces.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import chain
from typing import Final, TypeAlias

PART_BYTES: Final = 128 * 1024
"""The maximum length of a piece."""

Rope: TypeAlias = tuple[bytes, ...]
Content: TypeAlias = bytes | Rope
"""The content of a file: ``bytes``, or a rope if it is longer than `PART_BYTES`."""


def pieces_of(content: Content) -> Rope:
    """Return a content as a tuple of pieces, without copying them."""
    return content if type(content) is tuple else (content,)  # type: ignore[return-value]


def content_of(pieces: Sequence[bytes]) -> Content:
    """Return the content that consists of these pieces, which must follow the module's invariants."""
    if len(pieces) > 1:
        return tuple(pieces)
    return pieces[0] if pieces else b""


def bytes_of(content: Content) -> bytes:
    """Return content in one piece, which copies a rope."""
    return content if isinstance(content, bytes) else b"".join(content)


def size_of(content: Content) -> int:
    """Return the length of a content in bytes."""
    return len(content) if isinstance(content, bytes) else sum(map(len, content))


def cut(content: bytes) -> Rope:
    """Cut ``bytes`` of any length into pieces; at least one, which may be empty."""
    return tuple(content[start : start + PART_BYTES] for start in range(0, len(content), PART_BYTES)) or (b"",)


def as_content(data: bytes) -> Content:
    """Return ``bytes`` of any length as content."""
    return data if len(data) <= PART_BYTES else cut(data)


def part_of(content: Content, start: int, end: int) -> Content:
    """Return the bytes from ``start`` to ``end``, copying at most two pieces."""
    parts = []
    for piece in pieces_of(content):
        part = piece[max(start, 0) : max(end, 0)]
        if part:
            parts.append(part)
        start -= len(piece)
        end -= len(piece)
    pieces: list[bytes] = []
    for part in parts:
        add_piece(pieces, part)
    return content_of(pieces)


def add_piece(pieces: list[bytes], piece: bytes) -> None:
    """Append a piece to a list of pieces, or extend the last one if both fit into one."""
    if pieces and len(pieces[-1]) + len(piece) <= PART_BYTES:
        pieces[-1] += piece
    elif piece:
        pieces.append(piece)


def join_all(contents: Iterable[Content]) -> Content:
    """Return one content after the other, copying only short pieces, and each at most once."""
    groups: list[list[bytes]] = [[]]
    room = PART_BYTES
    for piece in filter(None, chain.from_iterable(map(pieces_of, contents))):
        if len(piece) > room:
            groups.append([])
            room = PART_BYTES
        groups[-1].append(piece)
        room -= len(piece)
    return content_of([*map(b"".join, groups)])


def join_contents(left: Content, right: Content) -> Content:
    """Return ``left`` followed by ``right``, copying at most one piece."""
    pieces = list(pieces_of(left))
    first, *rest = pieces_of(right)
    add_piece(pieces, first)
    pieces.extend(rest)
    return content_of(pieces)
