"""Runs the client's core in the simulation, as one process with tasks, clocks and connections.

The process has faults of its own, until `SimulatedDriver.heal`: it stalls whenever a task wakes up, and its connections
delay data, break, or go silent. Its clocks may run fast. They never run slow, since leases promise nothing then.

Cancellation works as in Trio: a cancelled task gets `Cancelled` whenever it waits outside a shield.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Generator, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from random import Random
from types import coroutine
from typing import Final, TypeVar

from fileserver.client.session import Channel, NoConnectionError
from fileserver.config import Address
from lab.simulation.clients.connected_client import LATENCY_US
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.cluster.simulated_time import Action
from lab.simulation.environment import Environment

T = TypeVar("T")
STALLS: Final = (0.0, 0.003, 0.02)
"""The probability that a process stalls when a task wakes up. Each process draws one."""
MISHAPS: Final = (0.0, 0.01, 0.05)
"""The probability that data is delayed, and the same again that its connection fails instead."""
STALL_US_MAX: Final = 3_000_000
CLOCK_RATES: Final = (1.0, 1.0, 1.1)


class Cancelled(BaseException):
    """The task was cancelled, or its process has ended."""


class SimulatedDriver:
    """A :class:`~fileserver.client.session.Driver` on simulated time. Its seed decides all that it does."""

    is_blocking = False
    has_certificate = False
    current: _Task
    """The task that is running."""

    def __init__(self, environment: Environment, servers: Mapping[int, SimulatedServer], seed: str) -> None:
        """Start a process without tasks."""
        self.loop: Final = environment.loop
        self.rng: Final = Random(seed)
        self.tasks: Final[dict[_Task, None]] = {}
        self.channels: Final[dict[_Channel, None]] = {}
        self.has_ended = False
        self.stalls = self.rng.choice(STALLS)
        self.mishaps = self.rng.choice(MISHAPS)
        self.watch_lag_us = 0
        """How long the events of watches are on their way, so that other replies overtake them."""
        self.server_id = min(servers)
        """The server to which it has connected last."""
        self._servers: Final = {environment.config.server(each).client: servers[each] for each in servers}
        self.addresses: Sequence[Address] = self.rng.sample([*self._servers], len(servers))
        self._rate: Final = self.rng.choice(CLOCK_RATES)
        self._booted_us: Final = -self.rng.randrange(1_000_000_000)
        self._suspended_us = self._stalled_us = self._stalled_until_us = 0

    def add_route(self, address: Address, server: SimulatedServer) -> None:
        """Let the process reach a server outside the cluster."""
        self._servers[address] = server

    def heal(self) -> None:
        """Cause no more faults."""
        self.stalls = self.mishaps = 0.0
        self.watch_lag_us = 0

    def kill(self) -> None:
        """End the process. Its tasks unwind, but can't wait or send anything."""
        self.has_ended = True
        for channel in [*self.channels]:
            channel.close()
        while self.tasks:
            next(iter(self.tasks)).step()

    def run_when_awake(self, action: Action, *, may_stall: bool = True) -> None:
        """Perform an action now, or after a stall."""
        if may_stall and self.loop.now_us >= self._stalled_until_us and self.rng.random() < self.stalls:
            self.stall(self.rng.randrange(STALL_US_MAX))
        if self.loop.now_us < self._stalled_until_us:
            self.loop.at(self._stalled_until_us, partial(self.run_when_awake, action, may_stall=False))
        else:
            action()

    def stall(self, stall_us: int) -> None:
        """Run no task for a while, unless the process is stalled already."""
        if self.loop.now_us >= self._stalled_until_us:
            self._stalled_until_us = self.loop.now_us + stall_us
            self._stalled_us += stall_us
            self._suspended_us += self.rng.choice((0, stall_us))  # The whole computer may be asleep.

    @property
    def awake_us(self) -> int:
        """The true time without all stalls."""
        return max(self.loop.now_us, self._stalled_until_us) - self._stalled_us

    def true_us(self, seconds: float) -> int:
        """Return how long it takes until the clocks have advanced by more than this."""
        return int(max(seconds, 0) * 1e6 / self._rate) + 1

    def now(self) -> float:
        """See Driver."""
        return (max(self.loop.now_us, self._stalled_until_us) - self._booted_us - self._suspended_us) * self._rate / 1e6

    def lease_time(self) -> float:
        """See Driver."""
        return (self.loop.now_us - self._booted_us) * self._rate / 1e6

    def home(self) -> object:
        """See Driver."""
        return 1

    def random_bytes(self, count: int) -> bytes:
        """See Driver."""
        return self.rng.randbytes(count)

    async def sleep(self, seconds: float) -> None:
        """See Driver."""
        await self.event().wait(seconds)

    def event(self) -> _Event:
        """See Driver."""
        return _Event(self)

    def spawn(self, function: Callable[[], Awaitable[None]], name: str) -> _Task:
        """See Driver. An exception fails the run."""
        return _Task(self, function, name)

    @contextmanager
    def shield(self) -> Iterator[None]:
        """See Driver."""
        task = self.current
        task.shields += 1
        try:
            yield
        finally:
            task.shields -= 1

    async def run_blocking(self, function: Callable[[], T]) -> T:
        """See Driver."""
        return function()

    async def resolve(self, host: str, _until: float, /) -> tuple[str, ...]:
        """See Driver."""
        return (host,)

    async def connect(self, _server: Address, endpoint: Address, _until: float, /) -> Channel:
        """See Driver. A paused server accepts connections too, as its kernel would."""
        await self.sleep(self.rng.randint(*LATENCY_US) / 1e6)
        server = self._servers[endpoint]
        if not server.up or server.is_abandoned:
            raise NoConnectionError("Connection refused")
        self.server_id = server.server_id
        return _Channel(self, server)


@coroutine
def _suspend() -> Generator[None, None, None]:
    yield


class _Task:
    def __init__(self, driver: SimulatedDriver, function: Callable[[], Awaitable[None]], name: str) -> None:
        self.name: Final = name
        self.shields = 0
        self.waits = 0
        """How many waits have ended. Tells a timer whether it is still wanted."""
        self._driver: Final = driver
        self._is_cancelled = False
        self._ended: Final = _Event(driver)
        self._coroutine: Final = self._run(function)
        driver.tasks[self] = None
        self.wake(0)

    def cancel(self) -> None:
        self._is_cancelled = True
        if not self.shields:
            self.wake(self.waits)

    async def join(self) -> None:
        await self._ended.wait()

    def raise_if_cancelled(self) -> None:
        if self._driver.has_ended or (self._is_cancelled and not self.shields):
            raise Cancelled

    def wake(self, waits: int) -> None:
        if waits == self.waits:
            self.waits += 1
            self._driver.loop.after(0, partial(self._driver.run_when_awake, self.step))

    def step(self) -> None:
        if self in self._driver.tasks:
            self._driver.current = self
            try:
                self._coroutine.send(None)
            except (StopIteration, Cancelled):
                self._ended.set()

    async def _run(self, function: Callable[[], Awaitable[None]]) -> None:
        try:
            await function()
        finally:
            del self._driver.tasks[self]


class _Event:
    def __init__(self, driver: SimulatedDriver) -> None:
        self._driver: Final = driver
        self._is_set = False
        self._waiters: Final[dict[_Task, Action]] = {}

    def set(self) -> None:
        self._is_set = True
        for wake in self._waiters.values():
            wake()

    def is_set(self) -> bool:
        return self._is_set

    async def wait(self, seconds: float = math.inf) -> bool:
        driver = self._driver
        task = self._driver.current
        until = driver.now() + seconds
        while True:
            task.raise_if_cancelled()
            wake = self._waiters[task] = partial(task.wake, task.waits)
            if self._is_set:
                wake()
            elif until < math.inf:
                driver.loop.after(driver.true_us(until - driver.now()), wake)
            await _suspend()
            del self._waiters[task]
            task.raise_if_cancelled()
            if self._is_set or driver.now() >= until:
                return self._is_set


class _Channel:
    """A connection that keeps the order of bytes in each direction. What was sent still arrives after `close`."""

    def __init__(self, driver: SimulatedDriver, server: SimulatedServer) -> None:
        self._driver: Final = driver
        self._server: Final = server
        self._boots: Final = server.boots
        self._connection: Final = server.connect(self._reply)
        self._received = bytearray()
        self._readable = _Event(driver)
        self._has_ended = self._is_silent = False
        self._sent_until_us = self._replied_until_us = 0
        """When the last data arrives in each direction."""
        driver.channels[self] = None

    async def send(self, data: bytes | memoryview, _seconds: float, /) -> int:
        if self not in self._driver.channels:
            raise ConnectionAbortedError("the connection was closed")
        self._to_server(partial(self._server.receive_from_client, self._connection, bytes(data)))
        return len(data)

    async def receive(self, seconds: float) -> bytes:
        if not await self._readable.wait(seconds):
            raise TimeoutError("timed out")
        rng = self._driver.rng
        received = self._received
        count = 1 + int(rng.random() * len(received)) if rng.random() < 0.2 else len(received)
        data = bytes(received[:count])
        self._received = received[count:]
        if self.is_quiet():
            self._readable = _Event(self._driver)
        return data

    def is_quiet(self) -> bool:
        return not (self._received or self._has_ended)

    def unacknowledged_bytes(self) -> int:
        return 0

    def shut_down(self) -> None:
        self._arrive(b"")

    def close(self) -> None:
        if self in self._driver.channels:
            del self._driver.channels[self]
            self.shut_down()
            self._to_server(partial(self._server.disconnect, self._connection))

    def _to_server(self, action: Action) -> None:
        def arrive() -> None:
            if self._server.boots == self._boots:
                self._server.soon(action)

        self._sent_until_us = max(self._sent_until_us, self._arrival_us(self._driver.rng.randint(*LATENCY_US)))
        self._driver.loop.at(self._sent_until_us, arrive)

    def _reply(self, data: bytes) -> None:
        """Pass on what the server has sent, unless the connection fails. It is then reset, or stays silent."""
        driver = self._driver
        if self._is_silent:
            return
        if driver.rng.random() < driver.mishaps:
            self._is_silent = True
            data = b""
            if driver.rng.random() < 0.5:
                return
        latency_us = 1 + (driver.watch_lag_us if data.startswith((b"EVENT ", b"CHANGE ")) else 0)
        self._replied_until_us = max(self._replied_until_us, self._arrival_us(latency_us))
        driver.loop.at(self._replied_until_us, partial(self._arrive, data))

    def _arrival_us(self, latency_us: int) -> int:
        driver = self._driver
        is_delayed = driver.rng.random() < driver.mishaps
        return driver.loop.now_us + latency_us + (driver.rng.randrange(STALL_US_MAX) if is_delayed else 0)

    def _arrive(self, data: bytes) -> None:
        if not self._has_ended:
            self._received += data
            self._has_ended = not data
            self._readable.set()
