"""The invariants of the file table."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from zlib import crc32

from fileserver.model.content.contents import (
    PIECE_BYTES,
    memory_of,
    size_of,
    unused_bytes,
)
from fileserver.model.files import NO_FILE, File, Name, as_file
from fileserver.model.names import path_of
from fileserver.store.content.blob_table import BlobTable
from fileserver.store.content.layout import Layout
from fileserver.store.invariants.content import check_sealable
from fileserver.store.invariants.pages import check_pages
from fileserver.store.invariants.violation import require, require_equal, require_same_entries, require_same_order
from fileserver.store.tables.files.attributes import FEW_ATTRIBUTES
from fileserver.store.tables.files.file_table import FileTable
from fileserver.store.tables.files.packed.entries import decode_entry, packed_bytes
from fileserver.store.tables.files.totals import fingerprint, total_of, total_of_origin


def check_files(table: FileTable) -> None:
    """Check everything that is derived from the files."""
    _check_names(table)
    check_pages(table.files)
    _check_sizes(table)
    _check_layouts(table)
    _check_digest(table)
    deadlines = sorted((file.deadline_us, file.version, name) for name, file in _files(table) if file.deadline_us)
    require_same_order("the files' deadlines", table.deadlines, deadlines)
    require_equal("whether files may expire", table.may_expire, bool(deadlines))
    _check_identities(table)
    check_sealable(table.sealable, ((name, file.content) for name, file in _files(table)))


def _files(table: FileTable) -> Iterator[tuple[Name, File]]:
    """Yield the files one by one, since a copy of a large table may not fit into memory."""
    for shard in filter(None, table.files.shards):
        for name, stored in shard.items():
            yield name, as_file(stored)
    blobs = BlobTable()  # Checks mustn't change the server's own table.
    for listed in table.files.packed.pages:
        for entry in listed.entries():
            yield entry.name, as_file(decode_entry(entry, blobs))


def _check_names(table: FileTable) -> None:
    unpacked = table.files.unpacked
    names = sorted(unpacked.by_name)
    require_same_order("the name index", unpacked.names, names)
    index = unpacked.by_path
    if not index._leaves:
        require_equal("the size of the path index", index._count, len(names))
        require_same_order("the path index", names, map(path_of, names))
        return
    require_same_order("the path index", sorted(chain.from_iterable(index._leaves)), names)
    for number, leaf in enumerate(index._leaves):
        paths = [path_of(name) for name in leaf]
        require(index._has_escapes[number] or paths == leaf, "the path index overlooks an escape")
        lower = index._bounds[max(number - 1, 0) : number]
        upper = index._bounds[number : number + 1]
        bounded = lower + paths + upper
        require_same_order("the order of the path index", bounded, sorted(bounded))


def _check_sizes(table: FileTable) -> None:
    content_bytes = large_bytes = small_rope_bytes = metadata_bytes = 0
    for name, file in _files(table):
        require_equal("the size of a file", (name, file.size), (name, size_of(file.content)))
        content_bytes += file.size
        metadata_bytes += len(name) + packed_bytes([file.attributes])
        if file.size > PIECE_BYTES:
            large_bytes += file.size
        elif isinstance(file.content, tuple):
            small_rope_bytes += file.size
    require_equal("the bytes of all files", table.content_bytes, content_bytes)
    require_equal("the bytes of names and attributes", table.metadata_bytes, metadata_bytes)
    require_equal("the bytes of large files", table.large_bytes, large_bytes)
    require_equal("the bytes of small ropes", table._small_rope_bytes, small_rope_bytes)


def _check_layouts(table: FileTable) -> None:
    unused = {}
    rope_bytes = 0
    for name, file in _files(table):
        if isinstance(file.content, tuple):
            rope_bytes += memory_of(file.content)
            if size := unused_bytes(file.content):
                unused[name] = size
    require_same_entries("the unused bytes of files", table.unused, unused)
    for name, layout in table.layouts.items():
        content = as_file(table.files.unpacked.by_name.get(name, NO_FILE)).content
        require(isinstance(content, tuple) and layout == Layout.of(content), f"the layout of {name!r} is outdated")
    enclosed_bytes = sum(layout.enclosed_bytes for layout in table.layouts.values())
    require_equal("the memory of ropes", table.rope_bytes, rope_bytes + enclosed_bytes)
    require_equal("the enclosed bytes", table._enclosed_bytes, enclosed_bytes)


def _check_digest(table: FileTable) -> None:
    digest = 0
    for name, file in _files(table):
        details = total_of(file.attributes) + total_of_origin(file.origin)
        digest += fingerprint(file.version, file.deadline_us)
        digest += (crc32(name) + 1) * details << 160
    require_equal("the files' digest", table.digest, digest)
    totals = {name: total_of(file.attributes) for name, file in _files(table) if len(file.attributes) > FEW_ATTRIBUTES}
    require_same_entries("the checksums of attributes", table._totals, totals)


def _check_identities(table: FileTable) -> None:
    # The first field of an origin is the identity, or 0 if that is the file's version.
    names = {file.identity: name for name, file in _files(table) if file.origin and file.origin[0]}
    require_same_entries("the identity index", table._by_identity, names)
