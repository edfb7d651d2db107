"""Limits how fast the store's table of clients grows while memory or disk space is short, or keys fill their share.

Deletions have to work then, and programs number them. But the store remembers each new client for an hour, even if its
deletion fails. Without a limit, a stream of such requests would use up the reserve of every server.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final

import attrs

BURST: Final = 1000
PER_SECOND: Final = 10
"""An hour of these takes about 9 MB."""
FULL_DISK_BURST: Final = 50
FULL_DISK_PER_SECOND: Final = 0.25
"""An hour of these takes about 90 kB in a snapshot."""


@attrs.define
class NewClients:
    """Each user has an allowance of their own, so that nobody can keep an admin from deleting files."""

    _burst: int = BURST
    _per_second: float = PER_SECOND
    _used: dict[Hashable, float] = attrs.field(factory=dict, init=False)

    def admit(self, user: Hashable) -> bool:
        """Count a new client if the user's allowance has room for it, and return whether it had."""
        used = self._used.get(user, 0) + 1
        if used > self._burst:
            return False
        self._used[user] = used
        return True

    def tick(self) -> None:
        """Renew the allowances. Call this once a second."""
        self._used = {user: used - self._per_second for user, used in self._used.items() if used > self._per_second}
