"""The rules of a lock, without I/O or a clock: which request to send, and how long the lock is held.

A lock is a file that only one client can create, and that expires if its holder is gone. Two rules keep holders apart:

* A lease counts from before the request that began or renewed it, so it ends before the file expires.
* Renewal and release are conditional on the file's version, so they never affect a later holder, however late they are.
"""

from __future__ import annotations

import math
from typing import Final

from fileserver.model.commands import Cas, Check, Delete, Proposal, Touch
from fileserver.model.locks.lock_marks import LOCK_MARK

_LONG_AGO: Final = -math.inf
"""Earlier than any reading of a clock. A lease that ends then isn't held."""
RENEWALS: Final = 5
"""How often a lease is renewed in the time that it lasts."""


class LockFile:
    """One attempt to acquire a lock, and the time for which it is then held. Times are seconds on any steady clock."""

    def __init__(self, name: bytes, seconds: int, holder: bytes) -> None:
        """Prepare a lease of this many seconds. ``holder`` names the owner to waiting clients."""
        self.name: Final = name
        self.seconds: Final = seconds
        self.version = 0
        """The version of the lock's file; 0 until the lock is acquired."""
        self._holder = holder
        self._requested_at = _LONG_AGO
        self._ends_at = _LONG_AGO

    def seconds_left(self, now: float) -> float:
        """Return for how long nobody else can acquire the lock; 0 if it isn't held."""
        return max(self._ends_at - now, 0.0)

    def seconds_until_renewal(self, now: float) -> float:
        """Return when to send the next renewal; 0 if it is due."""
        began_at = self._ends_at - self.seconds
        renew_at = began_at + self.seconds / RENEWALS
        return max(renew_at - now, 0.0)

    def request(self, now: float) -> Proposal:
        """Return the request that acquires the lock, or renews it once it is acquired. Send one at a time."""
        self._requested_at = now
        if not self.version:
            return Proposal((Cas(self.name, self._holder, 0, self.seconds, (LOCK_MARK,)),))
        return Proposal((Check(self.name, self.version), Touch(self.name, self.seconds)), is_transaction=True)

    def granted(self, result: int) -> None:
        """Begin or extend the lease, since the last request has succeeded with this result."""
        if not self.version:
            self.version = result
        self._ends_at = self._requested_at + self.seconds

    def end(self) -> Proposal:
        """End the lease, and return the request that lets others have the lock at once."""
        self._ends_at = _LONG_AGO
        return Proposal((Delete(self.name, self.version),))
