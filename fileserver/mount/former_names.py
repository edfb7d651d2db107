"""Tells when the kernel has forgotten the name that a node had before another machine renamed it.

Until then, a ``rename`` could find the node under both its old and its new name. Linux would report success without
asking the mount, so two machines would win the same rename. A lookup can't wait for the old name to be dropped, because
that needs a lock which the ``rename`` holds. So it answers with an *alias*: another number for the node, under which
nothing is cached.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from fileserver.client.session import Driver
from fileserver.mount.interface import KernelCache

LINGER_SECONDS: Final = 2.0
"""How long a system call may still use a name that it resolved before the kernel dropped that name."""


class FormerNames:
    """Gives out tickets for names that the kernel has been told to drop."""

    def __init__(self, driver: Driver, kernel: KernelCache) -> None:
        self._driver: Final = driver
        self._kernel: Final = kernel
        self._issued = self._settled = self._expired = 0
        self._lingering: Final[deque[tuple[float, int]]] = deque()
        """When each recently settled round expires, with its last ticket."""
        self._wanted = driver.event()

    def ticket(self) -> int:
        """Return a positive number that stands for all drops so far."""
        self._issued += 1
        self._wanted.set()
        return self._issued

    def may_be_cached(self, ticket: int) -> bool:
        """Return whether the drops of a ticket are incomplete."""
        return ticket > self._settled

    def may_be_in_use(self, ticket: int) -> bool:
        """Return whether a system call in progress may have resolved one of a ticket's names."""
        self._expire()
        return ticket > self._expired

    def _expire(self) -> None:
        now = self._driver.now()
        while self._lingering:
            expires_at, ticket = self._lingering[0]
            if now <= expires_at:
                return
            self._lingering.popleft()
            self._expired = ticket

    async def follow(self) -> None:
        """Note which drops are complete, until cancelled."""
        while True:
            await self._wanted.wait()
            # Settling covers only the drops so far. A ticket that is issued meanwhile starts another round.
            self._wanted = self._driver.event()
            issued = self._issued
            await self._kernel.settle()
            self._settled = issued
            self._lingering.append((self._driver.now() + LINGER_SECONDS, issued))
            self._expire()
