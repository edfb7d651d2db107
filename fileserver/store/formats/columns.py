"""Columns of little-endian numbers."""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from struct import Struct, pack, unpack
from typing import Any


@lru_cache(maxsize=1024)
def sizes_column(count: int) -> Struct:
    """Return the layout of ``count`` unsigned numbers of four bytes."""
    return Struct(f"<{count}I")


@lru_cache(maxsize=1024)
def numbers_column(count: int) -> Struct:
    """Return the layout of ``count`` signed numbers of eight bytes."""
    return Struct(f"<{count}q")


def pack_numbers(numbers: Sequence[int]) -> bytes | int:
    """Encode unsigned numbers for a snapshot, in eight bytes each; as 0 if all of them are 0."""
    return pack(f"<{len(numbers)}Q", *numbers) if any(numbers) else 0


def unpack_numbers(column: Any, count: int) -> list[int]:
    """Decode what `pack_numbers` returned for ``count`` numbers. Raises ValueError for anything else."""
    if type(column) is int and column == 0:
        return [0] * count
    if type(column) is not bytes or len(column) != 8 * count:
        raise ValueError(f"expected a column of numbers with {count} items, got {column!r:.50}")
    return list(unpack(f"<{count}Q", column))
