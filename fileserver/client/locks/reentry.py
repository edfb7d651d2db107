"""Refuses an endless wait for a lock that the waiting thread or task holds itself.

The record is a context variable because web frameworks enter the blocks of unrelated requests on one pooled thread,
each in its own context. Those requests may wait for each other.
"""

from __future__ import annotations

import math
from contextvars import ContextVar
from typing import Final, NamedTuple

from fileserver.client.locks.contender import Contender
from fileserver.client.locks.holding import Holding


class _Acquired(NamedTuple):
    owner: object
    """The thread, executor job or task. A new task inherits the context, but not the lock."""
    holding: Holding


_acquired: Final = ContextVar[tuple[_Acquired, ...]]("acquired_locks", default=())


def record_owner(owner: object, holding: Holding) -> None:
    """Record that the calling thread or task has acquired a lock."""
    still_held = [each for each in _acquired.get() if each.holding.seconds_left]
    _acquired.set((*still_held, _Acquired(owner, holding)))


def refuse_reentry(owner: object, contender: Contender) -> None:
    """Raise RuntimeError if the caller would deadlock. A limited wait ends with LockHeldError by itself."""
    terms = contender.terms
    if terms.wait_seconds != math.inf:
        return
    for each in _acquired.get():
        if each.owner is owner and contender.is_blocked_by(each.holding):
            raise RuntimeError(
                f"this thread or task already holds the lock {terms.name.decode()}, and locks aren't reentrant: "
                "pass the held lock to the inner code, or set wait_seconds if something else will release it"
            )
