"""Digests, by which two clusters compare content without sending it. Unlike fingerprints, they depend on nothing else.

A file has one digest for each block, so they also show which parts differ. A tiny file stands for itself.
"""

from hashlib import sha256
from typing import Final

BLOCK_BYTES: Final = 64 * 1024
TINY_BYTES_MAX: Final = 256
DIGEST_BYTES: Final = 16


def digest_of(block: bytes) -> bytes:
    """Return the digest of one block."""
    return sha256(block).digest()[:DIGEST_BYTES]
