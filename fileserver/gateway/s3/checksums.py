"""The checksums that S3 clients send with content, by their lower-case names. Their values are in Base64."""

from __future__ import annotations

import hashlib
from base64 import b64decode, b64encode
from collections.abc import Iterable, Mapping
from typing import Final

import anycrc

from fileserver.gateway.s3.errors import S3Error
from fileserver.model.attributes.checksums import ALGORITHMS

HEADER_PREFIX: Final = "x-amz-checksum-"
_EMPTY_MD5: Final = b64encode(hashlib.md5(usedforsecurity=False).digest()).decode()
OF_EMPTY_CONTENT: Final = {HEADER_PREFIX + name: b64encode(new().digest()).decode() for name, new in ALGORITHMS.items()}
"""The headers with the checksums of no bytes."""
_SETTINGS: Final = ("algorithm", "mode", "type")
"""Headers with the same prefix that aren't checksums."""


CRCS: Final = {
    "crc32": anycrc.Model("CRC32"),
    "crc32c": anycrc.Model("CRC32-ISCSI"),
    "crc64nvme": anycrc.Model("CRC64-NVME"),
}
_SIZES: Final = {algorithm: len(new().digest()) for algorithm, new in ALGORITHMS.items()}


def algorithm_named(name: str) -> str:
    """Return the key in `ALGORITHMS` for a name in any case. Raises S3Error."""
    if name.lower() not in ALGORITHMS:
        raise S3Error("NotImplemented", f"This checksum isn't supported. Use one of {', '.join(ALGORITHMS).upper()}.")
    return name.lower()


def checksum_in(headers: Mapping[str, str]) -> tuple[str, str] | None:
    """Return the algorithm and the unchecked value of the checksum in headers or trailers, if any. Raises S3Error."""
    found = [
        (algorithm_named(suffix), value)
        for name, value in headers.items()
        if name.startswith(HEADER_PREFIX) and (suffix := name.removeprefix(HEADER_PREFIX)) not in _SETTINGS
    ]
    if len(found) > 1:
        raise S3Error("InvalidRequest", f"Send only one {HEADER_PREFIX} header.")
    return found[0] if found else None


def describes_content(headers: Mapping[str, str]) -> bool:
    """Return whether a request without a body has a checksum, other than the MD5 of that empty body."""
    return checksum_in(headers) is not None or headers.get("content-md5", _EMPTY_MD5) != _EMPTY_MD5


def combine(algorithm: str, parts: Iterable[tuple[bytes, int]]) -> bytes:
    """Return one of the `CRCS` of some content, given the digest and the size of each of its parts."""
    value = 0
    for digest, size_bytes in parts:
        value = CRCS[algorithm].combine(value, int.from_bytes(digest, "big"), size_bytes)
    return value.to_bytes(_SIZES[algorithm], "big")


def decode(algorithm: str, value: str) -> bytes:
    """Return the digest that a checksum's value stands for. Raises S3Error."""
    digest = from_base64(value)
    if len(digest) != _SIZES[algorithm]:
        raise S3Error("InvalidRequest", f"{HEADER_PREFIX}{algorithm} must be {_SIZES[algorithm]} bytes in Base64.")
    return digest


def encode(digest: bytes) -> str:
    """Return a digest in Base64."""
    return b64encode(digest).decode()


def from_base64(value: str) -> bytes:
    """Return the bytes of a value in Base64; none if it is malformed."""
    try:
        return b64decode(value, validate=True)
    except ValueError:
        return b""
