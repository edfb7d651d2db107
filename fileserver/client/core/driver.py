"""What the core needs from its surroundings: time, concurrency and connections."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractContextManager
from typing import Protocol, TypeVar

from fileserver.config import Address

T = TypeVar("T")


def run(coroutine: Awaitable[T]) -> T:
    """Return the result of a coroutine that awaits only a blocking driver, and so never suspends."""
    try:
        coroutine.send(None)  # type: ignore[attr-defined]
    except StopIteration as end:
        return end.value  # type: ignore[no-any-return]
    raise AssertionError("the coroutine has awaited something other than its driver")


class Channel(Protocol):
    """A connection that carries bytes. Its methods raise OSError, which is a TimeoutError if the time is up."""

    async def send(self, data: bytes | memoryview, seconds: float) -> int:
        """Send at least one byte, and return how many."""

    async def receive(self, seconds: float) -> bytes:
        """Return some bytes, or none if the server has closed the connection. Cancelling this loses nothing."""

    def is_quiet(self) -> bool:
        """Return whether the connection is open and nothing has arrived."""

    def unacknowledged_bytes(self) -> int:
        """Return how much sent data the server's system hasn't acknowledged; 0 if that is unknown."""

    def shut_down(self) -> None:
        """End the connection for all threads and processes that have it, and wake those that wait for it."""

    def close(self) -> None:
        """Close the connection at once."""


class Flag(Protocol):
    """A flag that is set once."""

    def set(self) -> None:
        """Set the flag, and wake everything that waits for it."""

    def is_set(self) -> bool:
        """Return whether the flag is set."""

    async def wait(self, seconds: float = math.inf) -> bool:
        """Wait until the flag is set or the time is up, and return whether it is set."""


class Task(Protocol):
    """A function that runs in the background."""

    def cancel(self) -> None:
        """Cancel the task if that is possible. A thread can't be cancelled, so it must be told to end as well."""

    async def join(self) -> None:
        """Wait until the task has ended."""


class Driver(Protocol):
    """Runs the core in one kind of program."""

    is_blocking: bool
    """Whether its coroutines block instead of suspending. Nothing else can be awaited then."""
    has_certificate: bool
    """Whether its connections are known to show a client certificate, which names a user."""

    def now(self) -> float:
        """Return seconds on a steady clock, for timeouts."""

    def lease_time(self) -> float:
        """Return seconds on a steady clock that also advances while the computer sleeps, as the cluster's does."""

    def home(self) -> object:
        """Identify where the caller runs: its process, and its event loop if it has one.

        Events and tasks work only in the home in which they were made.
        """

    def random_bytes(self, count: int) -> bytes:
        """Return bytes that no other client gets."""

    async def sleep(self, seconds: float) -> None:
        """Wait for this time."""

    def event(self) -> Flag:
        """Return a flag that isn't set."""

    def spawn(self, function: Callable[[], Awaitable[None]], name: str) -> Task:
        """Run a function in the background. It must handle its own exceptions."""

    def shield(self) -> AbstractContextManager[object]:
        """Return a context in which cleaning up can wait, although the task has been cancelled."""

    async def run_blocking(self, function: Callable[[], T]) -> T:
        """Call a function that may block, such as reading from a file. A cancellation waits briefly for its end."""

    async def resolve(self, host: str, until: float) -> tuple[str, ...]:
        """Return the IP addresses of a host. Raises NoConnectionError."""

    async def connect(self, server: Address, endpoint: Address, until: float) -> Channel:
        """Connect to ``endpoint``, the IP address and port of a server, and begin TLS if used. Raises AttemptError."""


class RacingDriver(Driver, Protocol):
    """A driver whose `resolve` can return several addresses."""

    async def race(
        self, server: Address, endpoints: Sequence[Address], until: float
    ) -> tuple[Address, Awaitable[Channel]]:
        """Return the first endpoint that accepts a connection. Raises NoConnectionError.

        Await the second result next: it begins TLS, as `connect` does.
        """
