"""Content of medium size, which arrives through the log and is sealed later (:mod:`fileserver.store.commands.sealing`).

Applying the log can't read blobs. So the bytes that commands look at, the *head* of the content, stay loose.
"""

from __future__ import annotations

import re
from collections import OrderedDict
from collections.abc import Callable
from hashlib import sha256
from typing import Final, Generic, TypeVar

from fileserver.model.content.blobs import Extent
from fileserver.model.content.contents import (
    FEW_PIECES,
    SHARED_BYTES_MIN,
    Content,
    Piece,
    content_of,
    is_small,
    pieces_of,
)

LOOSE_BYTES_MAX: Final = 4096
"""A piece of this size stays in memory while there is enough, because a file of its own would be mostly empty."""
SEALED_BYTES_MIN: Final = SHARED_BYTES_MIN
"""Shorter content is never sealed. It can be packed instead."""
_DIGEST_BYTES: Final = 20

Key = TypeVar("Key")
NUMBER: Final = re.compile(rb"([+-]?[0-9]{1,20}) *")
"""Content that ``incr`` accepts. memcached may have padded the number with spaces."""
_COUNTER_CHARACTERS: Final = re.compile(rb"[\s0-9+-]*")


def number_bytes(content: Content) -> int:
    """Return the length of a file's head: the number that ``incr`` would find, now or after a truncation."""
    first = pieces_of(content)[0]
    match = NUMBER.match(first) if type(first) is bytes else None
    return match.end() if match else 0


def sealable_bytes(content: Content) -> int:
    """Return the size of the pieces that are worth sealing. Fragmented content is left to compaction."""
    if type(content) is bytes:
        size = len(content)
        return size if size > LOOSE_BYTES_MAX else 0
    if len(content) > FEW_PIECES:
        return 0
    return sum([len(it) for it in content if type(it) is bytes and len(it) > LOOSE_BYTES_MAX])


def is_sealable_small(content: Content) -> bool:
    """Return whether small content is worth a blob. The end of a rope isn't, or each append might become one."""
    if type(content) is not bytes or not SEALED_BYTES_MIN <= len(content) <= LOOSE_BYTES_MAX:
        return False
    return 2 * _counter_bytes(content) < len(content)


def _counter_bytes(content: bytes) -> int:
    """Return the length of a small file's head: all that could be a counter, which white space may pad to 4 KiB."""
    match = _COUNTER_CHARACTERS.match(content)
    return match.end() if match else 0


def sealed_small(content: bytes, seal: Callable[[bytes], Extent]) -> Content:
    """Return equal content with a blob for all but the head."""
    head_bytes = _counter_bytes(content)
    extent = seal(content[head_bytes:])
    return (content[:head_bytes], extent) if head_bytes else (extent,)


def sealed(content: Content, head_bytes: int, seal: Callable[[bytes], Extent]) -> Content:
    """Return equal content with a blob for each long loose piece."""
    pieces: list[Piece] = []
    for piece in pieces_of(content):
        if type(piece) is bytes and len(piece) > LOOSE_BYTES_MAX and 2 * head_bytes < len(piece):
            pieces += filter(None, (piece[:head_bytes], seal(piece[head_bytes:])))
        else:
            pieces.append(piece)
        head_bytes = 0
    return content_of(pieces)


def cut_extents(content: Content) -> list[Extent]:
    """Return the extents that have only a part of a medium blob."""
    pieces = pieces_of(content)
    return [it for it in pieces if type(it) is Extent and it.end - it.start < it.blob.id.size and it.blob.is_medium]


def hidden_bytes(content: Content) -> int:
    """Return how much of its medium blobs some content holds without using it."""
    cut = cut_extents(content)
    return max(sum(blob_id.size for blob_id in {it.blob.id for it in cut}) - sum(map(len, cut)), 0)


def digest_of(piece: Piece) -> bytes:
    """Return the digest of a piece; empty for an extent that isn't a whole medium blob."""
    if isinstance(piece, bytes):
        return sha256(piece).digest()[:_DIGEST_BYTES]
    return piece.blob.digest if len(piece) == piece.blob.id.size else b""


def is_equal(left: Content, right: Content) -> bool:
    """Return whether two contents of one size have the same bytes, as far as that shows without reading blobs."""
    if type(left) is type(right) is bytes or not (is_small(left) and is_small(right)):
        return left == right
    ours = [*pieces_of(left)]
    theirs = [*pieces_of(right)]
    while ours:
        one = ours.pop()
        other = theirs.pop()
        size = min(len(one), len(other))
        if one[-size:] != other[-size:]:
            digest = digest_of(one[-size:])
            if not digest or digest != digest_of(other[-size:]):
                return False
        if len(one) > size:
            ours.append(one[:-size])
        if len(other) > size:
            theirs.append(other[:-size])
    return True


class SealableIndex(Generic[Key]):
    """The content of a table that the leader has to look at. It isn't replicated, and no command depends on it."""

    def __init__(self) -> None:
        self.sizes: Final[OrderedDict[Key, int]] = OrderedDict()
        """The `sealable_bytes` of all content that has any, roughly oldest first."""
        self.size_bytes = 0
        self.cut: Final[OrderedDict[Key, None]] = OrderedDict()
        """The content that has `cut_extents`, or too many pieces to tell."""

    def note(self, key: Key, content: Content) -> None:
        """Note new content; empty if the key is gone."""
        size = sealable_bytes(content)
        self.size_bytes += size - self.sizes.pop(key, 0)
        if size:
            self.sizes[key] = size
        if type(content) is not bytes and (len(content) > FEW_PIECES or cut_extents(content)):
            self.cut[key] = None
        elif self.cut:
            self.cut.pop(key, None)

    def skip(self, key: Key) -> None:
        """Stop offering content that a `Seal` has left loose."""
        self.size_bytes -= self.sizes.pop(key, 0)
