"""Delays writes of small files while they would fill the memory faster than sealing frees it.

Only the clients that write such files wait. Slowing down the log would delay everybody's renewals of locks, and letting
the memory fill up would get all changes refused.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

import attrs

from fileserver.store.content.medium import LOOSE_BYTES_MAX, SEALED_BYTES_MIN

_WAIT_US: Final = 500_000
_WAIT_US_PER_FILE: Final = 20_000
_WAIT_US_MAX: Final = 6_000_000
"""The wait is limited, because other requests may be queued behind these writes, and clients time out."""


class _Waiter(NamedTuple):
    deadline_us: int
    files: int
    proceed: Callable[[], None]


@attrs.define(eq=False)
class WritePacer:
    """Admits small files in proportion to the blobs that are created."""

    is_active: bool = attrs.field(default=False, init=False)
    _now_us: int = attrs.field(default=0, init=False)
    _next_number: int = attrs.field(default=0, init=False)
    _credit: float = attrs.field(default=0, init=False)
    """How many files may pass. A group passes as a whole, so this can be negative."""
    _waiters: list[_Waiter] = attrs.field(factory=list, init=False)

    def delays(self, sizes: Iterable[int], proceed: Callable[[], None]) -> bool:
        """Return whether content of these sizes has to wait. If so, call ``proceed`` later."""
        files = sum(SEALED_BYTES_MIN <= size <= LOOSE_BYTES_MAX for size in sizes) if self.is_active else 0
        if not files:
            return False
        if self._credit > 0 and not self._waiters:
            self._credit -= files
            return False
        wait_us = min(_WAIT_US + files * _WAIT_US_PER_FILE, _WAIT_US_MAX)
        self._waiters.append(_Waiter(self._now_us + wait_us, files, proceed))
        return True

    def update(self, now_us: int, next_number: int, servers: int, *, is_active: bool) -> None:
        """Note the number of the next blob, and let writes go on. Call this regularly."""
        # All servers may have such clients, and together they must write less than is sealed.
        earned = (next_number - self._next_number) / (servers + 1)
        self._credit = self._credit + earned if self.is_active else 0
        self._next_number = next_number
        self._now_us = now_us
        self.is_active = is_active
        waiters, self._waiters = self._waiters, []
        for waiter in waiters:
            if not is_active or self._credit > 0 or waiter.deadline_us <= now_us:
                self._credit -= waiter.files
                waiter.proceed()
            else:
                self._waiters.append(waiter)
