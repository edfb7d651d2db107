"""Moving small and medium content into blobs and back, as the leader says (:mod:`fileserver.server.resources.sealing`).

Theory of operation
    Every server has the content already, so `Seal` only names a version. The file, its row and the history then share
    the new blob, which the cache can evict and snapshots only name. Neither command takes a version.

    Clients mustn't notice. So the history goes on charging the content as small, and quotas ignore the bytes of a
    medium blob that a patch or a truncation hides. These bytes mustn't stay on disk, since nobody pays for them and
    they may be purged. So the leader sends the rest of the blob with `Unseal`, which makes it loose again.

    Both a retention rule and the safety net may have a row for a version. The commands apply to both.

    A quota can therefore be more generous to a file that was sealed before it grew large, since the same bytes would
    otherwise be in an ordinary blob. Servers still agree, because all of them seal at the same point of the log.

    Commands never read the disk, which shows in three cases. A folder revert may rewrite a file that is already
    correct, if appends or patches produced its content. ``incr`` answers ``ERR_BUSY`` for a file that was truncated to
    a number, until the leader has unsealed it. And a multipart upload that copies a range of a sealed file is charged
    for the whole file until it ends.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from functools import cache
from itertools import accumulate
from struct import Struct
from typing import Final, NamedTuple

from fileserver.model.commands import ANY_VERSION, Seal, Unseal
from fileserver.model.content.blobs import BLOB_BYTES_MAX, Blob, Extent
from fileserver.model.content.contents import FEW_PIECES, Content, Piece, extents_of, join_all, pieces_of
from fileserver.model.files import File, Name
from fileserver.model.versions import SMALL_FILES_SEALED_SINCE
from fileserver.store.content import reverse_deltas
from fileserver.store.content.layout import Layout
from fileserver.store.content.medium import (
    digest_of,
    is_sealable_small,
    number_bytes,
    sealable_bytes,
    sealed,
    sealed_small,
)
from fileserver.store.state import State
from fileserver.store.tables.kept.row import EDITED, KEPT, Row
from fileserver.store.tables.kept.version_table import VersionTable

_STEPS_PER_VERSION: Final = 2000
_STEPS_PER_PIECE: Final = 20
_RANGE: Final = Struct("<QII")
"""The number of a blob, and a start and an end in it."""


class Holder(NamedTuple):
    """What has the content of a version."""

    entry: File | Row
    table: VersionTable | None
    """The table of a row."""


def holders_of(state: State, name: Name, version: int) -> list[Holder]:
    """Return the current file or the rows that have the content of a version."""
    file = state.table.get(name)
    if file is not None and version in (file.version, ANY_VERSION):
        return [Holder(file, None)]
    rows = ((table.find(name, version), table) for table in state.version_tables)
    return [Holder(row, table) for row, table in rows if row is not None and row.flags & KEPT]


def holder_of(state: State, name: Name, version: int) -> File | Row | None:
    """Return the first of the `holders_of` a version, if any."""
    return next((holder for holder, _ in holders_of(state, name, version)), None)


def _has_record(holder: File | Row) -> bool:
    """Return whether the content is a reverse delta."""
    return isinstance(holder, Row) and bool(holder.flags & EDITED)


def _small_content(state: State, holder: File | Row) -> bytes:
    """Return a version's content if it is small and may be sealed. Locks, sessions and caches never wait for a disk."""
    has_deadline = isinstance(holder, File) and holder.deadline_us
    if state.cluster_version < SMALL_FILES_SEALED_SINCE or has_deadline or _has_record(holder):
        return b""
    content = holder.content
    return content if isinstance(content, bytes) and is_sealable_small(content) else b""


def seal(command: Seal, state: State) -> None:
    """Seal a version, unless it is gone."""
    twin = holder_of(state, command.twin, command.twin_version) if command.twin_version else None
    for holder, table in holders_of(state, command.name, command.version):
        _seal_in(table, state, command.name, holder, twin)
        twin = holder_of(state, command.name, command.version)


def _seal_in(table: VersionTable | None, state: State, name: Name, holder: File | Row, twin: File | Row | None) -> None:
    small = _small_content(state, holder)
    if not (small or sealable_bytes(holder.content)):
        return
    shared = {}
    if twin is not None:
        extents = extents_of(pieces_of(twin.content)[:FEW_PIECES])
        shared = {extent.blob.digest: extent.blob for extent in extents if extent.blob.is_medium}

    def blob_for(piece: bytes) -> Extent:
        blob = _equal_blob(shared, piece)
        return state.sealer.seal_medium(piece) if blob is None else blob.whole()

    if small:
        _replace_in(table, state, name, holder, sealed_small(small, blob_for))
        if isinstance(holder, File):
            state.table.files.unpacked.arrivals += 1  # Sealing saves little until the file is packed.
        return
    if _has_record(holder):
        head_bytes = reverse_deltas.head_bytes(holder.content)
    else:
        head_bytes = number_bytes(holder.content)
    _replace_in(table, state, name, holder, sealed(holder.content, head_bytes, blob_for))
    if isinstance(holder, Row):
        assert table is not None, "a row has a table"
        table.sealable.skip((holder.name, holder.id))
    else:
        state.table.sealable.skip(name)


def _equal_blob(by_digest: dict[bytes, Blob], piece: bytes) -> Blob | None:
    """Return the blob that has the digest of a piece, if any.

    Equal bytes have equal digests, and comparing is far cheaper than hashing. So a cached blob only saves time, and
    servers get the same result whatever they have in memory.
    """
    for blob in by_digest.values():
        if blob.id.size == len(piece) and blob.blocks.get(0) == piece:
            return blob
    return by_digest.get(digest_of(piece)) if by_digest else None


def pack_ranges(extents: Iterable[Extent]) -> bytes:
    """Return the ``ranges`` of an `Unseal`."""
    return b"".join([_RANGE.pack(it.blob.id.number, it.start, it.end) for it in extents])


def unseal(command: Unseal, state: State) -> None:
    """Replace the extents that lie within the ranges. The file may have been patched again since they were read."""
    for holder, table in holders_of(state, command.name, command.version):
        _unseal_in(table, state, holder, command)


def _unseal_in(table: VersionTable | None, state: State, holder: File | Row, command: Unseal) -> None:
    data = command.content
    if not command.ranges or len(command.ranges) % _RANGE.size or not isinstance(data, bytes):
        return
    given = [*_RANGE.iter_unpack(command.ranges)]
    *offsets, size = accumulate([max(end - start, 0) for _, start, end in given], initial=0)
    if size != len(data):
        return
    ranges = sorted(zip(given, offsets, strict=True))
    pieces = pieces_of(holder.content)

    @cache  # Copied parts can repeat one extent thousands of times.
    def loosened(number: int, start: int, end: int) -> Content | None:
        place = bisect_right(ranges, ((number, start, BLOB_BYTES_MAX), 0)) - 1
        (found, low, high), offset = ranges[place]
        if found != number or not low <= start < end <= high:
            return None
        loose = data[offset + start - low : offset + end - low]
        # No `Seal` would follow for a file with this many pieces.
        return sealed(loose, 0, state.sealer.seal_medium) if len(pieces) > FEW_PIECES else loose

    def replaced(piece: Piece) -> Content:
        if type(piece) is Extent and piece.blob.is_medium:
            loose = loosened(piece.blob.id.number, piece.start, piece.end)
            if loose:
                return loose
        return (piece,)

    _replace_in(table, state, command.name, holder, join_all(map(replaced, pieces)))


def _replace_in(table: VersionTable | None, state: State, name: Name, holder: File | Row, content: Content) -> None:
    """Give a version equal content, in all tables that share it."""
    state.meter.charge(_STEPS_PER_VERSION + _STEPS_PER_PIECE * len(pieces_of(holder.content)))
    if isinstance(holder, Row):
        assert table is not None, "a row has a table"
        table.put(holder._replace(content=content))
        if not _has_record(holder):
            state.history.share_version(holder.file(holder.content), content, holder.until)
        return
    state.table.put(name, holder._replace(content=content))
    if not isinstance(holder.content, bytes):  # A sealed piece wastes nothing.
        state.table.set_layout(name, Layout.of(content))
    state.history.share_content(name, content)
    state.history.share_version(holder, content)
    state.note_compacted(name, holder.version, content, 0)
