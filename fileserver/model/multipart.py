"""Multipart uploads: files that arrive in numbered parts, in any order and through any servers.

An unfinished upload is no file and takes no version, so lists, logs, watches and backups don't have it.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from fileserver.model.content.contents import PIECE_BYTES, Content, pieces_of
from fileserver.model.files import CHECKSUM_PREFIX, Attributes, Name

PARTS_ATTRIBUTE: Final = f"{CHECKSUM_PREFIX}parts"
"""The sizes of a multipart object's parts, with runs of equal ones abbreviated: ``5242880*3,17``."""
_RUN: Final = r"([0-9]{1,15})(?:\*([0-9]{1,5}))?"
"""Compiled on first use, since every start of the client imports this module."""
PART_BYTES_MIN: Final = 5 << 20
"""S3's minimum for all parts but the last."""
PARTS_MAX: Final = 10_000
"""The highest number of a part. The lowest is 1."""
PART_ATTRIBUTES_BYTES_MAX: Final = 256
"""Enough for two checksums. Attributes don't count for quotas."""
ABANDONED_SECONDS: Final = 24 * 60 * 60
"""An upload expires when it has had no new part for so long."""
LISTED_MAX: Final = 1000
"""The most uploads or parts in one answer."""
_PARTS_PER_FILE: Final = 1000
_SPARE_PIECES: Final = 1000


class UploadedPart(NamedTuple):
    """One part of an upload."""

    revision: int
    """That of the upload when this part was added."""
    size: int
    modified_us: int
    attributes: Attributes
    content: Content = b""


class MultipartUpload(NamedTuple):
    """An unfinished upload at one moment. Later changes don't affect it."""

    name: Name
    """The file that it will become."""
    id: bytes
    """Chosen by the client. Tells apart the uploads with one name."""
    revision: int
    """How often a part was added or replaced."""
    size: int
    """Of all parts together."""
    began_us: int
    """In microseconds since 1970."""
    deadline_us: int
    attributes: Attributes = ()
    parts: Mapping[int, UploadedPart] = {}
    """By number."""
    pieces: int = 0
    """Of all parts together. Only the store knows this."""

    @property
    def files(self) -> int:
        """How many files it counts as for quotas. Even empty parts take memory."""
        return 1 + len(self.parts) // _PARTS_PER_FILE

    def with_part(self, number: int, part: UploadedPart) -> MultipartUpload:
        """Return the upload with a part added or replaced."""
        size = self.size + part.size
        pieces = self.pieces + len(pieces_of(part.content))
        if (old := self.parts.get(number)) is not None:
            size -= old.size
            pieces -= len(pieces_of(old.content))
        return self._replace(revision=part.revision, size=size, parts={**self.parts, number: part}, pieces=pieces)


def pieces_max(upload: MultipartUpload) -> int:
    """Return of how many pieces an upload may consist. Only copies of files that were joined from tiny parts have more.

    Each part can have two short pieces, and appends make up to two for each `PIECE_BYTES`.
    """
    return _SPARE_PIECES + 2 * len(upload.parts) + 2 * upload.size // PIECE_BYTES


def parse_parts(text: str) -> list[int]:
    """Return the sizes in a `PARTS_ATTRIBUTE`; nothing if it is malformed."""
    sizes: list[int] = []
    for run in text.split(","):
        match = re.fullmatch(_RUN, run)
        if match is None:
            return []
        count = int(match[2] or 1)
        if len(sizes) + count > PARTS_MAX:
            return []
        sizes += [int(match[1])] * count
    return sizes
