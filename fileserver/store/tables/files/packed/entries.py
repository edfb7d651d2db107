"""One file in packed form, and the rules for which files can be packed.

A *record* begins with the version, the deadline and the date (8 bytes each, little-endian), and the lengths of the next
two parts (2 bytes each). Then follow:

1. the origin as JSON, if the file has one
2. the key and value of each attribute, separated by NUL
3. the content. A rope is a CBOR array of its pieces, in which ``[digest]`` stands for the entry's next blob
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import chain, repeat
from struct import Struct
from typing import Final, NamedTuple, TypeAlias
from zlib import crc32

import cbor2

from fileserver.model.attributes.metadata_table import Origin
from fileserver.model.content.blobs import PACKED_ID, ZEROS, BlobId, Extent, as_blob_id, pack_ids
from fileserver.model.content.contents import SHARED_BYTES_MIN, SHARED_PIECES_MIN, Content, Piece, Rope, extents_of
from fileserver.model.files import PATH_BYTES_MAX, Attributes, Name, StoredFile, as_file
from fileserver.model.locks.lock_marks import LOCK_MARK, is_lock
from fileserver.model.names import path_of
from fileserver.model.schema import from_json, to_json
from fileserver.store.content.blob_table import BlobTable
from fileserver.store.tables.files.attributes import FEW_ATTRIBUTES, shared_attribute

NAME_SEPARATOR: Final = b"\n"
HASH_BYTES: Final = 2
_HEAD: Final = Struct("<qqqHH")
_HEAD_BYTES: Final = _HEAD.size
_ATTRIBUTES_LENGTH: Final = Struct(f"<{_HEAD.size - 2}xH")
_SEPARATOR_BYTE: Final = ord(NAME_SEPARATOR)
"""Searching for a number is ten times as fast as for a byte string."""
_HIGH_ESCAPE: Final = re.compile(rb"%(?:7F|C2|E[123])")


class PageEntry(NamedTuple):
    """A packed file. What a start needs to know is outside the record, so that it needn't decode that."""

    name: Name
    name_hash: bytes
    size: int
    is_indexed: bool
    """Whether the file has a deadline or an origin, which the table indexes."""
    blob_ids: bytes
    record: bytes


EntryFields: TypeAlias = tuple[Name, bytes, int, bool, bytes, bytes]
"""A `PageEntry`, or a plain tuple with its fields."""
as_entry: Final = partial(tuple.__new__, PageEntry)
"""Convert the fields of an entry, twice as fast as ``PageEntry(*fields)``."""


def encode_entry(name: Name, file: StoredFile) -> PageEntry | None:
    """Pack a file; return None if it has to stay unpacked.

    Copies share long content and attributes, which packing would multiply. Locks are short-lived, and ``top`` has to
    find them quickly.
    """
    version, deadline_us, size, content, attributes, modified_us, origin = file
    is_long = size >= SHARED_BYTES_MIN and isinstance(content, bytes)  # The packer meets these again and again.
    if is_long or not _suits_pages(name):
        return None
    if deadline_us and is_lock(as_file(file)):
        return None
    if LOCK_MARK in attributes:  # Snapshots contain pages, and release 0.9.0 reports such an entry as corrupt.
        return None
    blob_ids = b""
    if isinstance(content, tuple):
        if not _is_simple(content):
            return None
        blob_ids = pack_ids([extent.blob.id for extent in extents_of(content)])
        content = cbor2.dumps([[piece.blob.digest] if isinstance(piece, Extent) else piece for piece in content])
    encoded_attributes = _encode_attributes(attributes) if attributes else b""
    if encoded_attributes is None or len(encoded_attributes) + len(content) >= SHARED_BYTES_MIN:
        return None
    encoded_origin = to_json(Origin(*origin)) if origin else b""
    head = _HEAD.pack(version, deadline_us, modified_us, len(encoded_origin), len(encoded_attributes))
    record = head + encoded_origin + encoded_attributes + content
    return as_entry((name, hash_of(name), size, bool(deadline_us or origin), blob_ids, record))


def decode_entry(entry: EntryFields, blobs: BlobTable | None) -> StoredFile:
    """Return a file that equals the one that was packed, and takes as little memory.

    Listings pass no ``blobs``. Then content that has any is left out, and the attributes share no memory.
    """
    _, _, size, _, blob_ids, record = entry
    version, deadline_us, modified_us, origin_bytes, attributes_bytes = _HEAD.unpack_from(record)
    if not (origin_bytes or attributes_bytes or blob_ids):
        return version, deadline_us, size, record[_HEAD_BYTES:], (), modified_us, ()
    attributes_at = _HEAD_BYTES + origin_bytes
    content_at = attributes_at + attributes_bytes
    origin = from_json(Origin, record[_HEAD_BYTES:attributes_at]).packed if origin_bytes else ()
    attributes = _decode_attributes(record[attributes_at:content_at]) if attributes_bytes else ()
    if attributes and blobs is not None:
        attributes = tuple(map(shared_attribute, attributes))
    content: Content = b""
    if not blob_ids:
        content = record[content_at:]
    elif blobs is not None:
        content = _decode_rope(record[content_at:], blob_ids_in(blob_ids), blobs)
    return version, deadline_us, size, content, attributes, modified_us, origin


def packed_bytes(all_attributes: Iterable[Attributes]) -> int:
    """Return the length that the attributes of some files have in records."""
    texts = map("\0".join, map(chain.from_iterable, all_attributes))
    return len("".join(texts).encode(errors="replace"))


def attribute_bytes_in(records: bytes, offsets: Iterable[int]) -> int:
    """Return the `packed_bytes` of the records at these offsets, without decoding them."""
    return sum(chain.from_iterable(map(_ATTRIBUTES_LENGTH.unpack_from, repeat(records), offsets)))


def hash_of(name: Name) -> bytes:
    """Return the low bytes of a name's CRC-32."""
    return (crc32(name) & 0xFFFF).to_bytes(HASH_BYTES, "little")


def blob_ids_in(packed: bytes) -> Iterator[BlobId]:
    """Iterate over the ids of an entry or a page."""
    return map(as_blob_id, PACKED_ID.iter_unpack(packed))


def _encode_attributes(attributes: Attributes) -> bytes | None:
    if len(attributes) > FEW_ATTRIBUTES:
        return None
    text = "\0".join(chain(*attributes))
    is_ambiguous = text.count("\0") >= 2 * len(attributes)
    return None if is_ambiguous else text.encode()


def _decode_attributes(encoded: bytes) -> Attributes:
    texts = iter(encoded.decode().split("\0"))
    return tuple(zip(texts, texts))  # noqa: B905 - the keyword takes as long as the rest


def _is_simple(rope: Rope) -> bool:
    """Return whether a rope is a few whole blobs between short ends. Nothing seals or compacts that."""
    if len(rope) >= SHARED_PIECES_MIN or bytes in map(type, rope[1:-1]):
        return False
    return all(map(_is_simple_piece, rope))


def _is_simple_piece(piece: Piece) -> bool:
    if isinstance(piece, bytes):
        return len(piece) < SHARED_BYTES_MIN
    return piece.blob is not ZEROS and len(piece) == piece.blob.id.size


def _suits_pages(name: Name) -> bool:
    """Return whether a name can be in a page.

    An escape such as that of a no-break space sorts before all letters, but its character after them. Pages are sorted
    both by name and by path, so one such name would keep all its neighbours out.
    """
    if len(name) > PATH_BYTES_MAX or _SEPARATOR_BYTE in name:
        return False
    return path_of(name) == name or not _HIGH_ESCAPE.search(name)


def _decode_rope(encoded: bytes, ids: Iterator[BlobId], blobs: BlobTable) -> Rope:
    pieces: list[Piece] = []
    for piece in cbor2.loads(encoded):
        if isinstance(piece, bytes):
            pieces.append(piece)
        else:
            blob = blobs.open(next(ids))
            (blob.known_digest,) = piece
            pieces.append(blob.whole())
    return tuple(pieces)
