"""Keeps an unexpected exception in a connection or a chore from ending its process, or its task for good.

Don't use this for code that applies the log or writes to the disk. A server has to stop if that fails.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Final, TypeAlias

Chore: TypeAlias = Callable[[], Awaitable[object]]
"""A background task that can begin again at any time."""
PAUSE_SECONDS_MAX: Final = 30.0

_log: Final = logging.getLogger(__name__)


@contextmanager
def contained(what: str) -> Iterator[None]:
    """Log an exception that ends a ``with`` block, and continue after the block. Cancellations pass."""
    try:
        yield
    except Exception:  # noqa: BLE001 - that is the purpose
        _log.exception("%s has failed", what)


async def keep_running(chore: Chore, sleep: Callable[[float], Awaitable[object]]) -> None:
    """Run a chore until it returns or is cancelled. Begin it again after each exception, with growing pauses."""
    pause_seconds = 0.25
    while True:
        try:
            await chore()
            return
        except Exception:  # noqa: BLE001 - that is the purpose
            _log.exception("a background task has failed")
        await sleep(pause_seconds)
        pause_seconds = min(2 * pause_seconds, PAUSE_SECONDS_MAX)
