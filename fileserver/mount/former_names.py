"""Tells when the kernel has forgotten the name that a node had before another machine renamed it.

Until then, a ``rename`` could find the node under both its old and its new name. Linux would report success without
asking the mount, so two machines would win the same rename. A lookup can't wait for the old name to be dropped, because
that needs a lock which the ``rename`` holds. So it answers with an *alias*: another number for the node, under which
nothing is cached.
"""

from __future__ import annotations

from typing import Final

from fileserver.client.session import Driver
from fileserver.mount.interface import KernelCache


class FormerNames:
    """Gives out tickets for names that the kernel has been told to drop."""

    def __init__(self, driver: Driver, kernel: KernelCache) -> None:
        self._driver: Final = driver
        self._kernel: Final = kernel
        self._issued = self._settled = 0
        self._wanted = driver.event()

    def ticket(self) -> int:
        """Return a positive number that stands for all drops so far."""
        self._issued += 1
        self._wanted.set()
        return self._issued

    def may_be_cached(self, ticket: int) -> bool:
        """Return whether the drops of a ticket are incomplete."""
        return ticket > self._settled

    async def follow(self) -> None:
        """Note which drops are complete, until cancelled."""
        while True:
            await self._wanted.wait()
            # Settling covers only the drops so far. A ticket that is issued meanwhile starts another round.
            self._wanted = self._driver.event()
            issued = self._issued
            await self._kernel.settle()
            self._settled = issued
