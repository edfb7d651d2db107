"""Builds the history's index ahead of the searches (:mod:`fileserver.store.tables.history.name_index`)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

from fileserver.store.store import Store
from fileserver.store.tables.history import search

POLL_US: Final = 1_000_000
PAUSE_US: Final = 2_000
BUSY_CHANGES: Final = 10_000
"""With this many changes between two polls, writers need the time, and the history soon drops what was sorted."""


async def index_history(store: Store, sleep: Callable[[int], Awaitable[None]]) -> None:
    """Sort complete chunks while the server isn't busy, until cancelled."""
    while True:
        version = store.version
        await sleep(POLL_US)
        while store.version - version < BUSY_CHANGES and search.extend_index(store.history):
            await sleep(PAUSE_US)
