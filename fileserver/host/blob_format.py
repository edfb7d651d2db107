"""The name and format of a blob's file. Pure: bytes in, values out.

The name is ``<number>-<size>-<checksum>.blob``. The file has the blob's bytes, then a footer, and may end with zeros::

    footer   8s magic, u64 number, u32 size, and for each block the CRC-32C of all bytes up to its end

Numbers are little-endian. Any block can be checked by itself, and the last checksum is the one in the blob's id.

A file system limits the names in one directory, so blobs are spread over `FOLDERS`. A *run* of consecutive numbers
shares a folder, so that a batch of new files needs only one flush. The first run stays at the top, and so do files from
before cluster version 8.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import accumulate
from typing import Final

from fileserver.model.content.blob_checksums import add_to_checksum
from fileserver.model.content.blobs import BLOB_BYTES_MAX, BlobId, IdFields, as_blob_id

FOLDERS: Final = tuple(f"{number:02x}" for number in range(256))
RUN_BLOBS: Final = 8192
_MAGIC: Final = b"QuintBl1"
_HEAD: Final = struct.Struct("<8sQI")
_CHECKSUM: Final = struct.Struct("<I")
_match_name: Final = re.compile(r"([0-9]{16})-([1-9][0-9]{0,6})-([0-9a-f]{8})\.blob").fullmatch


class BlobDamaged(ValueError):
    """Bytes aren't those of a blob, or can't be read. The argument says why."""


def file_name(blob_id: BlobId) -> str:
    """Return the name of a blob's file."""
    return f"{blob_id.number:016d}-{blob_id.size}-{blob_id.checksum:08x}.blob"


def places_of(blob_id: BlobId, run_blobs: int = RUN_BLOBS) -> list[str]:
    """Return the relative paths that a blob's file may have. The last one is at the top."""
    name = file_name(blob_id)
    run = blob_id.number // run_blobs
    folder = FOLDERS[run % len(FOLDERS)]
    return [f"{folder}/{name}", name] if run else [name]


def id_in(name: str) -> BlobId | None:
    """Return the blob that a file is named after; None for other files."""
    return next(map(as_blob_id, ids_among([name])), None)


def ids_among(names: Iterable[str]) -> Iterator[IdFields]:
    """Yield the blobs that files are named after, and skip other files."""
    for match in filter(None, map(_match_name, names)):
        number, size, checksum = match.groups()
        size_bytes = int(size)
        if size_bytes <= BLOB_BYTES_MAX:
            yield int(number), size_bytes, int(checksum, 16)


def footer_bytes(blob_id: BlobId) -> int:
    """Return the length of a blob's footer."""
    return _HEAD.size + _CHECKSUM.size * len(blob_id.block_numbers)


def encode_footer(blob_id: BlobId, blocks: Sequence[bytes]) -> bytes:
    """Return the footer for a blob's blocks. Raises BlobDamaged unless they match its id."""
    _, *checksums = accumulate(blocks, add_to_checksum, initial=0)
    if [*map(len, blocks)] != [*map(blob_id.block_bytes, blob_id.block_numbers)] or checksums[-1] != blob_id.checksum:
        raise BlobDamaged("its checksum is wrong")
    return _HEAD.pack(_MAGIC, blob_id.number, blob_id.size) + b"".join(map(_CHECKSUM.pack, checksums))


def check_blocks(blob_id: BlobId, footer: bytes, blocks: Mapping[int, bytes | memoryview]) -> None:
    """Raise BlobDamaged unless these blocks, by number, and this footer belong to a blob."""
    if len(footer) != footer_bytes(blob_id):
        raise BlobDamaged("it is truncated")
    checksums = [0, *(checksum for (checksum,) in _CHECKSUM.iter_unpack(footer[_HEAD.size :]))]
    if _HEAD.unpack_from(footer) != (_MAGIC, blob_id.number, blob_id.size) or checksums[-1] != blob_id.checksum:
        raise BlobDamaged("its footer is damaged, or belongs to another file")
    for number, block in blocks.items():
        if add_to_checksum(checksums[number], block) != checksums[number + 1]:
            raise BlobDamaged(f"the checksum of block {number} is wrong")
