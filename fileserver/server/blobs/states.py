"""A blob's life on one server: the states, their triggers, and the table of transitions."""

from __future__ import annotations

from enum import IntEnum, auto
from typing import Final

from fileserver.model.content.blobs import BlobId
from fileserver.store.content.blob_counts import BlobCounts


class BlobState(IntEnum):
    """What this server has of a blob."""

    ABSENT = auto()  # Nothing, and nobody has missed the blob.
    EXPECTED = auto()  # Only a promise. The bytes have never been here, which is no reason for an alarm.
    UNSAVED = auto()  # The bytes in memory, where they wait for the writer.
    SAVED = auto()  # A flushed file that isn't known to be damaged.
    DAMAGED = auto()  # No intact copy, although there should be one.
    GONE = auto()  # No copy, and no need for one: a change that this server has yet to apply frees the blob.


class Trigger(IntEnum):
    """What happens to a blob."""

    PROMISED = auto()  # The log or a snapshot has announced the blob of an upload.
    ARRIVED = auto()  # The bytes have come from a client, the log, another server or the cache.
    WRITTEN = auto()  # The file is flushed. Other triggers may have overtaken the write.
    READ_FAILED = auto()  # The copy is missing or corrupt.
    FETCH_FAILED = auto()  # The upload is finished, and even the leader can't send a copy.
    CALLED_GONE = auto()  # A server that was asked for the blob has freed it already.
    SWEPT = auto()  # The leader has freed the blob, and this disk is full.
    FREED = auto()  # Nothing here refers to the blob. A file stays until the log is saved.
    DROPPED = auto()  # The writer removes or replaces the copy.


TRANSITIONS: Final = {
    Trigger.PROMISED: ({BlobState.ABSENT}, BlobState.EXPECTED),
    Trigger.ARRIVED: ({BlobState.ABSENT, BlobState.EXPECTED, BlobState.DAMAGED, BlobState.GONE}, BlobState.UNSAVED),
    Trigger.WRITTEN: ({BlobState.ABSENT, BlobState.EXPECTED, BlobState.UNSAVED, BlobState.DAMAGED}, BlobState.SAVED),
    Trigger.READ_FAILED: ({BlobState.ABSENT, BlobState.SAVED}, BlobState.DAMAGED),
    Trigger.FETCH_FAILED: ({BlobState.ABSENT, BlobState.EXPECTED}, BlobState.DAMAGED),
    Trigger.CALLED_GONE: ({BlobState.ABSENT, BlobState.EXPECTED, BlobState.DAMAGED}, BlobState.GONE),
    Trigger.SWEPT: (
        {BlobState.ABSENT, BlobState.EXPECTED, BlobState.UNSAVED, BlobState.SAVED, BlobState.DAMAGED},
        BlobState.GONE,
    ),
    Trigger.FREED: ({BlobState.EXPECTED, BlobState.UNSAVED, BlobState.DAMAGED, BlobState.GONE}, BlobState.ABSENT),
    Trigger.DROPPED: ({BlobState.UNSAVED, BlobState.SAVED}, BlobState.ABSENT),
}
"""For each trigger, the states that it ends and the state that follows. In other states it changes nothing."""


class BlobStates:
    """The state of every blob. Nearly all are saved, so those are stored compactly. Only `apply` changes a state."""

    def __init__(self, saved: BlobCounts) -> None:
        self.saved: Final = saved
        self._ids: Final[dict[BlobState, dict[BlobId, None]]] = {
            state: {} for state in BlobState if state not in (BlobState.ABSENT, BlobState.SAVED)
        }
        self.size_bytes: Final = dict.fromkeys(self._ids, 0) | {BlobState.SAVED: saved.size_bytes}
        # Live, read-only views, oldest first.
        self.expected: Final = self._ids[BlobState.EXPECTED].keys()
        self.unsaved: Final = self._ids[BlobState.UNSAVED].keys()
        self.damaged: Final = self._ids[BlobState.DAMAGED].keys()
        self.gone: Final = self._ids[BlobState.GONE].keys()

    def __getitem__(self, blob_id: BlobId) -> BlobState:
        """Return a blob's state."""
        for state, ids in self._ids.items():
            if blob_id in ids:
                return state
        return BlobState.SAVED if blob_id in self.saved else BlobState.ABSENT

    def has(self, blob_id: BlobId) -> bool:
        """Return whether a blob is saved, or about to be."""
        return blob_id in self.saved or blob_id in self.unsaved

    def apply(self, trigger: Trigger, blob_id: BlobId) -> BlobState | None:
        """Follow `TRANSITIONS`. Return the state that the blob has left; None if the trigger changes nothing."""
        old = self[blob_id]
        ended, new = TRANSITIONS[trigger]
        if old not in ended:
            return None
        if old is not BlobState.ABSENT:
            self._leave(old, blob_id)
        if new is not BlobState.ABSENT:
            self._enter(new, blob_id)
        return old

    def _leave(self, state: BlobState, blob_id: BlobId) -> None:
        self.size_bytes[state] -= blob_id.size
        if state is BlobState.SAVED:
            self.saved.remove(blob_id)
        else:
            del self._ids[state][blob_id]

    def _enter(self, state: BlobState, blob_id: BlobId) -> None:
        self.size_bytes[state] += blob_id.size
        if state is BlobState.SAVED:
            self.saved.add(blob_id)
        else:
            self._ids[state][blob_id] = None
