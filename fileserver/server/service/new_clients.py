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


@attrs.define
class NewClients:
    """Each user has a budget of their own, so that nobody can keep an admin from deleting files."""

    _used: dict[Hashable, int] = attrs.field(factory=dict, init=False)

    def admit(self, user: Hashable) -> bool:
        """Count a new client if the user's budget has room for it, and return whether it had."""
        used = self._used.get(user, 0) + 1
        if used > BURST:
            return False
        self._used[user] = used
        return True

    def tick(self) -> None:
        """Renew the budgets. Call this once a second."""
        self._used = {user: used - PER_SECOND for user, used in self._used.items() if used > PER_SECOND}
