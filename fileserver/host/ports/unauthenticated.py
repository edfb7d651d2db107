"""Limits the memory and the open files of connections that may write nothing and haven't signed in.

Every connection begins as one. Refusing new connections would therefore lock users out, so the oldest one is
disconnected instead. A user signs in within milliseconds, long before becoming the oldest.

That fails if hundreds of users connect at once, because their handshakes take turns and all finish late. So when the
budget is nearly used up, the gateway leaves further connections in the kernel's queue until the earlier ones have
signed in. If they don't, there is no further pause for as long as they stay.
"""

from __future__ import annotations

import resource
from collections import OrderedDict
from collections.abc import Callable
from time import monotonic
from typing import Final, TypeAlias

from fileserver.host.process.free_memory import usable_bytes

Evict: TypeAlias = Callable[[], object]
"""Identifies a connection, and closes it."""
PAUSE_SECONDS: Final = 2.0
_PAUSE_ABOVE: Final = 3 / 4
_RESUME_BELOW: Final = 1 / 2
"""Fractions of the budget."""


def server_bytes_max() -> int:
    """Return the budget of a server process for TLS handshakes, and again for the connections that follow them."""
    return max(usable_bytes() // 16, 32 << 20)


def gateway_bytes_max() -> int:
    """Return the budget of a gateway, whose TLS connections are much larger."""
    return max(usable_bytes() // 8, 128 << 20)


class UnauthenticatedBudget:
    """What each unauthenticated connection holds, oldest first."""

    def __init__(self, bytes_max: int, pause_seconds: float = PAUSE_SECONDS) -> None:
        files_max, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        # The rest is for evicted connections that are still closing, and for the allocator's fragmentation.
        self._bytes_max: Final = bytes_max * 3 // 4
        # At this price, they get at most a quarter of the open files.
        self._least_bytes: Final = 4 * self._bytes_max // files_max
        self._held: Final = OrderedDict[Evict, int]()
        self._used_bytes = 0
        self._pause_seconds: Final = pause_seconds
        self._pause_ends_at: float | None = None

    def should_pause(self, expected_bytes: int) -> bool:
        """Return whether to delay new connections, given how much each of the current ones is expected to take."""
        fullness = len(self._held) * max(expected_bytes, self._least_bytes) / self._bytes_max
        if fullness < _RESUME_BELOW:
            self._pause_ends_at = None
        elif fullness > _PAUSE_ABOVE and self._pause_ends_at is None:
            self._pause_ends_at = monotonic() + self._pause_seconds
        return self._pause_ends_at is not None and monotonic() < self._pause_ends_at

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
