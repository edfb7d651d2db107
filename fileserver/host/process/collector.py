"""Keeps the pauses of Python's garbage collector short, however many objects the process has.

A collection visits every item of every container, which takes about 0.1 s for each million files. So once a collection
is slow, all objects of the process are *frozen*. The collector ignores frozen objects, and only their reference counts
free them. Short-lived objects such as connections must therefore not end up in cycles.

Python schedules collections by the growth in the number of containers, which misses lists that get longer and files
that replace others. Processor time limits every kind of new object, so collections are scheduled by that as well.
"""

from __future__ import annotations

import gc
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Final

from fileserver.lazy import lasting_objects
from raftnode.eventloop.ticks import sleep_roughly

INTERVAL_SECONDS: Final = 0.2
SLOW_SECONDS: Final = 0.002
MANY_OBJECTS: Final = 20_000


class Collector:
    """Collects garbage often enough that each collection has little to visit."""

    def __init__(self, processor_seconds: Callable[[], float] = time.thread_time) -> None:
        self._seconds: Final = processor_seconds
        self._due_at = processor_seconds() + INTERVAL_SECONDS
        self._must_freeze = False

    async def run(self) -> None:
        """Tick until cancelled."""
        while True:
            await sleep_roughly(1.5 * INTERVAL_SECONDS)  # Long enough that each tick of a busy process is due.
            self.tick()

    def tick(self) -> None:
        """Collect or freeze if that is due. Always call this from the same thread."""
        if self._seconds() < self._due_at:
            return
        gc.collect(1)
        started_at = self._seconds()
        if self._must_freeze:
            # Not right after a full collection, which stops tracking dictionaries of plain values until their next
            # change. They would escape every freeze.
            gc.freeze()
        gc.collect()  # After a freeze this takes no time, and tells Python's own schedule how few objects are left.
        self._must_freeze = self._seconds() - started_at > SLOW_SECONDS
        self._due_at = started_at + INTERVAL_SECONDS


def loading() -> AbstractContextManager[None]:
    """Collect nothing in a block that only builds lasting objects, and freeze them afterwards if they are many."""
    return lasting_objects(frozen_above=MANY_OBJECTS)
