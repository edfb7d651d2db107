"""Where the pieces of a file's content begin, and what they waste.

Theory of operation
    Applying the log can't read blobs. So a patch cuts the extent that it hits, and puts its own bytes in between as a
    loose piece. Soon a rope has thousands of pieces, and going through them would take milliseconds for each patch. A
    `Layout` finds the place by bisection, and the layout of the next version follows from the few pieces that differ.

    Loose pieces take memory, and the bytes that they hide take disk space, until the leader rewrites that part of the
    file (:mod:`fileserver.store.commands.compaction`).

Invariants
    A layout never changes, and follows from its content alone. So servers needn't save it, or agree on having one.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, MutableSequence, Sequence
from itertools import accumulate, groupby
from typing import Final, NamedTuple, TypeAlias

from fileserver.model.content.blobs import BlobId, Extent
from fileserver.model.content.contents import (
    PIECE_BYTES,
    Content,
    Piece,
    Rope,
    content_of,
    join_all,
    join_contents,
    lengths_of,
    loaded_pieces,
    partial_extents,
    pieces_of,
    size_of,
    slice_of,
)

Seal: TypeAlias = Callable[[Sequence[bytes]], Iterable[Extent]]
LONG_ROPE_PIECES: Final = 64
"""A file with more pieces always has a layout, so that no request has to go through all of them."""
STEPS_PER_PIECE: Final = 6
"""What `Layout.of` costs."""


class Layout(NamedTuple):
    """Content with an index of its pieces."""

    content: Content
    starts: MutableSequence[int]
    """The offset of each piece, and then the size."""
    partly_used: dict[BlobId, int]
    """By blob, the length of the extents that have only a part of it."""
    spare_bytes: int
    """The size of these blobs minus that length. It is negative if the content repeats itself."""
    loose_bytes: int

    @staticmethod
    def of(content: Content) -> Layout:
        """Compute the layout of some content from its pieces."""
        return _EMPTY.with_pieces(0, 0, pieces_of(content) if content else ())._replace(content=content)

    @property
    def pieces(self) -> Rope:
        """The pieces, none of which is empty."""
        return pieces_of(self.content) if self.content else ()

    @property
    def size(self) -> int:
        """The length of the content."""
        return self.starts[-1]

    @property
    def unused_bytes(self) -> int:
        """What :func:`~fileserver.model.content.contents.unused_bytes` returns."""
        return max(self.spare_bytes, 0)

    @property
    def enclosed_bytes(self) -> int:
        """The length of the loose pieces between the first piece and the last."""
        pieces = self.pieces
        return self.loose_bytes - _loose_bytes((pieces[0], pieces[-1])) if len(pieces) > 1 else 0

    @property
    def extra_pieces(self) -> int:
        """How many more pieces there are than appends would make."""
        return max(len(self.starts) - 1 - self.size // PIECE_BYTES, 0)

    def places(self, start: int, end: int) -> tuple[int, int]:
        """Return the range of the pieces that have the bytes from ``start`` to ``end``."""
        return bisect_right(self.starts, start) - 1, min(bisect_left(self.starts, end), len(self.starts) - 1)

    def placed(self, first: int, last: int) -> Iterator[tuple[int, Piece]]:
        """Return a range of pieces with their offsets."""
        return zip(self.starts[first:last], self.pieces[first:last], strict=True)

    def slice(self, start: int, end: int) -> Content:
        """Return what :func:`~fileserver.model.content.contents.slice_of` does."""
        first, last = self.places(start, end)
        return slice_of(self.pieces[first:last], start - self.starts[first], end - self.starts[first])

    def spliced(self, start: int, end: int, content: Content, seal: Seal) -> Layout:
        """Replace the bytes from ``start`` to ``end``, by equally many unless they are the last.

        Loose neighbours are joined, and sealed if they are too long for one piece.
        """
        first, last = self.places(max(start - 1, 0), end + 1)
        # Include one more neighbour on each side, since a loose piece that is cut may fit into it.
        first = max(first - 1, 0)
        last = min(last + 1, len(self.starts) - 1)
        joined = join_all((self.slice(self.starts[first], start), content, self.slice(end, self.starts[last])))
        pieces: list[Piece] = []
        for kind, group in groupby(pieces_of(joined) if joined else (), type):
            run = tuple(group)
            if kind is bytes and size_of(run) > PIECE_BYTES:
                pieces += seal(loaded_pieces(run))
            else:
                pieces += run
        return self.with_pieces(first, last, tuple(pieces))

    def appended(self, content: Content, seal: Callable[[Content], Content]) -> Layout:
        """Add content, and seal the result. Without enclosed bytes, only the last two pieces can affect that."""
        count = len(self.pieces)
        first = 0 if self.enclosed_bytes else max(count - 2, 0)
        tail = seal(join_contents(self.pieces[first:], content))
        return self.with_pieces(first, count, pieces_of(tail))

    def with_pieces(self, first: int, last: int, new: Rope) -> Layout:
        """Replace a range of pieces, by equally many bytes unless they are the last."""
        pieces = [*self.pieces]
        old = self.pieces[first:last]
        pieces[first:last] = new
        starts = self.starts[:]
        starts[first : last + 1] = array("q", accumulate(lengths_of(new), initial=starts[first]))
        partly_used = self.partly_used.copy()
        spare_bytes = self.spare_bytes
        for sign, some in ((-1, old), (1, new)):
            used: dict[BlobId, int] = {}
            for extent in partial_extents(some):
                used[extent.blob.id] = used.get(extent.blob.id, 0) + extent.end - extent.start
            for blob_id, length in used.items():
                before = partly_used.pop(blob_id, 0)
                after = before + sign * length
                if before:
                    spare_bytes -= blob_id.size - before
                if after:
                    partly_used[blob_id] = after
                    spare_bytes += blob_id.size - after
        loose_bytes = self.loose_bytes + _loose_bytes(new) - _loose_bytes(old)
        return Layout(content_of(pieces), starts, partly_used, spare_bytes, loose_bytes)

    def freed_by(self, later: Layout) -> int:
        """Return how much unused space of blobs a later version no longer holds."""
        return max(self.unused_bytes - later.unused_bytes, 0)


def _loose_bytes(pieces: Iterable[Piece]) -> int:
    return sum([len(piece) for piece in pieces if type(piece) is bytes])


_EMPTY: Final = Layout(b"", array("q", [0]), {}, 0, 0)
