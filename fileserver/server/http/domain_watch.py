"""Passes changes of the cluster's domains from the store to background tasks."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

import trio

from fileserver.model.access.domain import Domain
from fileserver.store.store import Store


class DomainWatch:
    """Decouples the store from its followers, so that a bad certificate can't fail the log's application."""

    def __init__(self, store: Store) -> None:
        self._store: Final = store
        self._changed = trio.Event()
        store.on_domain_changed = self._wake

    def _wake(self) -> None:
        self._changed.set()
        self._changed = trio.Event()

    async def follow(self, known: tuple[Domain, ...], adopt: Callable[[tuple[Domain, ...]], Awaitable[None]]) -> None:
        """Call ``adopt`` whenever the served domains differ from the last known ones, until cancelled."""
        while True:
            while self._store.served_domains == known:
                await self._changed.wait()
            known = self._store.served_domains
            await adopt(known)
