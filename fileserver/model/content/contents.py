"""The content of files, kept in pieces if it is long.

Theory of operation
    Content of up to :data:`PIECE_BYTES` is a ``bytes`` object. Longer content is a *rope*: a tuple of pieces. Large
    files are received, extended and sent piece by piece, so that no step copies much or blocks the event loop for long.
    An append shares the pieces that were there before.

    In a store, a piece can also be an extent of a blob (:mod:`fileserver.model.content.blobs`), whose bytes may be on
    disk. Even a short slice of such content is a rope. All other pieces are *loose*.

Invariants
    No piece of a rope is empty, no loose piece is longer than `PIECE_BYTES`, and any two loose neighbours are longer
    than `PIECE_BYTES` together. A rope has an extent or at least two pieces.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, groupby
from typing import Final, TypeAlias

from fileserver.model.content.blobs import BLOCK_BYTES, ZEROS, Extent

PIECE_BYTES: Final = BLOCK_BYTES
"""The maximum length of a loose piece. Longer content is *large*."""
FEW_PIECES: Final = 64
"""Going through this many pieces takes a few microseconds."""
SHARED_BYTES_MIN: Final = 1024
"""Copies must go on sharing content of this size. Less takes about as much memory as the rest of a file."""
SHARED_PIECES_MIN: Final = 4
"""A rope with fewer pieces takes about as much memory as the rest of a file."""
_EXTENT_MEMORY_BYTES: Final = 64
"""What an extent takes with its place in a rope. Snapshots store sums of this estimate, so it can't change."""

Piece: TypeAlias = bytes | Extent
Rope: TypeAlias = tuple[Piece, ...]
Content: TypeAlias = bytes | Rope


def pieces_of(content: Content) -> Rope:
    """Return content as a tuple of pieces, without copying them."""
    return content if type(content) is tuple else (content,)  # type: ignore[return-value]


def content_of(pieces: Sequence[Piece]) -> Content:
    """Return the content that consists of these pieces, which must follow the module's invariants."""
    if len(pieces) == 1 and isinstance(pieces[0], bytes):
        return pieces[0]
    return tuple(pieces) if pieces else b""


def is_loose(content: Content) -> bool:
    """Return whether content has no extents."""
    return isinstance(content, bytes) or Extent not in map(type, content)


def is_small(content: Content) -> bool:
    """Return whether content would be one loose piece if no medium blobs had been made of it."""
    if type(content) is bytes:
        return True
    if len(content) > FEW_PIECES or size_of(content) > PIECE_BYTES:
        return False
    return all(extent.blob.is_medium for extent in extents_of(content))


def extents_of(content: Content) -> Iterator[Extent]:
    """Yield the pieces that are extents, except for holes."""
    return (piece for piece in pieces_of(content) if isinstance(piece, Extent) and piece.blob is not ZEROS)


def is_hole(piece: Piece) -> bool:
    """Return whether a piece stands for zeros that are stored nowhere."""
    return type(piece) is Extent and piece.blob is ZEROS


def partial_extents(pieces: Iterable[Piece]) -> list[Extent]:
    """Return the extents that have only a part of their blob, except for holes and parts of medium blobs."""
    return [
        piece
        for piece in pieces
        if type(piece) is Extent
        and piece.end - piece.start < piece.blob.id.size
        and piece.blob is not ZEROS
        and not piece.blob.is_medium
    ]


def lengths_of(pieces: Iterable[Piece]) -> list[int]:
    """Return the length of each piece, without a Python call for each extent."""
    return [piece.end - piece.start if type(piece) is Extent else len(piece) for piece in pieces]


def loaded_pieces(content: Content) -> Sequence[bytes]:
    """Return the bytes of content in pieces. Raises KeyError if it has an extent that isn't in memory."""
    if isinstance(content, bytes):
        return (content,)
    return [
        *chain.from_iterable(
            (piece,) if isinstance(piece, bytes) else piece.from_blocks(piece.blob.blocks) for piece in content
        )
    ]


def bytes_of(content: Content) -> bytes:
    """Return `loaded_pieces` in one piece, which copies a rope."""
    return content if isinstance(content, bytes) else b"".join(loaded_pieces(content))


def cached_bytes_of(rope: Rope) -> bytes | None:
    """Return the content of a sealed file of one block, if that is cached. Sending bytes is far cheaper than a rope."""
    extent = rope[-1]
    head = rope[0] if len(rope) > 1 else b""
    if type(extent) is not Extent or type(head) is not bytes or len(rope) > 2 or extent.end > BLOCK_BYTES:
        return None
    block = extent.blob.blocks.get(0)
    if block is None:
        return None
    extent.blob.was_read = True
    return head + block[extent.start : extent.end]


def size_of(content: Content) -> int:
    """Return the length of content in bytes."""
    return len(content) if isinstance(content, bytes) else sum(map(len, content))


def memory_of(rope: Rope) -> int:
    """Estimate the memory that a rope takes beside its blobs. Loose pieces between its ends are left out."""
    first_bytes = len(rope[0]) if type(rope[0]) is bytes else 0
    last_bytes = len(rope[-1]) if type(rope[-1]) is bytes and len(rope) > 1 else 0
    return _EXTENT_MEMORY_BYTES * len(rope) + first_bytes + last_bytes


def unused_bytes(pieces: Iterable[Piece]) -> int:
    """Return how much of their blobs some pieces keep on disk without using it. Patches and copies of ranges do."""
    partial = partial_extents(pieces)
    return max(sum(blob_id.size for blob_id in {each.blob.id for each in partial}) - sum(map(len, partial)), 0)


def cut(content: bytes) -> tuple[bytes, ...]:
    """Cut ``bytes`` of any length into pieces; at least one, which may be empty."""
    return tuple(content[start : start + PIECE_BYTES] for start in range(0, len(content), PIECE_BYTES)) or (b"",)


def as_content(data: bytes) -> Content:
    """Return ``bytes`` of any length as content."""
    return data if len(data) <= PIECE_BYTES else cut(data)


def slice_of(content: Content, start: int, end: int) -> Content:
    """Return the bytes from ``start`` to ``end``, copying at most two pieces."""
    pieces: list[Piece] = []
    for piece in pieces_of(content):
        if end <= 0:
            break
        size = len(piece)
        if start < size:
            add_piece(pieces, piece if start <= 0 and size <= end else piece[max(start, 0) : end])
        start -= size
        end -= size
    return content_of(pieces)


def slice_from_end(content: Content, size: int, start: int, end: int) -> Content:
    """Return what `slice_of` does, for content of this size. This is faster for a prefix, or near the end."""
    pieces = pieces_of(content)
    place = len(pieces)
    while size > (start or end) and place:
        place -= 1
        size -= len(pieces[place])
    rest = slice_of(pieces[place:], start - size, end - size)
    if start or not place:
        return rest
    return join_contents(pieces[:place], rest)


def add_piece(pieces: list[Piece], piece: Piece) -> None:
    """Append a piece to a list of pieces, or extend the last one if both are loose and fit into one."""
    last = pieces[-1] if pieces else None
    if isinstance(last, bytes) and isinstance(piece, bytes) and len(last) + len(piece) <= PIECE_BYTES:
        pieces[-1] = last + piece
    elif piece:
        pieces.append(piece)


def join_all(contents: Iterable[Content]) -> Content:
    """Return one content after the other, copying only short pieces, and each at most once."""
    joined: list[Piece] = []
    for kind, group in groupby([piece for content in contents for piece in pieces_of(content) if piece], type):
        run = tuple(group)
        if kind is Extent:
            joined += run
        else:
            joined += map(b"".join, group_up_to(PIECE_BYTES, loaded_pieces(run)))
    return content_of(joined)


def group_up_to(bytes_max: int, pieces: Iterable[bytes]) -> Iterator[list[bytes]]:
    """Yield as many consecutive pieces at a time as fit into ``bytes_max``, which none may exceed by itself."""
    group: list[bytes] = []
    room = bytes_max
    for piece in pieces:
        if len(piece) > room:
            yield group
            group = []
            room = bytes_max
        group.append(piece)
        room -= len(piece)
    yield group


def join_contents(left: Content, right: Content) -> Content:
    """Return ``left`` followed by ``right``, copying at most one piece."""
    pieces = list(pieces_of(left)) if left else []
    first, *rest = pieces_of(right)
    add_piece(pieces, first)
    pieces.extend(rest)
    return content_of(pieces)
