"""One file in packed form, and the rules for which files can be packed.

A *record* is a CBOR array of the version, the deadline, the date, the origin, the content, and then the key and value
of each attribute. The origin is JSON, or empty. A rope is an array of its pieces, in which ``[digest]`` stands for the
entry's next blob.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import chain
from typing import Any, Final, NamedTuple
from zlib import crc32

import cbor2

from fileserver.model.blobs import PACKED_ID, ZEROS, BlobId, Extent, as_blob_id, pack_ids
from fileserver.model.contents import SHARED_BYTES_MIN, SHARED_PIECES_MIN, Content, Piece, Rope, extents_of
from fileserver.model.files import PATH_BYTES_MAX, Name, StoredFile
from fileserver.model.lock_marks import LOCK_MARK
from fileserver.model.metadata_table import Origin
from fileserver.model.names import path_of
from fileserver.model.schema import from_json, to_json
from fileserver.store.content.blob_table import BlobTable
from fileserver.store.tables.files.attributes import FEW_ATTRIBUTES

NAME_SEPARATOR: Final = b"\n"
HASH_BYTES: Final = 2
_HIGH_ESCAPE: Final = re.compile(rb"%(?:7F|C2|E[123])")


class Entry(NamedTuple):
    """A packed file. What a start needs to know is outside the record, so that it needn't decode that."""

    name: Name
    name_hash: bytes
    size: int
    is_indexed: bool
    """Whether the file has a deadline or an origin, which the table indexes."""
    blob_ids: bytes
    record: bytes


def encode_entry(name: Name, file: StoredFile) -> Entry | None:
    """Pack a file; return None if it has to stay unpacked.

    Copies share long content and attributes, which packing would multiply. Locks are short-lived, and ``top`` has to
    find them quickly.
    """
    version, deadline_us, size, content, attributes, modified_us, origin = file
    if len(attributes) > FEW_ATTRIBUTES or LOCK_MARK in attributes:
        return None
    if not (_is_simple(content) and _suits_pages(name)):
        return None
    blob_ids = b""
    encoded_content: object = content
    if isinstance(content, tuple):
        blob_ids = pack_ids([extent.blob.id for extent in extents_of(content)])
        encoded_content = [[piece.blob.digest] if isinstance(piece, Extent) else piece for piece in content]
    encoded_origin = to_json(Origin(*origin)) if origin else b""
    record = cbor2.dumps([version, deadline_us, modified_us, encoded_origin, encoded_content, *chain(*attributes)])
    if len(record) >= SHARED_BYTES_MIN:
        return None
    return Entry(name, hash_of(name), size, bool(deadline_us or origin), blob_ids, record)


def decode_entry(entry: Entry, blobs: BlobTable) -> StoredFile:
    """Return a file that equals the one that was packed."""
    version, deadline_us, modified_us, encoded_origin, content, *texts = cbor2.loads(entry.record)
    if entry.blob_ids:
        content = _decode_rope(content, blob_ids_in(entry.blob_ids), blobs)
    attributes = tuple(zip(texts[::2], texts[1::2], strict=True))
    origin = from_json(Origin, encoded_origin).packed if encoded_origin else ()
    return version, deadline_us, entry.size, content, attributes, modified_us, origin


def hash_of(name: Name) -> bytes:
    """Return the low bytes of a name's CRC-32."""
    return (crc32(name) & 0xFFFF).to_bytes(HASH_BYTES, "little")


def blob_ids_in(packed: bytes) -> Iterator[BlobId]:
    """Iterate over the ids of an entry or a page."""
    return map(as_blob_id, PACKED_ID.iter_unpack(packed))


def _is_simple(content: Content) -> bool:
    """Return whether content is short, or a few whole blobs between short ends. Nothing seals or compacts that."""
    if isinstance(content, bytes):
        return len(content) < SHARED_BYTES_MIN
    if len(content) >= SHARED_PIECES_MIN or bytes in map(type, content[1:-1]):
        return False
    return all(map(_is_simple_piece, content))


def _is_simple_piece(piece: Piece) -> bool:
    if isinstance(piece, bytes):
        return len(piece) < SHARED_BYTES_MIN
    return piece.blob is not ZEROS and len(piece) == piece.blob.id.size


def _suits_pages(name: Name) -> bool:
    """Return whether a name can be in a page.

    An escape such as that of a no-break space sorts before all letters, but its character after them. Pages are sorted
    both by name and by path, so one such name would keep all its neighbours out.
    """
    if len(name) > PATH_BYTES_MAX or NAME_SEPARATOR in name:
        return False
    return path_of(name) == name or not _HIGH_ESCAPE.search(name)


def _decode_rope(encoded: list[Any], ids: Iterator[BlobId], blobs: BlobTable) -> Rope:
    pieces: list[Piece] = []
    for piece in encoded:
        if isinstance(piece, bytes):
            pieces.append(piece)
        else:
            blob = blobs.open(next(ids))
            (blob.digest,) = piece
            pieces.append(blob.whole())
    return tuple(pieces)
