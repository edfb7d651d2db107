"""Limits the memory and the open files of connections that may write nothing and haven't signed in.

Every connection begins as one. Refusing new connections would therefore lock users out, so the oldest one is
disconnected instead. A user signs in within milliseconds, long before becoming the oldest.

That fails if hundreds of users connect at once, because their handshakes take turns and all finish late. So a port
accepts only as many *newcomers* as fit into the budget with their first request, and leaves the others in the kernel's
queue. A connection is a newcomer until it gets its first answer. If no newcomer makes progress for
`PAUSE_SECONDS`, waiting for them would only delay users, so there is no further pause for as long as the flood lasts.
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
PAUSE_SECONDS: Final = 5.0
_NEWCOMER_SECONDS: Final = 2 * PAUSE_SECONDS
"""Unused connections stop counting as newcomers after this long, so that they can't add up to a pause."""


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
        self._newcomers: Final = OrderedDict[Evict, float]()  # When each arrived.
        self._used_bytes = 0
        self._pause_seconds: Final = pause_seconds
        self._pause_ends_at: float | None = None

    def should_pause(self, newcomer_bytes: int, handshakes: int = 0) -> bool:
        """Return whether to delay new connections.

        ``newcomer_bytes`` is how much a newcomer may come to take. ``handshakes`` counts those in another budget.
        """
        now = monotonic()
        while self._newcomers and next(iter(self._newcomers.values())) < now - _NEWCOMER_SECONDS:
            self._newcomers.popitem(last=False)
        expected_bytes = (len(self._newcomers) + handshakes) * max(newcomer_bytes, self._least_bytes)
        if expected_bytes <= self._bytes_max // 2:
            self._pause_ends_at = None
        elif expected_bytes >= self._bytes_max and self._pause_ends_at is None:
            self._pause_ends_at = now + self._pause_seconds
        return self._pause_ends_at is not None and now < self._pause_ends_at

    def add_newcomer(self, evict: Evict) -> None:
        """Count a connection as a newcomer, if it holds anything."""
        if evict in self._held:
            self._newcomers[evict] = monotonic()
            self._extend_pause()

    def remove_newcomer(self, evict: Evict) -> None:
        """Stop delaying other connections for the sake of this one."""
        if self._newcomers.pop(evict, None) is not None:
            self._extend_pause()

    def _extend_pause(self) -> None:
        """Wait longer after a finished handshake or a first answer, since a busy machine needs longer for a burst."""
        now = monotonic()
        if self._pause_ends_at is not None and now < self._pause_ends_at:
            self._pause_ends_at = now + self._pause_seconds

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
        self.remove_newcomer(evict)
