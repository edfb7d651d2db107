"""The queue of messages to one peer, without I/O: bounded, split into frames, urgent messages first.

``put`` queues messages, ``peek`` returns the next frames to send, and ``advance`` removes what was sent. ``peek``
builds chunks of about ``CHUNK_BYTES``: first all urgent messages, then as many others as fit. So an urgent message
waits for at most one chunk, however large the message that it overtakes. Background messages begin one at a time,
when nothing else is left.

When the queue of urgent messages is full, the oldest one is dropped: each reports a state, and newer reports replace
older ones. When the other queue is full, new messages are refused, because those in it have to arrive in order.
"""

from __future__ import annotations

from collections import deque

import attrs

from raftnode.buffers import Chunk, join_small
from raftnode.network.frames import FRAME_BYTES_MAX, HEAD_BYTES, Channel, frame, frame_head

CHUNK_BYTES = FRAME_BYTES_MAX + HEAD_BYTES
"""About how many bytes to hand to the network at once."""
URGENT_BYTES_MAX = 16 * 1024
"""Larger messages are never urgent, because other urgent ones would have to wait for them."""
LARGE_BYTES_MIN = 16 * 1024
"""Smaller messages are copied into one buffer with their neighbours; copying larger ones costs more than it saves."""


@attrs.define(eq=False)
class Outbox:
    """The messages queued for one peer.

    Invariant: ``queued_bytes`` is the size of all bulk messages, without what is already in a chunk.
    """

    _bulk_bytes_max: int
    _urgent_count_max: int
    _bulk: deque[bytes] = attrs.field(factory=deque, init=False)
    _background: deque[bytes] = attrs.field(factory=deque, init=False)
    _background_bytes: int = attrs.field(default=0, init=False)
    _urgent: deque[bytes] = attrs.field(factory=deque, init=False)
    _chunk: list[Chunk] = attrs.field(factory=list, init=False)
    """The unsent rest of what ``peek`` last returned."""
    _first_offset: int = attrs.field(default=0, init=False)
    """How much of the first bulk message is already in chunks."""
    queued_bytes: int = attrs.field(default=0, init=False)

    @property
    def is_empty(self) -> bool:
        """Whether there is nothing to send."""
        return not (self._chunk or self._bulk or self._urgent or self._background)

    def has_room(self, size_bytes: int) -> bool:
        """Return whether a bulk message of this size can be queued. An empty queue has room for any."""
        return not self._bulk or self.queued_bytes + size_bytes <= self._bulk_bytes_max

    def put(self, message: bytes, *, urgent: bool = False) -> bool:
        """Queue a message, or return False if there is no room.

        An urgent message larger than ``URGENT_BYTES_MAX`` is queued as bulk.
        """
        if urgent and len(message) <= URGENT_BYTES_MAX:
            if len(self._urgent) >= self._urgent_count_max:
                self._urgent.popleft()
            self._urgent.append(message)
            return True
        if not self.has_room(len(message)):
            return False
        self._bulk.append(message)
        self.queued_bytes += len(message)
        return True

    def put_background(self, message: bytes) -> bool:
        """Queue a message that all others overtake, or return False if there is no room."""
        if self._background and self._background_bytes + len(message) > self._bulk_bytes_max:
            return False
        self._background.append(message)
        self._background_bytes += len(message)
        return True

    def put_unsent(self, *rest: Chunk) -> None:
        """Queue the rest of a frame that was partly sent without the outbox, which has to be empty."""
        assert self.is_empty
        self._chunk = [*rest]

    def peek(self) -> list[Chunk]:
        """Return the next bytes to send, as a list of buffers; empty if there is nothing to send."""
        if not self._chunk and not self.is_empty:
            self._chunk = self._build_chunk()
        return self._chunk

    def advance(self, sent_bytes: int) -> None:
        """Remove the first ``sent_bytes`` bytes of what ``peek`` returned."""
        rest = []
        for part in self._chunk:
            if sent_bytes < len(part):
                rest.append(memoryview(part)[sent_bytes:] if sent_bytes > 0 else part)
            sent_bytes -= len(part)
        self._chunk = rest

    def restart(self) -> None:
        """Continue on a new connection: drop the current chunk, and begin a split message again."""
        self._chunk = []
        self.queued_bytes += self._first_offset
        self._first_offset = 0

    def clear(self) -> None:
        """Drop all messages."""
        self._chunk = []
        self._bulk.clear()
        self._urgent.clear()
        self._background.clear()
        self._first_offset = self._background_bytes = self.queued_bytes = 0

    def _build_chunk(self) -> list[Chunk]:
        if self._background and not self._bulk:
            self._background_bytes -= len(self._background[0])
            self.put(self._background.popleft())
        parts: list[Chunk] = [frame(message, Channel.URGENT) for message in self._urgent]
        self._urgent.clear()
        room_bytes = CHUNK_BYTES - sum(map(len, parts))
        while self._bulk and room_bytes > HEAD_BYTES:
            message = self._bulk[0]
            rest_bytes = len(message) - self._first_offset
            piece_bytes = min(rest_bytes, FRAME_BYTES_MAX)
            if parts and piece_bytes + HEAD_BYTES > room_bytes:
                break
            parts.append(frame_head(piece_bytes, Channel.BULK, more=piece_bytes < rest_bytes))
            if piece_bytes == len(message):
                parts.append(message)
            else:
                parts.append(memoryview(message)[self._first_offset : self._first_offset + piece_bytes])
            room_bytes -= piece_bytes + HEAD_BYTES
            self.queued_bytes -= piece_bytes
            if piece_bytes == rest_bytes:
                self._bulk.popleft()
                self._first_offset = 0
            else:
                self._first_offset += piece_bytes
        return join_small(parts, LARGE_BYTES_MIN)
