"""Buffers of bytes, and how to pass many of them to one system call."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TypeAlias

Chunk: TypeAlias = bytes | bytearray | memoryview
"""Any buffer that can be read, sent or written."""


def skip_bytes(parts: Sequence[Chunk], size_bytes: int) -> list[Chunk]:
    """Return the parts without their first ``size_bytes`` bytes, uncopied."""
    for position, part in enumerate(parts):
        if size_bytes < len(part):
            return [memoryview(part)[size_bytes:], *parts[position + 1 :]]
        size_bytes -= len(part)
    return []


def join_small(parts: Iterable[Chunk], large_bytes_min: int) -> list[Chunk]:
    """Join neighbouring parts that are smaller than ``large_bytes_min``, and leave larger ones uncopied."""
    buffers: list[Chunk] = []
    small: list[Chunk] = []
    for part in parts:
        if len(part) < large_bytes_min:
            small.append(part)
            continue
        if small:
            buffers.append(b"".join(small))
            small = []
        buffers.append(part)
    if small:
        buffers.append(b"".join(small))
    return buffers
