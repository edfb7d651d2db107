"""Blocking calls in worker threads."""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Final, TypeVar, TypeVarTuple

import trio

T = TypeVar("T")
Arguments = TypeVarTuple("Arguments")
PAUSE_SECONDS: Final = 0.02

_log: Final = logging.getLogger(__name__)


async def run_in_thread(
    function: Callable[[*Arguments], T],
    *arguments: *Arguments,
    abandon_on_cancel: bool = False,
    limiter: trio.CapacityLimiter | None = None,
) -> T:
    """Call a function like ``trio.to_thread.run_sync``, but wait while the system refuses to start a thread.

    Other programs may have used up the tasks of a user or a container for a moment. One of the threads that this
    process already has is usually free soon.
    """
    has_begun = has_waited = False

    def call() -> T:
        nonlocal has_begun
        has_begun = True
        return function(*arguments)

    while True:
        try:
            return await trio.to_thread.run_sync(call, abandon_on_cancel=abandon_on_cancel, limiter=limiter)
        except RuntimeError as error:
            if has_begun:
                raise
            if not has_waited:
                _log.warning("waiting for a thread", extra={"why": str(error)})
        has_waited = True
        await trio.sleep(PAUSE_SECONDS)
