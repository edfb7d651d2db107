"""Limits the memory that large files take while they arrive and are replicated.

All clients that send large files share ``limit_bytes``. When it is used up, the server stops reading from all of them
but the one whose file has come furthest, and TCP makes the others wait. So they can't all wait for each other. A client
that others wait for has to send fast enough; see :meth:`UploadMemory.too_slow`.

Only what has arrived counts, not what a request announces: otherwise clients that announce much and send nothing would
stop everybody.
"""

from __future__ import annotations

from typing import Final

from fileserver.service.caller import Caller

UPLOAD_MEMORY_BYTES: Final = 1 << 30
SLOW_BYTES_PER_SECOND: Final = 1 << 20


class UploadMemory:
    """Counts the memory of all uploads, and pauses their senders."""

    __slots__ = ("_arriving", "_first", "_limit_bytes", "_paused", "_waited_since", "used_bytes")

    def __init__(self, limit_bytes: int = UPLOAD_MEMORY_BYTES) -> None:
        self._limit_bytes: Final = limit_bytes
        self.used_bytes = 0
        """How much these files take at the moment."""
        self._arriving: dict[Caller, int] = {}  # How much of each file has arrived.
        self._paused: dict[Caller, None] = {}  # In the order in which they paused.
        self._first: Caller | None = None  # The only one to receive from while the memory is used up.
        self._waited_since: tuple[float, int] | None = (
            None  # When others were first seen to wait for it, and its bytes.
        )

    def admit(self, sender: Caller, received_bytes: int) -> bool:
        """Note how much of a file has arrived. Return False if the sender has to pause until `resume_upload`."""
        self.used_bytes += received_bytes - self._arriving.get(sender, 0)
        self._arriving[sender] = received_bytes
        if self.used_bytes < self._limit_bytes:
            return True
        self._choose_first()
        if sender is self._first:
            return True
        self._paused[sender] = None
        return False

    def leave(self, sender: Caller) -> None:
        """Forget the file that a sender was sending: it is complete, or never will be."""
        if sender in self._arriving:
            if sender in self._paused:  # It may go on to its next request.
                del self._paused[sender]
                sender.resume_upload()
            if sender is self._first:
                self._first = self._waited_since = None
            self.release(self._arriving.pop(sender))

    def has_room(self, own_bytes: int) -> bool:
        """Return whether a client that holds this much may take more. It may always if it is the only one."""
        return self.used_bytes < self._limit_bytes or self.used_bytes == own_bytes

    def take(self, size_bytes: int) -> None:
        """Count a complete file that is being replicated."""
        self.used_bytes += size_bytes

    def release(self, size_bytes: int) -> None:
        """Stop counting such a file."""
        self.used_bytes -= size_bytes
        if self.used_bytes < self._limit_bytes:
            self._first = self._waited_since = None
            paused, self._paused = self._paused, {}
            for sender in paused:
                sender.resume_upload()
        else:
            self._choose_first()

    def too_slow(self, now: float, patience_seconds: float) -> Caller | None:
        """Return the sender that others wait for if it has held them up for too long. Call this regularly.

        It has ``patience_seconds``, and a second more for each `SLOW_BYTES_PER_SECOND` that it sends meanwhile.
        """
        first = self._first
        if first is None or not self._paused:
            self._waited_since = None
            return None
        since, bytes_then = self._waited_since = self._waited_since or (now, self._arriving[first])
        earned_seconds = (self._arriving[first] - bytes_then) / SLOW_BYTES_PER_SECOND
        return first if now - since >= patience_seconds + earned_seconds else None

    def _choose_first(self) -> None:
        if self._first is None and self._arriving:
            self._first = first = max(self._arriving, key=self._arriving.__getitem__)
            if first in self._paused:
                del self._paused[first]
                first.resume_upload()
