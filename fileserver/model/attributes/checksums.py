"""The algorithms of the checksums that files have as attributes, by S3's names for them."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final, Protocol

import anycrc


class Hash(Protocol):
    """What `hashlib`'s objects and CRCs have in common."""

    def update(self, data: bytes | bytearray, /) -> None:
        """Add data."""

    def digest(self) -> bytes:
        """Return the checksum of the data so far."""


class _Crc:
    def __init__(self, extend: Callable[[bytes | bytearray, int], int], size_bytes: int) -> None:
        self._extend: Final = extend
        self._size_bytes: Final = size_bytes
        self._value = 0

    def update(self, data: bytes | bytearray, /) -> None:
        self._value = self._extend(data, self._value)

    def digest(self) -> bytes:
        return self._value.to_bytes(self._size_bytes, "big")


ALGORITHMS: Final[Mapping[str, Callable[[], Hash]]] = {
    "crc32": partial(_Crc, anycrc.Model("CRC32").calc, 4),
    # The package crc32c is faster by 0.1 ms per MiB, but importing it would add 20 ms to each put and get.
    "crc32c": partial(_Crc, anycrc.Model("CRC32C").calc, 4),
    "crc64nvme": partial(_Crc, anycrc.Model("CRC64-NVME").calc, 8),
    "sha1": partial(hashlib.sha1, usedforsecurity=False),
    "sha256": hashlib.sha256,
}
