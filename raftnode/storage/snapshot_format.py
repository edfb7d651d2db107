"""The format of snapshots on disk. Pure: bytes in, values out.

A snapshot is a file with a header, chunks and a footer::

    header   8s magic, u32 version, u32 0, 16s cluster hash, u64 index, u64 term, u32 0, u32 checksum of these
    chunk    u32 size_bytes, u32 check, the chunk
    footer   u32 0xFFFFFFFF, u32 checksum of what follows, u64 index, u64 term, u64 chunks, u64 data bytes,
             u64 length of the whole file, u32 checksum of the data, 8s magic, u32 0

Numbers are little-endian. A chunk's ``check`` covers all chunks up to and including it, which reveals missing and
reordered ones; that of the last chunk is the checksum of the data. The version determines the checksum
(:mod:`raftnode.storage.checksums`). Header and footer have CRC-32 checksums of their own, so they show whether the file
is complete without the rest being read.

Servers send each other the files unchanged, so a snapshot doesn't contain the server's id.
"""

from __future__ import annotations

import struct
from zlib import crc32

import attrs

from raftnode.storage.checksums import CHECKSUMS, FORMAT_VERSION, Checksum

MAGIC = b"QuintSnp"
_HEADER = struct.Struct("<8sI4x16sQQ4x")
_HEADER_CHECK = struct.Struct("<I")
HEADER_BYTES = _HEADER.size + _HEADER_CHECK.size
CLUSTER_HASH_IN_HEADER = slice(16, 32)
CHUNK_HEAD = struct.Struct("<II")
CHUNK_BYTES_MAX = 2**31
FOOTER_MARK = 0xFFFFFFFF
_FOOTER = struct.Struct("<QQQQQI8s4x")
FOOTER_BYTES = CHUNK_HEAD.size + _FOOTER.size


class BadSnapshot(Exception):
    """A part of a snapshot is damaged; the argument says how."""


def encode_header(cluster_hash: bytes, index: int, term: int) -> bytes:
    """Return the header's bytes."""
    data = _HEADER.pack(MAGIC, FORMAT_VERSION, cluster_hash, index, term)
    return data + _HEADER_CHECK.pack(crc32(data))


def check_header(data: bytes, cluster_hash: bytes, index: int, term: int) -> Checksum:
    """Check that a header belongs to this snapshot, and return the checksum of its chunks. Raises BadSnapshot."""
    if len(data) < HEADER_BYTES or _HEADER_CHECK.unpack_from(data, _HEADER.size)[0] != crc32(data[: _HEADER.size]):
        raise BadSnapshot("its header is damaged")
    magic, version, found_hash, found_index, found_term = _HEADER.unpack_from(data)
    if magic != MAGIC or version not in CHECKSUMS:
        raise BadSnapshot("it has an unknown format")
    if found_hash != cluster_hash:
        raise BadSnapshot("it belongs to another cluster")
    if (found_index, found_term) != (index, term):
        raise BadSnapshot(f"it ends with entry {found_index} of term {found_term}")
    return CHECKSUMS[version]


@attrs.frozen(slots=True)
class Footer:
    """The last FOOTER_BYTES of the file."""

    index: int
    term: int
    chunk_count: int
    data_bytes: int
    size_bytes: int
    """The length of the whole file."""
    data_check: int

    def encode(self) -> bytes:
        """Return the footer's bytes."""
        data = _FOOTER.pack(
            self.index, self.term, self.chunk_count, self.data_bytes, self.size_bytes, self.data_check, MAGIC
        )
        return CHUNK_HEAD.pack(FOOTER_MARK, crc32(data)) + data


def decode_footer(data: bytes) -> Footer:
    """Decode a footer. Raises BadSnapshot."""
    if len(data) != FOOTER_BYTES:
        raise BadSnapshot("its footer is cut off")
    mark, check = CHUNK_HEAD.unpack_from(data)
    if mark != FOOTER_MARK or check != crc32(data[CHUNK_HEAD.size :]):
        raise BadSnapshot("its footer is damaged")
    index, term, chunk_count, data_bytes, size_bytes, data_check, magic = _FOOTER.unpack_from(data, CHUNK_HEAD.size)
    if magic != MAGIC:
        raise BadSnapshot("its footer has an unknown format")
    return Footer(index, term, chunk_count, data_bytes, size_bytes, data_check)
