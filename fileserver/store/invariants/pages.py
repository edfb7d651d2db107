"""The invariants of packed files."""

from __future__ import annotations

from itertools import chain, pairwise

from fileserver.model.names import path_of
from fileserver.store.content.blob_counts import BlobCounts
from fileserver.store.content.blob_table import BlobTable
from fileserver.store.invariants.violation import require, require_equal
from fileserver.store.tables.files.file_map import FileMap
from fileserver.store.tables.files.packed.entries import blob_ids_in, decode_entry, encode_entry
from fileserver.store.tables.files.packed.page_list import PageList, memory_of_pages
from fileserver.store.tables.files.packed.pages import open_page


def check_pages(files: FileMap) -> None:
    """Check the order and the totals of the pages, the pins of their blobs, and the cached copies."""
    _check_order(files.packed)
    require_equal("the memory of the pages", files.packed.memory_bytes, memory_of_pages(files.packed.pages))
    _check_entries(files)
    for cached in files._cache.values():
        for name, file in cached.items():
            require(files.packed.get(name) == encode_entry(name, file), f"the cached copy of {name!r} is outdated")


def _check_order(packed: PageList) -> None:
    for listed, first_name, count in zip(packed.pages, packed.first_names, packed.counts, strict=True):
        names = open_page(listed.data).names
        require_equal("the first name of a page", first_name, names[0])
        require_equal("the files of a page", count, len(names) - listed.removed.bit_count())
        require(count > 0, "a page is empty")
    all_names = chain.from_iterable(open_page(listed.data).names for listed in packed.pages)
    for name, following in pairwise(all_names):
        require(name < following and path_of(name) < path_of(following), "the pages are out of order")


def _check_entries(files: FileMap) -> None:
    blobs = BlobTable()  # Checks mustn't change the server's own table.
    pins = BlobCounts()
    count = 0
    for listed in files.packed.pages:
        for entry in listed.entries():
            count += 1
            require(entry.name not in files.unpacked.by_name, "a file is both packed and unpacked")
            require_equal("a packed file", entry, encode_entry(entry.name, decode_entry(entry, blobs)))
            for blob_id in blob_ids_in(entry.blob_ids):
                pins.add(blob_id)
    require_equal("the number of packed files", files.packed.files, count)
    require_equal("the number of pinned blobs", len(files.pins.counts), len(pins))
    for blob_id in pins:
        require_equal(f"the pins of blob {blob_id.number}", files.pins.counts.count(blob_id), pins.count(blob_id))
