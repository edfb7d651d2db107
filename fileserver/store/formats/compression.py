"""Compression of batches.

Theory of operation
    Every server receives and saves each batch, so smaller batches save work on all of them. The server that builds a
    batch compresses it once. All servers decompress it to apply it; the store keeps content uncompressed.

    LZ4's block format is fast, halves typical text, and gives up early on data that it can't compress. Of the libraries
    for this format, cramjam has wheels for all Pythons and systems.
"""

from __future__ import annotations

from typing import Final

import cramjam

CONTENT_BYTES_MIN: Final = 8192
"""Batches with less content than this aren't compressed, because disks write whole blocks anyway."""
_SAVED_SHARE_MIN: Final = 8
"""Compression has to save one eighth, or it isn't used."""
_SAMPLED_BYTES_MIN: Final = 100_000
_SAMPLES: Final = 4
_SAMPLE_BYTES: Final = 2048
_RATIO_MAX: Final = 255
"""The highest compression ratio that LZ4 can reach."""
_BLOCK_BYTES_MAX: Final = 0x7E00_0000
"""More can't be compressed with LZ4 at once."""


def compress_block(plain: bytes | memoryview) -> bytes | None:
    """Compress data; return None if that saves too little."""
    if len(plain) >= _SAMPLED_BYTES_MIN and not _has_compressible_sample(memoryview(plain)):
        return None
    packed = cramjam.lz4.compress_block(plain, store_size=False)
    return bytes(packed) if len(packed) <= len(plain) - len(plain) // _SAVED_SHARE_MIN else None


def _has_compressible_sample(plain: memoryview) -> bool:
    """Try a few places. Most large files are compressed already, and trying all of one costs as much as sending it."""
    sample = b"".join(plain[start : start + _SAMPLE_BYTES] for start in range(0, len(plain), len(plain) // _SAMPLES))
    return len(cramjam.lz4.compress_block(sample, store_size=False)) < len(sample)


def decompress_block(packed: bytes, size: int) -> bytes:
    """Return the ``size`` bytes that `compress_block` was given. Raises ValueError if the data is damaged."""
    if size > min(_RATIO_MAX * len(packed), _BLOCK_BYTES_MAX):  # Don't let a damaged size reserve a lot of memory.
        raise ValueError(f"{len(packed)} compressed bytes can't contain {size} bytes")
    plain = bytearray(size)
    try:
        actual = cramjam.lz4.decompress_block_into(packed, plain)
    except cramjam.DecompressionError as error:
        raise ValueError(f"the compressed data is damaged: {error}") from error
    if actual != size:
        raise ValueError(f"decompressed to {actual} bytes instead of {size}")
    return bytes(plain)
