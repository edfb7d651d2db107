"""Limits the memory and the open files of connections that may write nothing and haven't signed in.

Every connection begins as one. Refusing new connections would therefore lock users out, so the oldest one is
disconnected instead. A user signs in long before becoming the oldest.
"""

from __future__ import annotations

import resource
from collections import OrderedDict
from collections.abc import Callable
from typing import Final, TypeAlias

Evict: TypeAlias = Callable[[], object]
"""Identifies a connection, and closes it."""


class UnauthenticatedBudget:
    """What each unauthenticated connection holds, oldest first."""

    def __init__(self, bytes_max: int) -> None:
        files_max, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        # The rest is for evicted connections that are still closing, and for the allocator's fragmentation.
        self._bytes_max: Final = bytes_max * 3 // 4
        # At this price, they get at most a quarter of the open files.
        self._least_bytes: Final = 4 * self._bytes_max // files_max
        self._held: Final = OrderedDict[Evict, int]()
        self._used_bytes = 0

    def hold(self, evict: Evict, size_bytes: int) -> None:
        """Note how much a connection takes now, and evict the oldest ones until everything fits."""
        charged_bytes = max(size_bytes, self._least_bytes)
        self._used_bytes += charged_bytes - self._held.get(evict, 0)
        self._held[evict] = charged_bytes
        while self._used_bytes > self._bytes_max:
            oldest = next(iter(self._held))
            self.release(oldest)
            oldest()

    def release(self, evict: Evict) -> None:
        """Stop counting a connection, if it is counted."""
        self._used_bytes -= self._held.pop(evict, 0)
