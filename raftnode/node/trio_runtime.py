"""Running a node under Trio."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol, TypeVar

import trio

from raftnode.eventloop.clock import BusyClock, WakingClock
from raftnode.eventloop.threads import run_in_thread
from raftnode.eventloop.ticks import sleep_roughly
from raftnode.node.node import MessageSender, Node
from raftnode.runtime import RunBlocking, Signal, Stopwatch

T = TypeVar("T")


class RunnableTransport(MessageSender, Protocol):
    """A transport that runs as a task."""

    async def run(self, *, task_status: trio.TaskStatus[object] = trio.TASK_STATUS_IGNORED) -> None:
        """Carry messages until cancelled; started when it listens."""


def monotonic_us() -> int:
    """Read Trio's clock in microseconds.

    The result is rounded, not truncated, so that a task which sleeps until some microsecond doesn't wake before it.
    """
    return round(trio.current_time() * 1_000_000)


def _reading_of(clock: trio.abc.Clock) -> Callable[[], int]:
    """Return a function that reads the clock in microseconds. A server's own clock is read directly, for speed."""
    if isinstance(clock, WakingClock):
        return clock.now_us
    read = clock.current_time
    return lambda: round(read() * 1_000_000)


class TrioRuntime:
    """Trio as a :class:`raftnode.runtime.Runtime`. Construct it inside of ``trio.run``."""

    def __init__(self, run_blocking: RunBlocking = run_in_thread) -> None:
        """Tests with a mock clock pass a ``run_blocking`` that uses no threads."""
        self.now_us: Callable[[], int] = _reading_of(trio.lowlevel.current_clock())
        self.busy_us: Callable[[], int] = BusyClock().total_us
        self.signal: Callable[[], Signal] = trio.Event
        self.run_blocking = run_blocking

    async def run_timed(self, stopwatch: Stopwatch, function: Callable[[], T]) -> T:
        """See Runtime."""

        def call() -> T:
            stopwatch.start()
            try:
                return function()
            finally:
                stopwatch.stop()

        result: T = await self.run_blocking(call)
        return result

    async def sleep(self, microseconds: int) -> None:
        """See Runtime."""
        await sleep_roughly(microseconds / 1e6)

    async def wait_until(self, signal: Signal, deadline_us: int) -> None:
        """See Runtime."""
        with trio.move_on_at(deadline_us / 1e6):
            await signal.wait()


async def run_node(
    node: Node, transport: RunnableTransport, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
) -> None:
    """Run a node's transport and disk tasks until cancelled; started when the transport listens.

    The turns are taken by an :class:`~raftnode.eventloop.loop.EventLoop`, or by the lab's ``Turns``.

    Raises:
        DiskFailed: the disk failed in a way that leaves no safe way on.
    """
    async with trio.open_nursery() as nursery:
        await nursery.start(transport.run)
        for task in node.tasks():
            nursery.start_soon(task)
        task_status.started()
