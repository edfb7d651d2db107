"""The content of log entries: a time stamp, whose batch it is, and the batch.

Raft itself sees only bytes. An entry has a fixed header, followed by the application's payload::

    kind (1 byte) | stamp_us | session | sequence | acknowledged (8 bytes each, big-endian, below 2**63) | payload

=============  ============================  ===========================  =======================================
kind           session                       sequence                     acknowledged
=============  ============================  ===========================  =======================================
TICK           0                             0                            0
OPEN_SESSION   id of the server              random number of its run     the session that it replaces, or 0
BATCH          the session                   number of the batch, from 1  the sender has all results up to here
UPGRADE        the new cluster version       0                            0
=============  ============================  ===========================  =======================================

The payload of UPGRADE is the first release that supports this version (:mod:`raftnode.versions`).

The empty entry with which every leader begins its term has no header. Neither have those that change the members
(:mod:`statemachine.interface.configuration`), except for their kind, CONFIGURATION; Raft reads them as well. Early
versions wrote EARLIER_BATCH, with the same fields, and EARLIER_OPEN_SESSION, which replaces whatever session the server
has.
"""

from __future__ import annotations

import enum
import struct
from io import BytesIO
from typing import TypeAlias

from raftnode.attachments import NEEDS_ATTACHMENTS
from raftnode.versions import FIRST_VERSION, ClusterVersion
from statemachine.interface.configuration import CONFIGURATION_KIND

_HEADER = struct.Struct(">Bqqqq")
_unpack_header = _HEADER.unpack_from
HEADER_BYTES = _HEADER.size


class BadEntry(ValueError):
    """A committed entry can't be read. The server must stop: without the entry it would diverge from the others."""


class EntryKind(enum.IntEnum):
    """What an entry does to the replicated state."""

    TICK = 1
    """Only time passes."""
    EARLIER_OPEN_SESSION = 2
    EARLIER_BATCH = 3
    """Like BATCH, but not part of :attr:`raftnode.sessions.replica.Replica.history`."""
    BATCH = 4
    OPEN_SESSION = 5
    CONFIGURATION = CONFIGURATION_KIND[0]
    UPGRADE = 7


_KINDS = frozenset(map(int, EntryKind)) - {EntryKind.CONFIGURATION}
_UPGRADE = bytes((EntryKind.UPGRADE,))

Payload: TypeAlias = BytesIO
"""A stream over the entry's bytes, positioned at the payload."""
Entry: TypeAlias = tuple[int, int, int, int, int, Payload]
"""Kind, stamp_us, session, sequence, acknowledged and payload of an entry."""


def encode_tick(stamp_us: int) -> bytes:
    """Encode an entry that only carries the time."""
    return _HEADER.pack(EntryKind.TICK, stamp_us, 0, 0, 0)


def encode_open_session(stamp_us: int, server_id: int, nonce: int, replaced: int = 0) -> bytes:
    """Encode the opening of a session; ``nonce`` is the random number of the server's run."""
    return _HEADER.pack(EntryKind.OPEN_SESSION, stamp_us, server_id, nonce, replaced)


def encode_batch(stamp_us: int, session: int, sequence: int, acknowledged: int, payload: bytes) -> bytes:
    """Encode a batch."""
    return _HEADER.pack(EntryKind.BATCH, stamp_us, session, sequence, acknowledged) + payload


def encode_upgrade(version: ClusterVersion) -> bytes:
    """Encode a rise of the cluster version. It has no stamp."""
    return _HEADER.pack(EntryKind.UPGRADE, 0, version.number, 0, 0) + version.release.encode()


NEEDED_AT_START = (CONFIGURATION_KIND, _UPGRADE)
"""The first bytes of the entries that a server acts on before they are applied."""


def version_of(entry: bytes) -> ClusterVersion:
    """Return the cluster version that an entry raises to; the first version if it is of another kind.

    Raises:
        BadEntry: it can't be read.
    """
    if not entry.startswith(_UPGRADE):
        return FIRST_VERSION
    _, _, number, _, _, payload = decode(entry)
    return ClusterVersion(number, payload.read().decode("ascii", "replace"))


def needs_attachments(entry: bytes) -> bool:
    """Return whether an entry has a batch that needs attachments."""
    return entry.startswith(NEEDS_ATTACHMENTS, HEADER_BYTES) and entry[0] == EntryKind.BATCH


def stamp_of(entry: bytes) -> int:
    """Return the stamp of an encoded entry; 0 if it has none.

    Raises:
        BadEntry: it can't be read.
    """
    if not entry or entry.startswith(CONFIGURATION_KIND):
        return 0
    return decode(entry)[1]


def decode(entry: bytes) -> Entry:
    """Decode an entry that isn't empty.

    Raises:
        BadEntry: it is too short, of an unknown kind, or has a number that is out of range.
    """
    try:
        kind, stamp_us, session, sequence, acknowledged = _unpack_header(entry)
    except struct.error as error:
        raise BadEntry(f"an entry of {len(entry)} bytes can't be read: {error}") from error
    if kind not in _KINDS or stamp_us < 0 or session < 0 or sequence < 0 or acknowledged < 0:
        raise BadEntry(f"an entry of {len(entry)} bytes can't be read: its kind, or a number, is out of range")
    payload = BytesIO(entry)
    payload.seek(HEADER_BYTES)
    return kind, stamp_us, session, sequence, acknowledged, payload
