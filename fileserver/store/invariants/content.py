"""The invariants of blobs, and of content that waits to be sealed."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from fileserver.model.content.contents import (
    Content,
    extents_of,
)
from fileserver.model.files import as_file
from fileserver.store.content.medium import Key, SealableIndex, sealable_bytes
from fileserver.store.invariants.violation import require, require_equal, require_same_entries
from fileserver.store.state import State
from fileserver.store.tables.history.slots import OneChange


def check_blobs(state: State) -> None:
    """Check that every reference to a blob is counted.

    A blob's reference count is Python's own, on the one object that the blob table knows. An extent with a second
    object for the same id wouldn't count, so the server would delete the blob's file while it is still needed.
    """
    for content in _all_contents(state):
        for extent in extents_of(content):
            blob = extent.blob
            number = blob.id.number
            require(state.sealer.table.get(blob.id) is blob, f"a reference to blob {number} isn't counted")
            require(number < state.sealer.next_number, f"the number of blob {number} would be used again")
            require(0 <= extent.start <= extent.end <= blob.id.size, f"an extent exceeds blob {number}")
    for blob_id in state.table.files.pins.counts:
        require(state.sealer.table.knows(blob_id), f"a pin of blob {blob_id.number} isn't counted")
        require(blob_id.number < state.sealer.next_number, f"the number of blob {blob_id.number} would be used again")


def _all_contents(state: State) -> Iterator[Content]:
    for stored in state.table.files.unpacked.by_name.values():
        yield as_file(stored).content
    for table in state.version_tables:
        for row in table.index.all_rows():
            yield row.content
    for upload in state.multipart.copy_unsorted():
        for part in upload.parts.values():
            yield part.content
    for staged in state.stagings.staged():
        yield staged.pieces
    for lineage in state.history.lineages.by_number.values():
        yield lineage.content
    for slot in state.history.slots():
        if isinstance(slot, OneChange):
            yield slot.content or b""
        else:
            yield from filter(None, slot.contents or ())
    yield from filter(None, state.history.replaced._contents)


def check_sealable(index: SealableIndex[Key], contents: Iterable[tuple[Key, Content]]) -> None:
    """Check the entries of an index. It may lack some, because sealing removes those that it has tried."""
    indexed = {key: content for key, content in contents if key in index.sizes or key in index.cut}
    sizes = {key: sealable_bytes(content) for key, content in indexed.items() if key in index.sizes}
    require_same_entries("the sealable content", index.sizes, sizes)
    require_equal("the sealable bytes", index.size_bytes, sum(sizes.values()))
    require(index.cut.keys() <= indexed.keys(), "a removed version waits to be unsealed")
