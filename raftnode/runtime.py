"""What a node needs from its surroundings besides disk and network: time, waiting, blocking calls and a log.

Nodes are written against :class:`Runtime` alone. So the same code runs under Trio (:mod:`raftnode.node.trio_runtime`)
and in the simulator, where hours pass in seconds and every run can be repeated from its seed.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Protocol, TypeAlias, TypeVar

T = TypeVar("T")
RunBlocking: TypeAlias = Callable[..., Awaitable[Any]]
"""``await run_blocking(function, *arguments)`` makes a blocking call, usually in a worker thread."""
Say: TypeAlias = Callable[..., None]
"""``say(event, **details)`` logs an event for operators; a detail named ``why`` means that something is wrong."""


class Signal(Protocol):
    """An event that happens once."""

    def set(self) -> None:
        """Let everyone continue who waits for it."""

    async def wait(self) -> None:
        """Wait until it is set."""


class Stopwatch(Protocol):
    """Times a blocking call. Its methods may be called in a worker thread."""

    def start(self) -> None:
        """Note that the call has begun."""

    def stop(self) -> None:
        """Note that the call has ended."""


class Runtime(Protocol):
    """See the module's docstring. Times are microseconds on a clock that never goes back."""

    @property
    def now_us(self) -> Callable[[], int]:
        """The function that reads the clock."""

    @property
    def busy_us(self) -> Callable[[], int]:
        """The function that tells how long this thread has used a CPU or waited for one, in total."""

    @property
    def signal(self) -> Callable[[], Signal]:
        """The function that makes a new signal."""

    @property
    def run_blocking(self) -> RunBlocking:
        """The function that makes a blocking call while other tasks continue. Cancelling waits for its end."""

    async def run_timed(self, stopwatch: Stopwatch, function: Callable[[], T]) -> T:
        """Make a blocking call, and run the stopwatch during the call itself, not on the way to a thread and back."""

    async def sleep(self, microseconds: int) -> None:
        """Sleep; with 0, let other tasks run once. A long sleep may be inexact (:mod:`raftnode.eventloop.ticks`)."""

    async def wait_until(self, signal: Signal, deadline_us: int) -> None:
        """Wait for the signal, but not beyond the deadline."""


async def outcome_of(begin: Callable[[Callable[[T], None]], None], has_ended: Signal) -> T:
    """Begin work that ends by calling back, and return what it passes. ``has_ended`` has to be a new signal."""
    outcomes: list[T] = []

    def done(outcome: T) -> None:
        outcomes.append(outcome)
        has_ended.set()

    begin(done)
    await has_ended.wait()
    return outcomes[0]
