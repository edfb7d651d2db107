"""Hashes stored records, so that servers can compare their tables."""

from __future__ import annotations

from hashlib import blake2b
from typing import Final

from fileserver.model.schema import to_json

_FINGERPRINT_BYTES: Final = 16


def fingerprint_of(record: object) -> int:
    """Return a hash of all stored fields. Tables add these up, so that a change costs only one record."""
    return int.from_bytes(blake2b(to_json(record), digest_size=_FINGERPRINT_BYTES).digest(), "little")
