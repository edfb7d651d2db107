"""The checksums that ``put`` and S3 clients store as attributes."""

from __future__ import annotations

import hashlib
import re
from base64 import b64encode
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from io import FileIO
from typing import Final, NamedTuple

from fileserver.client.transfer.threads import in_thread
from fileserver.model.attributes.checksums import ALGORITHMS, Hash
from fileserver.model.files import CHECKSUM_PREFIX
from fileserver.platforms.entries import entries

FASTEST: Final = "crc32c"
_ETAG: Final = "etag"
STORED: Final = (FASTEST, _ETAG)
"""What ``put`` stores. S3 clients expect the MD5 as the ETag."""
_PIECE_BYTES: Final = 1 << 20
_STEP_BYTES: Final = 16 * _PIECE_BYTES
"""What one thread reads. A cancellation has to wait for it."""

_md5: Final = partial(hashlib.md5, usedforsecurity=False)
_ALGORITHMS: Final[Mapping[str, Callable[[], Hash]]] = {
    **{name: ALGORITHMS[name] for name in (FASTEST, "crc64nvme")},
    _ETAG: _md5,
    **ALGORITHMS,
    "md5chksum": _md5,  # rclone adds this to a multipart upload.
}
"""By the end of the attribute's key, in order of preference."""
_KEYS: Final = [(CHECKSUM_PREFIX + algorithm, algorithm) for algorithm in _ALGORITHMS]
_HASHES_FIRST: Final = sorted(_KEYS, key=lambda pair: pair[1].startswith("crc"))
_is_of_whole_content: Final = re.compile(r"[A-Za-z0-9+/=]{8,44}").fullmatch
"""A checksum of the checksums of parts ends in a dash and their number."""


class Checksum(NamedTuple):
    """A checksum of a file's whole content, as its attribute has it."""

    algorithm: str
    text: str


def checksum_in(attributes: Mapping[str, str], *, prefers_hash: bool = False) -> Checksum | None:
    """Return the stored checksum that is fastest to compare, or a hash rather than a CRC; None if there is none."""
    for key, algorithm in _HASHES_FIRST if prefers_hash else _KEYS:
        text = attributes.get(key)
        if text and _is_of_whole_content(text):
            return Checksum(algorithm, text)
    return None


class Digests:
    """Computes checksums of the content that is written to it."""

    def __init__(self, algorithms: Iterable[str], content: bytes = b"") -> None:
        self._hashes: Final = {algorithm: _ALGORITHMS[algorithm]() for algorithm in algorithms}
        self.write(content)

    def write(self, data: bytes, /) -> None:
        """Add content."""
        for each in self._hashes.values():
            each.update(data)

    async def add_file(self, file: FileIO, size_bytes: int) -> Digests:
        """Add a file that is expected to have this size, without moving its position. Return these digests."""

        def add_step(start: int) -> None:
            for offset in range(start, min(start + _STEP_BYTES, size_bytes + 1), _PIECE_BYTES):
                self.write(entries.read_at(file.fileno(), min(_PIECE_BYTES, size_bytes + 1), offset))

        if size_bytes < _PIECE_BYTES:
            add_step(0)
        else:
            for start in range(0, size_bytes + 1, _STEP_BYTES):
                await in_thread(add_step, start)
        return self

    def checksum(self, algorithm: str) -> Checksum:
        """Return one of the results."""
        digest = self._hashes[algorithm].digest()
        return Checksum(algorithm, digest.hex() if algorithm == _ETAG else b64encode(digest).decode())

    def attributes(self) -> dict[str, str]:
        """Return all results as attributes."""
        return {CHECKSUM_PREFIX + algorithm: self.checksum(algorithm).text for algorithm in self._hashes}
