"""Gives up the campaigns and announcements of daemon threads when the process exits, so nobody waits for their leases.

Daemon threads keep running during ``atexit`` handlers, and a handler may still rely on its term. So this has to come
after all of them, whenever they were registered. CPython drops the handlers' arguments once the last one has returned,
which a finalizer can observe. Should that finalizer never run, the leases expire as after a crash.
"""

from __future__ import annotations

import atexit
import time
from typing import Final, Protocol

from fileserver.client.dependents import Dependents
from fileserver.client.forks import OriginalProcess, process_id

EXIT_SECONDS: Final = 2.0
"""How long an exit waits for a cluster that doesn't reply."""


class Leaseholder(Protocol):
    """A campaign or an announcement of a blocking client."""

    def give_up(self) -> None:
        """Delete the files that stand for this process, or else leave them to expire."""


_holders: Final[dict[int, Dependents[Leaseholder]]] = {}
"""By process, because a child must leave its parent's leases alone."""


def give_up_at_exit(holder: Leaseholder) -> None:
    """Call `Leaseholder.give_up` at exit, unless the holder is garbage by then."""
    fresh = Dependents[Leaseholder]()
    holders = _holders.setdefault(process_id(), fresh)
    if holders is fresh:
        atexit.register(id, _AfterHandlers(holders))
    holders.add(holder)


class _AfterHandlers:
    def __init__(self, holders: Dependents[Leaseholder]) -> None:
        self._holders: Final = holders
        self._origin: Final = OriginalProcess()

    def __del__(self) -> None:
        if self._origin.is_inherited:
            return
        for holder in self._holders.members():
            began_at = time.monotonic()
            holder.give_up()
            if time.monotonic() > began_at + EXIT_SECONDS / 2:  # The others would time out too.
                break
