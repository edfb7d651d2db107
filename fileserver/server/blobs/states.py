"""A blob's life on one server: the states, the events, and the table of transitions."""

from __future__ import annotations

from collections.abc import Iterable
from enum import IntEnum, auto
from typing import Final

from fileserver.model.blobs import BlobId


class State(IntEnum):
    """What this server has of a blob."""

    ABSENT = auto()  # Nothing, and nobody has missed the blob.
    EXPECTED = auto()  # Only a promise. The bytes have never been here, which is no reason for an alarm.
    UNSAVED = auto()  # The bytes in memory, where they wait for the writer.
    SAVED = auto()  # A flushed file that isn't known to be damaged.
    DAMAGED = auto()  # No intact copy, although there should be one.
    GONE = auto()  # No copy, and no need for one: a change that this server has yet to apply frees the blob.


class Event(IntEnum):
    """What happens to a blob."""

    PROMISED = auto()  # The log or a snapshot has announced the blob of an upload.
    ARRIVED = auto()  # The bytes have come from a client, the log, another server or the cache.
    WRITTEN = auto()  # The file is flushed. Other events may have overtaken the write.
    READ_FAILED = auto()  # The copy is missing or corrupt.
    FETCH_FAILED = auto()  # The upload is finished, and even the leader can't send a copy.
    CALLED_GONE = auto()  # A server that was asked for the blob has freed it already.
    SWEPT = auto()  # The leader has freed the blob, and this disk is full.
    FREED = auto()  # Nothing here refers to the blob. A file stays until the log is saved.
    DROPPED = auto()  # The writer removes or replaces the copy.


TRANSITIONS: Final = {
    Event.PROMISED: ({State.ABSENT}, State.EXPECTED),
    Event.ARRIVED: ({State.ABSENT, State.EXPECTED, State.DAMAGED, State.GONE}, State.UNSAVED),
    Event.WRITTEN: ({State.ABSENT, State.EXPECTED, State.UNSAVED, State.DAMAGED}, State.SAVED),
    Event.READ_FAILED: ({State.ABSENT, State.SAVED}, State.DAMAGED),
    Event.FETCH_FAILED: ({State.ABSENT, State.EXPECTED}, State.DAMAGED),
    Event.CALLED_GONE: ({State.ABSENT, State.EXPECTED, State.DAMAGED}, State.GONE),
    Event.SWEPT: ({State.ABSENT, State.EXPECTED, State.UNSAVED, State.SAVED, State.DAMAGED}, State.GONE),
    Event.FREED: ({State.EXPECTED, State.UNSAVED, State.DAMAGED, State.GONE}, State.ABSENT),
    Event.DROPPED: ({State.UNSAVED, State.SAVED}, State.ABSENT),
}
"""For each event, the states that it ends and the state that follows. In any other state, the event changes nothing."""


class BlobStates:
    """The state of every blob, which costs one entry of a dictionary. Only `apply` changes a state."""

    def __init__(self, saved: Iterable[BlobId]) -> None:
        self._ids: Final[dict[State, dict[BlobId, None]]] = {state: {} for state in State if state is not State.ABSENT}
        self._ids[State.SAVED] = dict.fromkeys(saved)
        self.size_bytes: Final = {state: sum(blob_id.size for blob_id in ids) for state, ids in self._ids.items()}
        # Live, read-only views, oldest first.
        self.expected: Final = self._ids[State.EXPECTED].keys()
        self.unsaved: Final = self._ids[State.UNSAVED].keys()
        self.saved: Final = self._ids[State.SAVED].keys()
        self.damaged: Final = self._ids[State.DAMAGED].keys()
        self.gone: Final = self._ids[State.GONE].keys()

    def __getitem__(self, blob_id: BlobId) -> State:
        """Return a blob's state."""
        for state, ids in self._ids.items():
            if blob_id in ids:
                return state
        return State.ABSENT

    def has(self, blob_id: BlobId) -> bool:
        """Return whether a blob is saved, or about to be."""
        return blob_id in self.saved or blob_id in self.unsaved

    def apply(self, event: Event, blob_id: BlobId) -> State | None:
        """Follow `TRANSITIONS`. Return the state that the blob has left; None if the event changes nothing."""
        old, (ended, new) = self[blob_id], TRANSITIONS[event]
        if old not in ended:
            return None
        if old is not State.ABSENT:
            del self._ids[old][blob_id]
            self.size_bytes[old] -= blob_id.size
        if new is not State.ABSENT:
            self._ids[new][blob_id] = None
            self.size_bytes[new] += blob_id.size
        return old
