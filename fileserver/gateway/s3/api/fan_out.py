"""Processes the many items of one request, in bounded memory.

The gateway's limits count a request once, so it must not start a task for each key that it names or finds.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, TypeVar

Item = TypeVar("Item")
Result = TypeVar("Result")

TASKS_MAX: Final = 64
"""This many tasks fill one batch to the server, so they still share a round trip and a flush."""


async def for_each(work: Callable[[Item], Awaitable[Result]], items: Sequence[Item]) -> list[Result]:
    """Begin the work for the items in order, and return the results. After a failure, no further batch begins."""
    results: list[Result] = []
    for start in range(0, len(items), TASKS_MAX):
        results += await asyncio.gather(*map(work, items[start : start + TASKS_MAX]))
    return results
