"""Limits the memory that content takes before it is part of a file.

Large content is *streamed*: it takes memory only until it is sealed. Each staging has a share for that, which shrinks
as their number grows, so stagings never wait for each other. Other content is *held* until its request ends, such as
the small files of a transaction. Requests that want to hold more are refused while `has_room` says no.
"""

from __future__ import annotations

from typing import Final

from fileserver.host.process import memory_shares
from fileserver.model.errors import Busy, Reason

STAGING_MEMORY_BYTES: Final = memory_shares.STAGING.at_most
"""The limit for streamed content, and also that for held content."""
MEMORY_FULL: Final = Busy(Reason.STAGING_MEMORY_FULL, retry_seconds=5)


class StagingMemory:
    """Counts the memory of all stagings and open transactions."""

    def __init__(self, limit_bytes: int = STAGING_MEMORY_BYTES) -> None:
        self._limit_bytes: Final = limit_bytes
        self._held_bytes = 0
        self.streamed_bytes = 0

    @property
    def used_bytes(self) -> int:
        """How much both kinds of content take at the moment."""
        return self._held_bytes + self.streamed_bytes

    def share_bytes(self, stagings: int) -> int:
        """Return how much each of the stagings may leave unsealed. The same amount may wait to be staged."""
        return self._limit_bytes // (2 * stagings)

    def has_room(self, own_bytes: int) -> bool:
        """Return whether a client that holds this much may take more. It may always if it is the only one."""
        return self._held_bytes < self._limit_bytes or self._held_bytes == own_bytes

    def take(self, size_bytes: int) -> None:
        """Count content that is held. A negative size releases content."""
        self._held_bytes += size_bytes
