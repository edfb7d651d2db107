"""Rewriting the parts of patched files that have fallen into many pieces (:mod:`fileserver.store.content.layout`).

Theory of operation
    The leader reads the worst *window* of a file, uploads its bytes like any large content, and proposes `Compact`.
    The file may have changed meanwhile, so the command describes the pieces that were read. Of the file's present
    pieces, those that match the description are replaced by the new blob, and the others stay. So compaction never
    fails for a busy file, and never changes a byte, whatever has become of the name. It takes no version.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Set
from hashlib import blake2b
from struct import Struct
from typing import Final

from fileserver.model.commands import Compact
from fileserver.model.content.blobs import BLOB_BYTES_MAX, BlobId
from fileserver.model.content.contents import PIECE_BYTES, Content, Piece, join_all, size_of, slice_of
from fileserver.model.versions import COMPACTION_SKIPS_SMALL_FILES_SINCE
from fileserver.store.content.layout import Layout
from fileserver.store.state import State

WINDOW_BYTES: Final = BLOB_BYTES_MAX
WASTE_BYTES_MIN: Final = 2 * PIECE_BYTES
"""Less isn't worth rewriting."""
MEMORY_BYTES_MAX: Final = 32 << 20
"""What the pieces of one file may waste of the memory, however large the file is."""
_PIECE_BYTES: Final = 4096
"""What a piece counts beside its bytes, since it slows down every patch."""
_SOURCE: Final = Struct("<qq16s")
"""Where a piece began and ended in the file, and its `_signature`."""
_ORIGIN: Final = Struct("<qq")


def is_wasteful(layout: Layout, *, shares_blobs: bool = False) -> bool:
    """Return whether a file should be compacted. The more waste is allowed, the less often each byte is rewritten."""
    allowed_bytes = max(layout.size // 3, WASTE_BYTES_MIN)
    memory_bytes = layout.enclosed_bytes + _PIECE_BYTES * layout.extra_pieces // 2
    unused_bytes = 0 if shares_blobs else layout.unused_bytes
    return unused_bytes > allowed_bytes or memory_bytes > min(allowed_bytes, MEMORY_BYTES_MAX)


def worst_window(layout: Layout) -> int | None:
    """Return where the window with the most waste begins; None if rewriting would gain nothing."""
    waste = Counter[int]()
    for start, piece in layout.placed(0, len(layout.pieces)):
        size = len(piece)
        if isinstance(piece, bytes):
            waste_bytes = 0 if start + size == layout.size else size + _PIECE_BYTES
        elif size < piece.blob.id.size and piece.blob.id in layout.partly_used:
            blob_id = piece.blob.id
            waste_bytes = max(size * blob_id.size // layout.partly_used[blob_id] - size, 0) + _PIECE_BYTES
        elif size < PIECE_BYTES and start + size < layout.size:
            waste_bytes = _PIECE_BYTES
        else:
            continue
        waste[start // WINDOW_BYTES] += waste_bytes
    return next((window * WINDOW_BYTES for window, total in waste.most_common(1) if total), None)


def window_with(layout: Layout, blobs: Set[BlobId]) -> int | None:
    """Return where the first window with a part of any of these blobs begins; None if there is none."""
    if blobs.isdisjoint(layout.partly_used):
        return None
    placed = [(at, it) for at, it in layout.placed(0, len(layout.pieces)) if not isinstance(it, bytes)]
    # A blob that the file also has as a whole hides nothing. The zeros of a sparse file are like that.
    wanted = blobs - {extent.blob.id for _, extent in placed if len(extent) == extent.blob.id.size}
    return next((at - at % WINDOW_BYTES for at, extent in placed if extent.blob.id in wanted), None)


def describe(layout: Layout, start: int) -> bytes:
    """Return the ``sources`` of the `Compact` for a window."""
    end = start + WINDOW_BYTES
    placed = layout.placed(*layout.places(start, end))
    return b"".join([_SOURCE.pack(max(at, start), min(at + len(it), end), _signature(at, it)) for at, it in placed])


def _signature(at: int, piece: Piece) -> bytes:
    """Return what is equal only for pieces that give a file the same bytes where they overlap."""
    if isinstance(piece, bytes):
        return blake2b(piece, digest_size=_ORIGIN.size, salt=_ORIGIN.pack(0, at)).digest()
    return _ORIGIN.pack(piece.blob.id.number, at - piece.start)


def compact(command: Compact, state: State) -> None:
    """Replace the pieces that haven't changed since the window was read."""
    name = command.name
    start = command.start
    file = state.table.get(command.name)
    if file is None or not 0 <= start < file.size or not command.sources or len(command.sources) % _SOURCE.size:
        return
    if isinstance(file.content, bytes) and state.cluster_version >= COMPACTION_SKIPS_SMALL_FILES_SINCE:
        return  # The file has become small meanwhile, and would keep the whole blob alive.
    old = state.table.layouts.get(name) or Layout.of(file.content)
    end = min(start + size_of(command.content), file.size)
    sources = [*_SOURCE.iter_unpack(command.sources)]
    source_starts = [source_start for source_start, _, _ in sources]
    parts: list[Content] = []
    unchanged_from = start
    for at, piece in old.placed(*old.places(start, end)):
        low = max(at, start)
        high = min(at + len(piece), end)
        source_start, source_end, signature = sources[bisect_right(source_starts, low) - 1]
        if not source_start <= low <= high <= source_end or signature != _signature(at, piece):
            parts += slice_of(command.content, unchanged_from - start, low - start), old.slice(low, high)
            unchanged_from = high
    parts.append(slice_of(command.content, unchanged_from - start, end - start))
    new = old.spliced(start, end, join_all(parts), state.sealer.seal_all)
    state.table.put(name, file._replace(content=new.content))
    state.table.set_layout(name, new)
    freed_bytes = end - start + old.freed_by(new)
    state.history.share_content(name, new.content, freed_bytes)
    state.note_compacted(name, file.version, new.content, freed_bytes)
