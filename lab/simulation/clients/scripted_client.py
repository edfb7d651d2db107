"""A simulated client whose behaviour is written as a generator."""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping
from random import Random
from typing import TypeAlias, TypeVar

from lab.replies import Reply
from lab.simulation.checks.requests import Violation
from lab.simulation.clients.connected_client import ConnectedClient
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.environment import Environment

T = TypeVar("T")
IsComplete: TypeAlias = Callable[[list[Reply]], bool]
Script: TypeAlias = Generator[int | tuple[bytes, IsComplete], list[Reply], T]
"""Yields a pause in microseconds, or requests. Receives their replies, or none if the connection was lost."""
THINK_US_MAX = 1_000_000


class ScriptedClient(ConnectedClient):
    """Runs `_script` again and again, until it is stopped."""

    def __init__(self, environment: Environment, servers: Mapping[int, SimulatedServer], name: str) -> None:
        """Prepare a client of these servers."""
        super().__init__(environment, servers, Random(f"{name} {environment.seed}"), environment.load.patience_us)
        self._name = name
        self._running: Script[None] | None = None
        self._unsent = b""
        self._is_complete: IsComplete | None = None
        self._received: list[Reply] = []

    def _script(self) -> Script[None]:
        raise NotImplementedError

    def _ask(self, requests: bytes, replies: int = 1) -> Script[Reply | None]:
        """Send requests and return the last of their replies; None if that doesn't come, or says to try again."""
        received = yield requests, lambda received: len(received) == replies
        if received and not any(reply.word in (b"ERR_BUSY", b"ERR_INTERNAL") for reply in received):
            return received[-1]
        self._disconnect()
        return None

    @property
    def is_idle(self) -> bool:
        """Whether no script is running."""
        return self._running is None

    @property
    def _is_waiting(self) -> bool:
        return self._is_complete is not None

    def hurry(self) -> None:
        """Do nothing: it doesn't pause for long."""

    def _pause_us(self) -> int:
        return self._rng.randrange(min(self._environment.load.think_us, THINK_US_MAX)) + 1

    def _act(self) -> None:
        if self._unsent:
            unsent, self._unsent, self._received = self._unsent, b"", []
            self._environment.note(self._name, 0, unsent[:80])
            self._send(unsent)
        elif self._running is None and not self.stopped:
            self._running = self._script()
            self._resume(None)

    def _resume(self, replies: list[Reply] | None) -> None:
        assert self._running is not None, "a script waits"
        self._is_complete = None
        try:
            step = next(self._running) if replies is None else self._running.send(replies)
        except StopIteration:
            self._running = None
            self.think()
            return
        if isinstance(step, int):
            self._environment.loop.after(step, lambda: self._resume([]))
            return
        self._unsent, self._is_complete = step
        if self._connection is None:
            self.think()
        else:
            self._act()

    def _lose_connection(self) -> None:
        super()._lose_connection()
        if self._is_waiting and not self._unsent:
            self._resume([])

    def _replied(self, reply: Reply) -> None:
        if self._is_complete is None:
            raise Violation(f"{self._name} gets a reply without a request: {reply}")
        self._received.append(reply)
        if self._is_complete(self._received):
            self._resume(self._received)
