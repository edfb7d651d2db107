"""Lets the attributes of different files share memory."""

from __future__ import annotations

from functools import lru_cache
from typing import Final

FEW_ATTRIBUTES: Final = 16
"""Going through more attributes than this takes longer than the rest of a change."""


@lru_cache(maxsize=256)
def _shared_key(key: str) -> str:
    return key


@lru_cache(maxsize=256)
def shared_attribute(attribute: tuple[str, str]) -> tuple[str, str]:
    """Return an equal attribute that shares memory with recent ones. Most files have the same keys, type and mode."""
    return _shared_key(attribute[0]), attribute[1]
