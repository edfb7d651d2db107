"""Limits the memory and the open files of connections that may write nothing and haven't signed in.

Every connection begins as one. Refusing new connections would therefore lock users out, so the oldest one is
disconnected instead. A user signs in within milliseconds, long before becoming the oldest.

That fails if hundreds of users connect at once, because their handshakes take turns and all finish late. So a port
admits only as many *newcomers* as fit into the budget with their first request, and lets the others wait. A connection
is a newcomer until it gets its first answer. On the HTTPS ports it becomes one with its first byte. The server's own
ports can only delay accepting, so they count silent connections too: a program may open all before it uses the first.

At first, a flood looks like such a burst. So a port waits for `PAUSE_SECONDS`, and only sign-ins buy more time: anybody
can finish a handshake, get an answer or disconnect. Once the time is up, there is no pause until the flood is over.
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
_SECONDS_PER_SIGN_IN: Final = 0.1
"""Enough for a burst on a busy machine, but too little for a few users amid a flood to keep a port waiting."""
_NEWCOMER_SECONDS: Final = 10.0
"""Unused connections stop counting as newcomers after this long, so that they can't add up to a pause."""


def server_bytes_max() -> int:
    """Return the budget of a server process for TLS handshakes, and again for the connections that follow them."""
    return max(usable_bytes() // 16, 32 << 20)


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
        self._crowded_at = 0.0

    def should_pause(self, newcomer_bytes: int, handshakes: int = 0) -> bool:
        """Return whether to delay new connections.

        ``newcomer_bytes`` is how much a newcomer may come to take. ``handshakes`` counts those in another budget.
        """
        now = monotonic()
        while self._newcomers and next(iter(self._newcomers.values())) < now - _NEWCOMER_SECONDS:
            self._newcomers.popitem(last=False)
        expected_bytes = (len(self._newcomers) + handshakes) * max(newcomer_bytes, self._least_bytes)
        if expected_bytes < self._bytes_max:
            # A flood that makes room for a moment must not earn a new pause for each batch in the kernel's queue.
            if now > self._crowded_at + self._pause_seconds:
                self._pause_ends_at = None
            return False
        self._crowded_at = now
        if self._pause_ends_at is None:
            self._pause_ends_at = now + self._pause_seconds
        return now < self._pause_ends_at

    def add_newcomer(self, evict: Evict) -> None:
        """Count a connection as a newcomer, if it holds anything."""
        if evict in self._held:
            self._newcomers[evict] = monotonic()

    def remove_newcomer(self, evict: Evict) -> None:
        """Stop delaying other connections for the sake of this one."""
        self._newcomers.pop(evict, None)

    def note_sign_in(self) -> None:
        """Extend the current pause, if there is one. Call at most once per connection."""
        now = monotonic()
        if self._pause_ends_at is not None and now < self._pause_ends_at:
            self._pause_ends_at = min(self._pause_ends_at + _SECONDS_PER_SIGN_IN, now + self._pause_seconds)

    def hold(self, evict: Evict, size_bytes: int) -> None:
        """Note how much a connection takes now, and evict the oldest ones until everything fits."""
        charged_bytes = max(size_bytes, self._least_bytes)
        self._used_bytes += charged_bytes - self._held.get(evict, 0)
        self._held[evict] = charged_bytes
        while self._used_bytes > self._bytes_max:
            oldest = next(iter(self._held))
            self.release(oldest)
            oldest()

    def renew(self, evict: Evict) -> None:
        """Make a connection the last to be evicted, if it is counted."""
        if evict in self._held:
            self._held.move_to_end(evict)

    def release(self, evict: Evict) -> None:
        """Stop counting a connection, if it is counted."""
        self._used_bytes -= self._held.pop(evict, 0)
        self.remove_newcomer(evict)
