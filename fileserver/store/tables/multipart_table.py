"""The unfinished multipart uploads of a store, indexed by path and by deadline."""

from __future__ import annotations

from collections.abc import Iterator
from hashlib import blake2b
from heapq import merge
from itertools import chain
from typing import TypeAlias

import attrs
from sortedcontainers import SortedDict, SortedList

from fileserver.model.content.blobs import Extent
from fileserver.model.content.contents import pieces_of, unused_bytes
from fileserver.model.files import Name
from fileserver.model.multipart import MultipartUpload
from fileserver.model.names import AFTER_ALL_PATHS, path_of, stem_of
from fileserver.model.quotas import Growth
from fileserver.store.content.medium import hidden_bytes
from fileserver.store.tables.quota_table import QuotaTable

UploadChange: TypeAlias = tuple[MultipartUpload | None, MultipartUpload | None]
"""An upload before and after a change."""


def growth_of(change: UploadChange) -> list[Growth]:
    """Return what a change adds to the use of quotas."""
    signed = zip(change, (-1, 1), strict=True)
    return [(upload.name, sign * upload.size, sign * upload.files) for upload, sign in signed if upload]


def unused_growth_of(change: UploadChange, quotas: QuotaTable) -> list[tuple[Name, int]]:
    """Return what a change adds to the unused bytes of quotas."""
    old, new = change
    if not quotas.by_prefix:
        return []
    if old and new and new.revision > old.revision:  # Going through all parts for each new one would be quadratic.
        number = max(new.parts, key=new.parts.__getitem__)  # Parts compare by their revisions.
        parts = [upload.parts[number] for upload in (old, new) if number in upload.parts]
        pieces = [piece for part in parts for piece in pieces_of(part.content)]
        if not any(type(piece) is Extent and len(piece) < piece.blob.id.size for piece in pieces):
            return []
    return [
        (upload.name, sign * _unused_in(upload))
        for upload, sign in zip(change, (-1, 1), strict=True)
        if upload and quotas.counts_unused and quotas.applying_to(upload.name)
    ]


def _unused_in(upload: MultipartUpload) -> int:
    """Count medium blobs too, because the leader unseals no parts."""
    pieces = tuple(chain.from_iterable(pieces_of(part.content) for part in upload.parts.values()))
    return unused_bytes(pieces) + hidden_bytes(pieces)


def _key(upload: MultipartUpload) -> tuple[bytes, Name, bytes]:
    return path_of(upload.name), upload.name, upload.id


def _fingerprint(upload: MultipartUpload) -> int:
    """Return what an upload adds to the digest. The revision identifies its parts, as a version identifies content."""
    text = ascii((*upload[:-2], len(upload.parts)))
    return int.from_bytes(blake2b(text.encode(), digest_size=16).digest(), "little")


@attrs.define(eq=False, repr=False)
class MultipartTable:
    """All unfinished uploads. Its attributes are for reading only."""

    _uploads: SortedDict = attrs.field(factory=SortedDict, init=False)
    """By path, name and id."""
    deadlines: SortedList = attrs.field(factory=SortedList, init=False)
    """A tuple (deadline in microseconds, name, id) for each upload."""
    entries: int = attrs.field(default=0, init=False)
    """The number of uploads and parts."""
    content_bytes: int = attrs.field(default=0, init=False)
    digest: int = attrs.field(default=0, init=False)

    def get(self, name: Name, upload_id: bytes) -> MultipartUpload | None:
        """Return an upload, or None if it doesn't exist."""
        upload: MultipartUpload | None = self._uploads.get((path_of(name), name, upload_id))
        return upload

    def copy(self) -> list[MultipartUpload]:
        """Return all uploads by path and id."""
        return [*map(self._uploads.__getitem__, self._uploads)]

    def copy_unsorted(self) -> list[MultipartUpload]:
        """Return all uploads in the order of their last changes. This looks up no key, so a million cause no pause."""
        return [*dict.values(self._uploads)]

    def scan(self, prefixes: tuple[Name, ...], start: Name = b"", after: bytes = b"") -> Iterator[MultipartUpload]:
        """Yield the uploads with one of the prefixes by path and id, after the id ``after`` of the name ``start``."""
        return merge(*(self._scan(prefix, (path_of(start), start, after)) for prefix in prefixes), key=_key)

    def _scan(self, prefix: Name, after: tuple[bytes, ...]) -> Iterator[MultipartUpload]:
        path = path_of(stem_of(prefix))
        for key in self._uploads.irange(max(after, (path,)), (path + AFTER_ALL_PATHS,), inclusive=(False, False)):
            upload = self._uploads[key]
            if upload.name.startswith(prefix):
                yield upload

    def first_due(self, clock_us: int) -> MultipartUpload | None:
        """Return the upload that expires first, if it does so at ``clock_us`` or earlier."""
        if not self.deadlines:
            return None
        deadline_us, name, upload_id = self.deadlines[0]
        return self.get(name, upload_id) if deadline_us <= clock_us else None

    def apply(self, change: UploadChange) -> None:
        """Add, replace or remove an upload."""
        old, new = change
        if old is not None:
            del self._uploads[_key(old)]
            self.deadlines.remove((old.deadline_us, old.name, old.id))
            self._count(old, -1)
            assert self._uploads or self.entries == self.content_bytes == 0, "the last upload leaves nothing behind"
        if new is not None:
            self._uploads[_key(new)] = new
            self.deadlines.add((new.deadline_us, new.name, new.id))
            self._count(new, 1)

    def _count(self, upload: MultipartUpload, sign: int) -> None:
        self.entries += sign * (1 + len(upload.parts))
        self.content_bytes += sign * upload.size
        self.digest += sign * _fingerprint(upload)
