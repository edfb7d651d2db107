"""Keeps the turns of the gateway's event loop short.

The loop runs every task that is ready before it looks at the sockets again. With thousands of busy connections, probes
and heartbeats would wait for all of them. So once a turn has had its time, the remaining connections queue.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict, deque
from collections.abc import Callable, Coroutine, Generator
from contextlib import suppress
from enum import Enum
from time import monotonic
from types import coroutine
from typing import Any, Final

from fileserver.client.plain_asyncio import wake

SLICE_SECONDS: Final = 0.008
"""A turn has the rest of one slice, and at most one more."""
_WOKEN_MAX: Final = 64
"""How many tasks leave each queue at a time."""


class Turns:
    """The queues of one process. Each kind of work has its own, so small requests don't wait behind all downloads."""

    def __init__(self) -> None:
        self._queues: Final = defaultdict[Enum, deque[asyncio.Future[None]]](deque)
        self._late: Final = deque[asyncio.Future[None]]()  # Woken, but the time was over. These go first.
        self._slice_ends_at = 0.0
        self._has_slice = False  # One has begun in this turn.
        self._ending: asyncio.Handle | None = None
        self._is_crowded = False  # Some tasks queue, so others mustn't overtake them.

    @coroutine
    def pace(self, work: Coroutine[Any, Any, None], kind: Callable[[], Enum | None]) -> Generator[Any, None, None]:
        """Run a coroutine, but continue it only when there is time, whatever it has awaited. Kind None never waits."""
        with suppress(StopIteration):
            awaited = work.send(None)
            while True:
                try:
                    yield awaited
                    is_late = monotonic() > self._slice_ends_at and not self._has_time()
                    if is_late or self._is_crowded:
                        key = kind()
                        if key is not None:
                            yield from self._wait(self._queues[key]).__await__()
                except BaseException as error:  # noqa: BLE001 - a cancellation or a future's error, meant for the work
                    awaited = work.throw(error)
                else:
                    awaited = work.send(None)

    async def _wait(self, queue: deque[asyncio.Future[None]]) -> None:
        while True:
            self._is_crowded = True
            future = asyncio.get_running_loop().create_future()
            queue.append(future)
            await future
            if self._has_time():
                return
            queue = self._late

    def _has_time(self) -> bool:
        if monotonic() > self._slice_ends_at and not self._has_slice:
            self._slice_ends_at = monotonic() + SLICE_SECONDS
            self._has_slice = True
            if self._ending is None:
                self._ending = asyncio.get_running_loop().call_soon(self._end_turn)
        return monotonic() <= self._slice_ends_at

    def _end_turn(self) -> None:
        self._has_slice = False
        self._ending = None
        if self._is_crowded:
            queues = [self._late] if self._late else self._queues.values()
            for queue in queues:
                for _ in range(min(len(queue), _WOKEN_MAX)):
                    wake(queue.popleft())
            self._is_crowded = bool(self._late) or any(self._queues.values())
            self._ending = asyncio.get_running_loop().call_soon(self._end_turn)
