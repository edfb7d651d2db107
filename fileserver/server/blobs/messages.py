"""What servers say to each other about blobs. Pure.

The first string of an `ApplicationMessage` has a blob's number, size and checksum and the number of a block, in
little-endian. In an answer of the kind `BLOCKS`, that block and the next ones follow. A `BlobList` has only one
string, with ids. A `BlobAhead` has a session and a staging number, and then all blocks. A `BlobBundle` has a string
with ids, and in an answer one more for each blob.
"""

from __future__ import annotations

import enum
import struct
from typing import Final, NamedTuple, TypeAlias

from fileserver.model.content.blobs import BLOB_BYTES_MAX, BLOCK_BYTES, BlobId, BlobIds, pack_ids, unpack_ids
from fileserver.server.blobs.batching import BatchLimits
from raftnode.attachments import ApplicationMessage

_HEAD: Final = struct.Struct("<QIII")
_STAGING: Final = struct.Struct("<QQ")
AHEAD: Final = 42
"""The kind of a `BlobAhead`."""
BUNDLE: Final = 43
"""The kind of a `BlobBundle`."""
BUNDLE_LIMITS: Final = BatchLimits(128, 1 << 20)


class Kind(enum.IntEnum):
    """A request, or one of the answers to it."""

    REQUEST = 1
    BLOCKS = 2
    GONE = 3
    """A committed change has freed the blob, so nobody needs it."""
    DAMAGED = 4
    """The sender's state has the blob, and it can't read it."""
    UNKNOWN = 5
    """The sender's log hasn't created the blob yet, or has only promised it."""
    PROBE = 6
    """Asks only whether the blob is `GONE`."""
    NEEDED = 7
    """It isn't."""
    CLAIM = 8
    """A `REQUEST` to a server that has vouched for the blob. If it lacks the blob, its answer is `DAMAGED`."""
    PUSH = 9
    """An `OFFER` that comes with all blocks of its blob."""
    PUSHED = 10
    """The requested blocks were pushed before this answer. If they haven't arrived, ask again."""


REQUESTS: Final = (Kind.REQUEST, Kind.PROBE, Kind.CLAIM)


class Step(enum.IntEnum):
    """A step in replicating the blobs of an upload (:mod:`fileserver.server.blobs.distributor`)."""

    SPREAD = 16
    OFFER = 17
    STORED = 18
    REPLICATED = 19
    RECEIVING = 40
    ADVANCING = 41


class BlobList(NamedTuple):
    """A step, and the blobs that it is about."""

    step: Step
    ids: BlobIds

    def encode(self) -> ApplicationMessage:
        """Return the message for the node."""
        return ApplicationMessage(self.step, (pack_ids(self.ids),))


class BlobMessage(NamedTuple):
    """A request for blocks of a blob, or the answer."""

    kind: Kind
    blob_id: BlobId
    first: int
    """The number of the first block."""
    blocks: tuple[bytes, ...] = ()

    def encode(self) -> ApplicationMessage:
        """Return the message for the node."""
        return ApplicationMessage(self.kind, (_HEAD.pack(*self.blob_id, self.first), *self.blocks))


class StagingKey(NamedTuple):
    """Identifies a staging in the whole cluster."""

    session: int
    number: int


class BlobAhead(NamedTuple):
    """A `SPREAD` that comes with the first blob of a staging, which has no id yet."""

    staging: StagingKey
    blocks: tuple[bytes, ...]

    def encode(self) -> ApplicationMessage:
        """Return the message for the node."""
        return ApplicationMessage(AHEAD, (_STAGING.pack(*self.staging), *self.blocks))


class BlobBundle(NamedTuple):
    """A request for several small blobs, or the answer."""

    ids: BlobIds
    contents: tuple[bytes, ...] = ()
    """In an answer, the bytes of each blob. They are empty if the sender has no copy, for whatever reason."""

    def encode(self) -> ApplicationMessage:
        """Return the message for the node."""
        return ApplicationMessage(BUNDLE, (pack_ids(self.ids), *self.contents))


AnyBlobMessage: TypeAlias = BlobMessage | BlobList | BlobAhead | BlobBundle


def fits_bundle(blob_id: BlobId) -> bool:
    """Return whether a blob is small enough for a `BlobBundle`."""
    return blob_id.size <= BLOCK_BYTES


def _decode_bundle(packed_ids: bytes = b"", *contents: bytes) -> BlobBundle:
    ids = unpack_ids(packed_ids)
    size_bytes = sum(blob_id.size for blob_id in ids)
    if len(ids) > BUNDLE_LIMITS.items_max or size_bytes > BUNDLE_LIMITS.bytes_max or not all(map(fits_bundle, ids)):
        raise ValueError(f"a bundle of {len(ids)} blobs with {size_bytes} bytes is too large")
    if contents and len(contents) != len(ids):
        raise ValueError(f"a bundle of {len(ids)} blobs has {len(contents)} contents")
    return BlobBundle(ids, contents)


def decode(message: ApplicationMessage) -> AnyBlobMessage:
    """Return what was encoded. Raises ValueError."""
    if message.kind == BUNDLE:
        return _decode_bundle(*message.strings)
    if message.kind == AHEAD:
        blocks = message.strings[1:]
        if not blocks or len(message.strings[0]) != _STAGING.size:
            raise ValueError("a blob that was sent ahead has no valid head, or no blocks")
        return BlobAhead(StagingKey(*_STAGING.unpack(message.strings[0])), blocks)
    if message.kind >= Step.SPREAD:
        return BlobList(Step(message.kind), unpack_ids(message.strings[0] if len(message.strings) == 1 else b""))
    if not message.strings or len(message.strings[0]) != _HEAD.size:
        raise ValueError("a message about a blob has no valid head")
    number, size, checksum, first = _HEAD.unpack(message.strings[0])
    decoded = BlobMessage(Kind(message.kind), BlobId(number, size, checksum), first, message.strings[1:])
    if size > BLOB_BYTES_MAX or first not in decoded.blob_id.block_numbers:
        raise ValueError(f"a blob of {size} bytes has no block {first}")
    if bool(decoded.blocks) != (decoded.kind in (Kind.BLOCKS, Kind.PUSH)):
        raise ValueError(f"a message of the kind {decoded.kind.name} has {len(decoded.blocks)} blocks")
    return decoded
