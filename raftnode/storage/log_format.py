"""The format of the log on disk: segment headers and frames. Pure: bytes in, values out.

A segment is a file that starts with a header of HEADER_BYTES, followed by frames. A frame holds what one save wrote
with one flush: a hard state, a reset, stretches of entries, or any combination. It is valid as a whole or not at all.
Numbers are little-endian, and frames start at multiples of 8 bytes.

A frame::

    u32 magic
    u32 check       checksum of everything that follows, padding included
    u32 head_check  checksum of the rest of the head
    u32 previous    the previous frame's check (in a segment's first frame: the header's ``chain``)
    u32 body_bytes  padded to a multiple of 8
    u16 flags       HARD_STATE, RESET, FORGETFUL
    u16 stretches        the number of stretches
    u64 sequence    the frame's number in the whole log, without gaps
    --- body
    [u64 current_term, u64 voted_for (0: nobody)]          if HARD_STATE; with FORGETFUL, votes may be lost
    [u64 index, u64 term]                                  if RESET: the log is empty now and continues after this entry
    stretches x (u64 first_index, u64 term, u32 count, u32 0, count x u32 sizes, the entries)

An entry replaces an earlier one with the same index, and removes everything after that. So truncating the log destroys
nothing, and takes effect in the same flush as the entries that replace the old ones.

Checksums start from the segment's ``salt``, random bytes that only its header has. Without the salt, a client could
store a file whose content looks like a frame. After a crash while that file was being written, recovery would find a
"valid" frame after the torn one and report damage. ``head_check`` makes the search for valid frames fast, because a
wrong head needs no checksum over the body that it claims. It has to come before the data that it covers: the CRC of any
data followed by its own CRC is a constant, so ``check`` would depend on neither the head nor the salt.

``previous`` links each frame to the one before, across segments. This reveals missing frames, and frames left over from
an earlier use of the same file. A recycled segment still contains old frames after its end: they have another salt and
lower sequence numbers, and are separated from the last frame by at least one head's length of zeros (or the file ends).
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Sequence
from zlib import crc32

import attrs

from raftnode.buffers import Chunk, join_small
from raftnode.storage.checksums import CHECKSUM, CHECKSUMS, FORMAT_VERSION, Checksum
from statemachine.interface.events import HardState, Stretch
from statemachine.interface.immutable import immutable

ALIGNMENT_BYTES = 8
VOTED_FOR_NOBODY = 0
"""Stands for ``voted_for=None``; server ids start at 1."""

HEADER_BYTES = 128
HEADER_MAGIC = b"QuintLog"
_HEADER = struct.Struct("<8sI4x16sQQIIQQQQQBB26x")  # then u32: the CRC-32 of all of it
_CHECK = struct.Struct("<I")

FRAME_MAGIC = 0x9E4D5246
FRAME_MAGIC_BYTES = _CHECK.pack(FRAME_MAGIC)
FRAME_HEAD = struct.Struct("<IIIIIHHQ")
FRAME_HEAD_BYTES = FRAME_HEAD.size
CHECKED_FROM = 8
"""The offset in a frame from which ``check`` covers it."""
BODY_BYTES_MAX = 2**32 - ALIGNMENT_BYTES
STRETCHES_MAX = 2**16 - 1

FLAG_HARD_STATE = 1
FLAG_RESET = 2
FLAG_FORGETFUL = 4
_FLAGS = FLAG_HARD_STATE | FLAG_RESET | FLAG_FORGETFUL

_MAGIC_AND_CHECK = struct.Struct("<II")
_HEAD = struct.Struct("<IIHHQ")
_HEAD_CHECKED_FROM = CHECKED_FROM + _CHECK.size
PAIR = struct.Struct("<QQ")
STRETCH_HEAD = struct.Struct("<QQII")
ONE_ENTRY_HEAD = struct.Struct("<QQIII")
"""The head of a stretch of one entry, including that entry's size."""

_PADDING = tuple(bytes(-size % ALIGNMENT_BYTES) for size in range(ALIGNMENT_BYTES))
_JOINED_BYTES_MAX = 8 * 1024
"""Shorter bodies are copied into one buffer, which is cheaper than passing a list of buffers to the system."""
_KEPT_APART_BYTES_MIN = 4 * 1024
"""In longer bodies, entries of at least this size aren't copied."""

assert _HEADER.size + _CHECK.size == HEADER_BYTES
assert _HEAD_CHECKED_FROM + _HEAD.size == FRAME_HEAD_BYTES


@attrs.frozen(slots=True)
class StorageIdentity:
    """The owner of a directory. Storage refuses directories of other servers and clusters."""

    cluster: str
    server_id: int
    cluster_hash: bytes = attrs.field(kw_only=True, repr=False)
    """16 bytes that stand for the cluster's name."""

    @cluster_hash.default
    def _hash_name(self) -> bytes:
        return hashlib.blake2b(self.cluster.encode(), digest_size=16).digest()

    def is_same_as(self, other: StorageIdentity) -> bool:
        """Return whether both are the same server. Files contain only the hash of the cluster's name."""
        return (self.cluster_hash, self.server_id) == (other.cluster_hash, other.server_id)


@attrs.frozen(slots=True)
class SegmentHeader:
    """The first HEADER_BYTES of a segment."""

    cluster_hash: bytes
    server_id: int
    number: int
    """The segment's number. Segments are numbered from 1, without gaps."""
    salt: int
    """A random number from which the checksums of this segment's frames start."""
    chain: int
    """The ``check`` of the last frame before this segment."""
    sequence: int
    """The sequence number of this segment's first frame."""
    first_index: int
    """The index after the log's last entry when the segment was started. Truncation may lead to lower indexes in it."""
    hard_state: HardState
    """The hard state when the segment was started, so that older segments can be removed."""
    previous_end: int
    """The offset in the previous segment where the log ended. What follows there isn't part of the log."""
    is_reused: bool = False
    """Whether the file is a recycled segment, which may contain old frames after the log's end."""
    format_version: int = FORMAT_VERSION

    @property
    def checksum(self) -> Checksum:
        """The checksum of the segment's frames."""
        return CHECKSUMS[self.format_version]

    def encode(self) -> bytes:
        """Return the header's bytes."""
        data = _HEADER.pack(
            HEADER_MAGIC,
            self.format_version,
            self.cluster_hash,
            self.server_id,
            self.number,
            self.salt,
            self.chain,
            self.sequence,
            self.first_index,
            self.hard_state.current_term,
            self.hard_state.voted_for or VOTED_FOR_NOBODY,
            self.previous_end,
            self.is_reused,
            self.hard_state.may_have_forgotten,
        )
        return data + _CHECK.pack(crc32(data))

    def belongs_to(self, identity: StorageIdentity) -> bool:
        """Return whether this server of this cluster wrote the segment."""
        return self.cluster_hash == identity.cluster_hash and self.server_id == identity.server_id


class BadHeader(Exception):
    """A segment's header is damaged."""


class OtherVersion(Exception):
    """A segment has a format that this version doesn't know; the argument is its number."""


def decode_header(data: bytes) -> SegmentHeader:
    """Decode a segment's header. Raises BadHeader, OtherVersion."""
    if len(data) < HEADER_BYTES:
        raise BadHeader("the header is cut off")
    if _CHECK.unpack_from(data, HEADER_BYTES - _CHECK.size)[0] != crc32(data[: HEADER_BYTES - _CHECK.size]):
        raise BadHeader("the header's checksum is wrong")
    magic, version, cluster_hash, server_id, number, salt, chain, sequence, *rest = _HEADER.unpack_from(data)
    first_index, term, vote, end, reused, forgetful = rest
    if magic != HEADER_MAGIC:
        raise BadHeader("the file is not a log segment")
    if version not in CHECKSUMS:
        raise OtherVersion(version)
    if not (number and sequence and first_index):
        raise BadHeader("the header contains a 0 where numbers start at 1")
    hard_state = _hard_state(term, vote, may_have_forgotten=bool(forgetful))
    return SegmentHeader(
        cluster_hash, server_id, number, salt, chain, sequence, first_index, hard_state, end, bool(reused), version
    )


def _hard_state(term: int, vote: int, *, may_have_forgotten: bool) -> HardState:
    return HardState(term, None if vote == VOTED_FOR_NOBODY else vote, may_have_forgotten)


@immutable
class FrameBody:
    """An encoded frame without its head, which depends on where the frame is written."""

    flags: int
    stretch_count: int
    parts: list[bytes]
    size_bytes: int
    """Includes the padding."""

    @property
    def frame_bytes(self) -> int:
        """The length of the whole frame, head included."""
        return FRAME_HEAD_BYTES + self.size_bytes


def encode_body(
    hard_state: HardState | None, stretches: Sequence[Stretch], reset: tuple[int, int] | None = None
) -> FrameBody:
    """Encode a frame's body. ``reset`` is the (index, term) of the entry after which the emptied log continues.

    Raises ValueError if it doesn't fit into a frame.
    """
    flags = 0
    parts: list[bytes] = []
    if hard_state is not None:
        flags |= FLAG_HARD_STATE
        if hard_state.may_have_forgotten:
            flags |= FLAG_FORGETFUL
        parts.append(PAIR.pack(hard_state.current_term, hard_state.voted_for or VOTED_FOR_NOBODY))
    if reset is not None:
        flags |= FLAG_RESET
        parts.append(PAIR.pack(*reset))
    for stretch in stretches:
        entries = stretch.entries
        count = len(entries)
        if count == 1:
            parts += ONE_ENTRY_HEAD.pack(stretch.first_index, stretch.term, 1, 0, len(entries[0])), entries[0]
        else:
            parts.append(STRETCH_HEAD.pack(stretch.first_index, stretch.term, count, 0))
            parts.append(struct.pack(f"<{count}I", *map(len, entries)))
            parts += entries
    size_bytes = sum(map(len, parts))
    if padding := _PADDING[size_bytes % ALIGNMENT_BYTES]:
        parts.append(padding)
        size_bytes += len(padding)
    if size_bytes > BODY_BYTES_MAX or len(stretches) > STRETCHES_MAX:
        raise ValueError(f"a save of {size_bytes} bytes in {len(stretches)} stretches is too big for one frame")
    return FrameBody(flags, len(stretches), parts, size_bytes)


def encode_frame(
    body: FrameBody, salt: int, previous: int, sequence: int, checksum: Checksum = CHECKSUM
) -> tuple[int, list[Chunk]]:
    """Complete a frame for its place in the log. Return its ``check`` and the buffers to write."""
    head = _HEAD.pack(previous, body.size_bytes, body.flags, body.stretch_count, sequence)
    head = _CHECK.pack(checksum(head, salt)) + head
    if body.size_bytes <= _JOINED_BYTES_MAX:
        joined = b"".join([head, *body.parts])
        check = checksum(joined, salt)
        return check, [_MAGIC_AND_CHECK.pack(FRAME_MAGIC, check), joined]
    buffers = join_small([head, *body.parts], _KEPT_APART_BYTES_MIN)
    check = salt
    for buffer in buffers:
        check = checksum(buffer, check)
    return check, [_MAGIC_AND_CHECK.pack(FRAME_MAGIC, check), *buffers]


class BadFrame(Exception):
    """A frame has the right checksum and contradicts itself; the argument says how."""


def find_frame(data: bytes, start: int, salt: int, sequence_min: int = 0, checksum: Checksum = CHECKSUM) -> int | None:
    """Return the offset of the first valid frame at or after ``start``, or None.

    Ignore frames with sequence numbers below ``sequence_min``, which are left over from a recycled segment.
    """
    offset = data.find(FRAME_MAGIC_BYTES, start)
    while offset >= 0:
        if (
            offset % ALIGNMENT_BYTES == 0
            and is_valid(data, offset, salt, checksum)
            and FRAME_HEAD.unpack_from(data, offset)[-1] >= sequence_min
        ):
            return offset
        offset = data.find(FRAME_MAGIC_BYTES, offset + 1)
    return None


def is_valid(data: bytes, offset: int, salt: int, checksum: Checksum = CHECKSUM) -> bool:
    """Return whether there is a frame with the right checksums at ``offset``. It may still not belong there."""
    if len(data) - offset < FRAME_HEAD_BYTES:
        return False
    magic, check, head_check, _, body_bytes, _, _, _ = FRAME_HEAD.unpack_from(data, offset)
    end = offset + FRAME_HEAD_BYTES + body_bytes
    return bool(
        magic == FRAME_MAGIC
        and head_check == checksum(data[offset + _HEAD_CHECKED_FROM : offset + FRAME_HEAD_BYTES], salt)
        and end <= len(data)
        and check == checksum(memoryview(data)[offset + CHECKED_FROM : end], salt)
    )


def body_bytes_at(data: bytes) -> int:
    """Return the body length that the frame at the start of ``data`` claims, unchecked; 0 if the head is cut off."""
    return FRAME_HEAD.unpack_from(data)[4] if len(data) >= FRAME_HEAD_BYTES else 0


def decode_body(data: bytes, offset: int) -> tuple[HardState | None, tuple[int, int] | None, list[Stretch]]:
    """Decode the body of the valid frame at ``offset``: the hard state, the reset and the stretches.

    Raises BadFrame if the frame contradicts itself.
    """
    _, _, _, _, body_bytes, flags, stretch_count, _ = FRAME_HEAD.unpack_from(data, offset)
    position = offset + FRAME_HEAD_BYTES
    end = position + body_bytes
    hard_state = None
    reset = None
    stretches = []
    try:
        if flags & FLAG_HARD_STATE:
            term, vote = PAIR.unpack_from(data, position)
            hard_state = _hard_state(term, vote, may_have_forgotten=bool(flags & FLAG_FORGETFUL))
            position += PAIR.size
        if flags & FLAG_RESET:
            reset_index, reset_term = PAIR.unpack_from(data, position)
            reset = (reset_index, reset_term)
            position += PAIR.size
        for _ in range(stretch_count):
            stretch, position = _decode_stretch(data, position)
            stretches.append(stretch)
    except struct.error as error:
        raise BadFrame("the frame's parts don't fit its length") from error
    if flags & ~_FLAGS or not 0 <= end - position < ALIGNMENT_BYTES:
        raise BadFrame("the frame's parts don't fit its length")
    return hard_state, reset, stretches


def _decode_stretch(data: bytes, position: int) -> tuple[Stretch, int]:
    """Decode one stretch. Return it and the offset after it. Raises struct.error."""
    first_index, term, count, _ = STRETCH_HEAD.unpack_from(data, position)
    position += STRETCH_HEAD.size
    sizes = struct.unpack_from(f"<{count}I", data, position)
    position += 4 * count
    entries = []
    for size in sizes:
        end = position + size
        entries.append(data[position:end])
        position = end
    return Stretch(first_index, term, tuple(entries)), position
