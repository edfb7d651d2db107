"""What a file adds to the digest and the other totals of its table."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import repeat
from operator import add
from typing import Final, NamedTuple
from zlib import crc32

from fileserver.model.attributes.metadata_table import Origin
from fileserver.model.content.contents import PIECE_BYTES, memory_of
from fileserver.model.files import FLAGS_ATTRIBUTE, FLAGS_MAX, Attributes, File, Name, PackedOrigin
from fileserver.model.schema import to_json

_RELEASED_FIELDS: Final = 8
"""The number of fields that an origin had in release 0.9.0. All of them are integers or booleans."""


class Totals(NamedTuple):
    """The sums that a table can't compute from pages without decoding every file. Snapshots store them."""

    digest: int
    large_bytes: int
    small_rope_bytes: int
    rope_bytes: int
    """The `memory_of` all ropes."""

    def without(self, name: Name, file: File) -> Totals:
        """Return the totals without one of their files."""
        digest, large_bytes, small_rope_bytes, rope_bytes = self
        details = total_of(file.attributes) + total_of_origin(file.origin)
        digest -= fingerprint(file.version, file.deadline_us) + fingerprint_of_details(name, details)
        if isinstance(file.content, tuple):
            rope_bytes -= memory_of(file.content)
            if file.size > PIECE_BYTES:
                large_bytes -= file.size
            else:
                small_rope_bytes -= file.size
        return Totals(digest, large_bytes, small_rope_bytes, rope_bytes)


def fingerprint(version: int, deadline_us: int) -> int:
    """Return what a file adds to the digest of all files.

    The version identifies the content, since no two changes have the same version.
    """
    return version + (deadline_us << 64)


def fingerprint_of_details(name: Name, total: int) -> int:
    """Return what a `total_of` or a `total_of_origin` adds to the digest of all files."""
    return (crc32(name) + 1) * total << 160


def total_of(attributes: Attributes) -> int:
    """Return the part of a file's fingerprint that depends on its attributes. Flags count as in cluster version 1."""
    total, _ = total_and_size_of(attributes)
    return total


def total_and_size_of(attributes: Attributes, skipped: Attributes = ()) -> tuple[int, int]:
    """Return the `total_of` some attributes and their length in a page, without those that are ``skipped``."""
    total = 0
    size_bytes = -1 if attributes else 0  # No separator follows the last value.
    for key, value in attributes:
        if (key, value) in skipped:
            continue
        encoded = f"{key}\0{value}".encode()
        total += int(value) if key == FLAGS_ATTRIBUTE else (crc32(encoded) + 1) * (FLAGS_MAX + 1)
        size_bytes += len(encoded) + 1
    return total, size_bytes


def total_of_origin(origin: PackedOrigin) -> int:
    """Return the part of a file's fingerprint that depends on its origin: a checksum of its declared form."""
    if not origin:
        return 0
    if len(origin) <= _RELEASED_FIELDS:
        encoded = _released_form(origin)
    else:
        encoded = to_json(Origin(*origin))
    return (crc32(encoded) + 1) * (FLAGS_MAX + 1)


def _released_form(origin: PackedOrigin) -> bytes:
    """Encode an origin as release 0.9.0 did. Snapshots store the digest, and an upgrade mustn't visit every file."""
    identity, renamed_us, *later = origin
    text = f"\0{renamed_us} {identity}"
    if later:
        text += ascii(later)
    return text.encode()


def checksums_of(keys: Sequence[str], columns: Sequence[Sequence[str]], files: int) -> Iterable[int]:
    """Return each file's `total_of` divided by ``FLAGS_MAX + 1``, given attributes other than flags by column.

    A column with a single value applies to all files.
    """
    common = len(keys)
    varying = []
    for key, values in zip(keys, columns, strict=True):
        checksums = map(crc32, map(str.encode, values), repeat(crc32(f"{key}\0".encode())))
        if len(values) == 1:
            common += next(checksums)
        else:
            varying.append(checksums)
    totals: Iterable[int] = repeat(common, files)
    for checksums in varying:
        totals = map(add, totals, checksums)
    return totals
