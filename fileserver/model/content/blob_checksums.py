"""The checksums of blobs. They have a module of their own, because clients need none, and ``crc32c`` loads slowly."""

from __future__ import annotations

from collections.abc import Iterable
from functools import reduce

from crc32c import crc32c


def checksum_of(blocks: Iterable[bytes]) -> int:
    """Return the checksum for the id of a blob."""
    return reduce(add_to_checksum, blocks, 0)


def add_to_checksum(checksum: int, block: bytes | memoryview) -> int:
    """Continue a checksum. This keeps the interpreter's lock, since getting it back takes longer than a block."""
    return crc32c(block, checksum, gil_release_mode=0)
