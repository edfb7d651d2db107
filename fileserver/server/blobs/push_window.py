"""Decides how much content to send to a server that hasn't requested it. Pure.

A push saves a round trip, but nothing reports its progress. Nor can the receiver slow it down to the pace of its
disk, as it does with pulls. So a server is only pushed what it can flush well within `PATIENCE_US`, at the rate of
its last acknowledgement. The window starts closed, and closes whenever an acknowledgement is overdue. Pulled blobs are
timed too, and open it again.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final, NamedTuple

PUSHED_BLOB_BYTES_MAX: Final = 1 << 20
"""For larger blobs, a round trip is cheap beside the transfer."""
WINDOW_BYTES_MAX: Final = 8 << 20
PATIENCE_US: Final = 1_000_000
"""A push that isn't acknowledged after this long may have been lost."""
_HORIZON_US: Final = PATIENCE_US * 3 // 4


class _Transfer(NamedTuple):
    size_bytes: int
    queued_bytes: int
    """The size of all unacknowledged blobs when it began, including its own."""
    begun_us: int
    is_pushed: bool


class PushWindow:
    """The unacknowledged blobs on their way to one server."""

    def __init__(self) -> None:
        self._transfers: Final[dict[Hashable, _Transfer]] = {}
        self._queued_bytes = 0
        self._limit_bytes = 0

    def has_room(self, size_bytes: int, now_us: int) -> bool:
        """Return whether a blob may be pushed."""
        self._close_if_overdue(now_us)
        return size_bytes <= PUSHED_BLOB_BYTES_MAX and self._queued_bytes + size_bytes <= self._limit_bytes

    def begin(self, key: Hashable, size_bytes: int, now_us: int, *, is_pushed: bool) -> None:
        """Start timing a blob that was pushed or offered, unless it is too large or already timed."""
        self._close_if_overdue(now_us)
        if size_bytes <= PUSHED_BLOB_BYTES_MAX and key not in self._transfers:
            self._queued_bytes += size_bytes
            self._transfers[key] = _Transfer(size_bytes, self._queued_bytes, now_us, is_pushed)

    def rename(self, old: Hashable, new: Hashable) -> None:
        """Give a transfer another key, once its blob has an id."""
        if old in self._transfers and new not in self._transfers:
            self._transfers[new] = self._transfers.pop(old)

    def is_pushing(self, key: Hashable, now_us: int) -> bool:
        """Return whether a blob was pushed, and its acknowledgement is still worth waiting for."""
        transfer = self._transfers.get(key)
        return transfer is not None and transfer.is_pushed and now_us < transfer.begun_us + PATIENCE_US

    def acknowledge(self, key: Hashable, now_us: int) -> None:
        """Finish a transfer, and adapt the window to its rate."""
        transfer = self._transfers.pop(key, None)
        if transfer is not None:
            self._queued_bytes -= transfer.size_bytes
            elapsed_us = max(now_us - transfer.begun_us, 1)
            self._limit_bytes = min(transfer.queued_bytes * _HORIZON_US // elapsed_us, WINDOW_BYTES_MAX)

    def _close_if_overdue(self, now_us: int) -> None:
        while self._transfers:
            key, oldest = next(iter(self._transfers.items()))
            if now_us < oldest.begun_us + PATIENCE_US:
                return
            del self._transfers[key]
            self._queued_bytes -= oldest.size_bytes
            self._limit_bytes = 0
