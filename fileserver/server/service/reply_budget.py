"""One budget for the memory of all replies that clients have yet to read, whatever their protocol.

A connection counts only while its socket takes no more or its listing is collected, so plain requests cost nothing.

* The more connections count, the less each may produce ahead of its client.
* Beyond the budget, clients that have read nothing since the last tick are disconnected.
* Beyond two thirds of the free memory, long listings are refused, and clients that do read are disconnected too.

The largest holder is never disconnected, and doesn't count against the others: a single listing may have any length.
"""

from __future__ import annotations

import logging
import sys
from collections.abc import Callable
from typing import Final, Protocol

from fileserver.host.process import memory_shares

OUTPUT_BYTES_MAX: Final = 1024 * 1024
_OUTPUT_BYTES_MIN: Final = 4096
_SPARED_BYTES: Final = 16 << 20
"""Clients that read can always have this much, or nobody could rescue files from a full server."""

_log: Final = logging.getLogger(__name__)


class Holder(Protocol):
    """A client's connection."""

    def lose(self) -> None:
        """Drop the replies, and close the connection."""


class ReplyBudget:
    """Counts the unread replies of all connections, and decides which clients to disconnect."""

    def __init__(self, free_bytes: Callable[[], int | None]) -> None:
        """``free_bytes`` returns None if the free memory isn't known."""
        self._free_bytes: Final = free_bytes
        self._sizes: Final[dict[Holder, int]] = {}
        self._used_bytes = 0
        self.reading: Final[set[Holder]] = set()
        """The holders that have made progress since the last tick. They add themselves."""
        self.room_bytes = OUTPUT_BYTES_MAX
        """No request is executed while its client has more than this to read."""
        self.is_exhausted = False
        """Whether to `shed` without waiting for the next tick."""

    def hold(self, holder: Holder, size_bytes: int) -> None:
        """Note how much memory a connection takes now."""
        self._used_bytes += size_bytes - self._sizes.pop(holder, 0)
        if size_bytes:
            self._sizes[holder] = size_bytes
        budget_bytes, bytes_max = self._limits()
        share_bytes = budget_bytes // (4 * len(self._sizes)) if self._sizes else OUTPUT_BYTES_MAX
        self.room_bytes = min(max(share_bytes, _OUTPUT_BYTES_MIN), OUTPUT_BYTES_MAX)
        self.is_exhausted = self._used_bytes > bytes_max

    def _limits(self) -> tuple[int, int]:
        free_bytes = self._free_bytes()
        if free_bytes is None:
            free_bytes = sys.maxsize
        return memory_shares.UNREAD_REPLIES.of(free_bytes), free_bytes * 2 // 3

    def shed(self, *, is_tick: bool = False) -> None:
        """Disconnect clients until the others take little enough: the silent ones first, and among them the largest."""
        budget_bytes, bytes_max = self._limits()
        count = 0
        if self._used_bytes > budget_bytes:
            largest, *others = sorted(self._sizes, key=self._sizes.__getitem__, reverse=True)
            for holder in sorted(others, key=self.reading.__contains__):
                limit_bytes = budget_bytes if is_tick and holder not in self.reading else max(bytes_max, _SPARED_BYTES)
                if self._used_bytes - self._sizes[largest] <= limit_bytes:
                    break
                holder.lose()
                count += 1
        if count:
            _log.warning("disconnecting clients that don't read their replies", extra={"clients": count})
        self.is_exhausted = False
        if is_tick:
            self.reading.clear()
