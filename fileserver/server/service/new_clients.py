"""Limits how fast the store's table of clients grows while memory is short, or idempotency keys fill their share.

Deletions have to work then, and programs number them. But the store remembers each new client for an hour, even if its
deletion fails. Without a limit, a stream of such requests would use up the reserve of every server.
"""

from __future__ import annotations

from collections import Counter
from typing import Final

import attrs

from fileserver.model.files import Name

BURST: Final = 1000
PER_SECOND: Final = 10
"""An hour of these takes about 9 MB."""


@attrs.define
class NewClients:
    """Each user has an allowance of their own, so that nobody can keep an admin from deleting files."""

    _used: Counter[Name] = attrs.field(factory=Counter, init=False)

    def admit(self, user: Name) -> bool:
        """Count a new client if the user's allowance has room for it, and return whether it had."""
        if self._used[user] >= BURST:
            return False
        self._used[user] += 1
        return True

    def tick(self) -> None:
        """Renew the allowances. Call this once a second."""
        self._used = Counter({user: used - PER_SECOND for user, used in self._used.items() if used > PER_SECOND})
