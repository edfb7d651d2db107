"""Fingerprints, by which a backup says what content it has, so that a dump can leave that out.

A fingerprint is a hash of a file's identity, its date, its loose bytes and the ids of its blobs. So it takes no disk
read, and stays the same if the file is renamed, gets other attributes or becomes a kept version. Unlike a version, it
can't mean other content in another cluster, or in one whose disks have all been rolled back. Equal content may get a
new fingerprint, as after a compaction, which costs only a transfer.
"""

from __future__ import annotations

from binascii import b2a_base64
from bisect import bisect_left
from collections.abc import Generator, Iterator, Sequence
from hashlib import sha256
from typing import Final

from fileserver.model.answers import FINGERPRINT_BYTES, FilePage
from fileserver.model.content.contents import pieces_of
from fileserver.model.files import File, Name
from fileserver.store.store import Store
from fileserver.store.tables.kept.dump_view import SEPARATOR

_STEP_BYTES: Final = 1 << 20
"""How much is hashed before other connections get their turns."""
_PARTS: Final = 8192
"""The known fingerprints are cut into this many parts at most, and a lookup scans one."""
_EXTENT_BYTES: Final = 1024
"""Hashing this much takes as long as an extent."""


def fingerprints_of(files: Sequence[tuple[Name, File]], store: Store) -> Generator[FilePage, None, dict[Name, bytes]]:
    """Return the fingerprint of each file, and yield an empty page after each step."""
    found = {}
    work = 0
    for name, file in files:
        # The row of a current version has neither date nor identity, but may have the same content as its file.
        dated = file if file.modified_us else store.lookup(name.partition(SEPARATOR)[0]) or file
        # Loose bytes have a hash of their own, so that they can't pose as the description of an extent.
        layout = sha256(b"%d %d;" % (dated.identity, dated.modified_us))
        loose = sha256()
        loose_bytes = 0
        for piece in pieces_of(file.content):
            if isinstance(piece, bytes):
                loose.update(piece)
                loose_bytes += len(piece)
                work += len(piece)
            else:
                layout.update(b"%d %d %d %d %d %d;" % (loose_bytes, *piece.blob.id, piece.start, piece.end))
            work += _EXTENT_BYTES
            if work >= _STEP_BYTES:
                work = 0
                yield FilePage([], 0)
        layout.update(loose.digest())
        found[name] = b2a_base64(layout.digest())[:FINGERPRINT_BYTES]
    return found


class KnownContent:
    """The sorted fingerprints of a request. They stay packed, because a set of millions takes too long to build."""

    def __init__(self, packed: bytes) -> None:
        self._packed: Final = packed
        self._stride: Final = FINGERPRINT_BYTES * (len(packed) // FINGERPRINT_BYTES // _PARTS + 1)
        self._lasts: Final = [
            packed[end - FINGERPRINT_BYTES : end] for end in range(self._stride, len(packed), self._stride)
        ]

    def __contains__(self, fingerprint: bytes) -> bool:
        """Return whether the client has this content."""
        start = bisect_left(self._lasts, fingerprint) * self._stride
        return self._packed.find(fingerprint, start, start + self._stride) >= 0

    def emptied(
        self, files: Sequence[tuple[Name, File]], fingerprints: dict[Name, bytes], bytes_max: int
    ) -> Iterator[list[tuple[Name, File]]]:
        """Empty the files that the client has, and yield all files in groups with limited content."""
        group: list[tuple[Name, File]] = []
        size = 0
        for name, file in files:
            sent = file._replace(size=0, content=b"") if fingerprints[name] in self else file
            if group and size + sent.size > bytes_max:
                yield group
                group = []
                size = 0
            group.append((name, sent))
            size += sent.size
        yield group
