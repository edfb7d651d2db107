"""Tells the event loop when Trio's other tasks have something to do, so that it can block in its own poller until then.

Waiting through Trio's scheduler costs more than handling a message does, and polling for the other tasks would keep an
idle server awake. A task can continue for three reasons, and the loop sees each of them:

* It was scheduled, for example by ``Event.set``. Trio reports that to instruments.
* I/O that it waits for is ready, which includes signals and the results of threads. Trio's epoll is readable then.
* Its deadline has come. The next deadline is read whenever tasks have run, so code that the loop calls must not move
  the deadline of another task's cancel scope forward. It can cancel the scope.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any, Final

import trio

_LONGEST_WAIT_SECONDS: Final = 3600


def trio_descriptor() -> int | None:
    """Return the file descriptor of Trio's epoll; None if it has none, or if a later Trio keeps it elsewhere."""
    task: Any = trio.lowlevel.current_task()
    try:
        return int(task._runner.io_manager._epoll.fileno())  # noqa: SLF001 - Trio has no public way to get it
    except AttributeError:
        return None


class OtherTasks(trio.abc.Instrument):
    """Watches all tasks except the one that constructs it, once it is added to Trio's instruments."""

    def __init__(self, now_us: Callable[[], int]) -> None:
        """``now_us`` reads Trio's clock in microseconds."""
        self.due_us = 0
        """When to call `run` next."""
        self.has_io = False
        """Whether Trio's epoll has been readable since the last `run`."""
        self._now_us = now_us
        self._own_task = trio.lowlevel.current_task()
        self._scheduled: set[trio.lowlevel.Task] = set()

    def io_is_ready(self) -> None:
        """Note that Trio's epoll is readable."""
        self.has_io = True
        self.due_us = 0

    async def run(self) -> None:
        """Let Trio's scheduler make one pass."""
        self.has_io = False
        await trio.lowlevel.checkpoint()
        if self._scheduled:  # The order within a pass is random, so some may still be behind the caller.
            self.due_us = 0
        else:
            seconds = min(trio.lowlevel.current_statistics().seconds_to_next_deadline, _LONGEST_WAIT_SECONDS)
            self.due_us = self._now_us() + math.ceil(max(seconds, 0) * 1e6)

    def task_scheduled(self, task: trio.lowlevel.Task) -> None:
        """See trio.abc.Instrument."""
        if task is not self._own_task:
            self._scheduled.add(task)
            self.due_us = 0

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        """See trio.abc.Instrument."""
        self._scheduled.discard(task)
