"""Lets one client's updates of a name take turns, in the order of their arrival.

Turns only save work: it is the version check that makes an update atomic. So an update may skip the queue whenever
waiting could do harm, which is in two cases:

* It was started by the function of another update. Waiting could deadlock, even for another name, because two threads
  may nest the same two names in opposite orders.
* The queue has stalled. The function at its head may be waiting for this very thread. Or the cluster is down, and the
  updates would otherwise time out one after the other.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, TypeVar

from fileserver.client.core.driver import Driver, Flag
from fileserver.client.forks import OriginalProcess, ProcessMutex

T = TypeVar("T")
_STALL_SECONDS_MAX: Final = 5.0


class _Nesting(threading.local):
    depth = 0
    """How many functions of updates this thread is running. They can't await, so tasks needn't be told apart."""


_nesting: Final = _Nesting()


def call_function(function: Callable[[bytes], T], content: bytes) -> T:
    """Call the function of an update. Any updates that it starts skip their queues."""
    _nesting.depth += 1
    try:
        return function(content)
    finally:
        _nesting.depth -= 1


class _Queue:
    def __init__(self, now: float) -> None:
        self.flags: Final[deque[Flag]] = deque()
        """One for each update. Only the first is set."""
        self.progress_at = now
        """When the queue was created, or one of its updates last succeeded."""


class Turn:
    """An update's place in a queue."""

    def __init__(self, driver: Driver, queue: _Queue, is_first: Flag, stall_seconds: float) -> None:
        self._now: Final = driver.now
        self._queue: Final = queue
        self._is_first: Final = is_first
        self._stall_seconds: Final = stall_seconds
        self._joined_at: Final = driver.now()

    @property
    def seconds_without_progress(self) -> float:
        """The time since this update began, or since another one in its queue succeeded."""
        return self._now() - max(self._joined_at, self._queue.progress_at)

    async def wait(self) -> None:
        """Wait until this update is the first in its queue, or the queue has stalled."""
        while not self._is_first.is_set():
            progress_at = self._queue.progress_at
            await self._is_first.wait(max(progress_at + self._stall_seconds - self._now(), 0))
            if self._queue.progress_at == progress_at:
                return


class UpdateQueues:
    """The queues of one client. A queue exists only while it contains an update."""

    def __init__(self, driver: Driver, timeout_seconds: float) -> None:
        self._driver: Final = driver
        self._stall_seconds: Final = min(timeout_seconds, _STALL_SECONDS_MAX)
        self._queues: Final[dict[object, _Queue]] = {}
        self._mutex: Final = ProcessMutex()

    @contextmanager
    def join(self, name: bytes) -> Iterator[Turn]:
        """Hold a place in a name's queue. A block that raises no exception counts as a successful update."""
        driver = self._driver
        origin = OriginalProcess()
        mutex = self._mutex.here()
        key: object = (driver.home(), name)  # Flags work only within one process and event loop.
        if _nesting.depth:
            key = object()  # A queue of its own.
        is_first = driver.event()
        with mutex:
            queue = self._queues.setdefault(key, _Queue(driver.now()))
            queue.flags.append(is_first)
            queue.flags[0].set()
        try:
            yield Turn(driver, queue, is_first, self._stall_seconds)
            queue.progress_at = driver.now()
        finally:
            if not origin.is_inherited:  # The function may have forked.
                with mutex:
                    self._leave(key, is_first)

    def _leave(self, key: object, flag: Flag) -> None:
        flags = self._queues[key].flags
        flags.remove(flag)
        if flags:
            flags[0].set()
        else:
            del self._queues[key]
