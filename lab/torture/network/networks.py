"""What the networks between servers have in common: impairments, and counts of their effects."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Mapping
from contextlib import AbstractContextManager, ExitStack
from math import inf
from random import Random

import attrs
import trio

from fileserver.config import Address, ServerConfig
from lab.torture.network.impairments import Impairment, Impairments
from lab.torture.network.shapes import Link

QUEUE_SECONDS = 0.1
"""How much data can wait for a narrow link, as in the buffer of a router."""


@attrs.define(slots=True)
class Traffic:
    """Counts what happened to the data on a link."""

    dropped: int = 0
    """Packets lost, or pieces of a stream held back."""
    delayed: int = 0
    throttled_bytes: int = 0


class FaultyNetwork(ABC):
    """A network whose links can be cut and slowed down, each direction by itself."""

    kind: str
    """A description for people."""
    can_lose_packets = True

    def __init__(self, random: Random) -> None:
        self._random = random
        self._impairments = Impairments()
        self._traffic: defaultdict[Link, Traffic] = defaultdict(Traffic)
        self._busy_until: dict[Link, float] = {}
        self._open = ExitStack()

    def impose(self, fault: int, links: Mapping[Link, Impairment]) -> None:
        """Set the impairments that a fault causes, instead of its earlier ones."""
        self._impairments.impose(fault, links)
        self._adapt()

    def lift(self, fault: int) -> None:
        """Remove the impairments that a fault causes."""
        self._impairments.lift(fault)
        self._adapt()

    def traffic(self, link: Link) -> Traffic:
        """Return the counts of a link."""
        return self._traffic[link]

    def close(self) -> None:
        """Release the network's resources."""
        self._open.close()

    def _overflow_seconds(self, link: Link) -> float:
        """Return how long the queue of a narrow link stays full."""
        return max(self._busy_until.get(link, -inf) - QUEUE_SECONDS - trio.current_time(), 0)

    def _due_at(self, link: Link, size_bytes: int) -> float:
        """Return when data that enters a link now arrives, and count it if it is delayed."""
        impairment = self._impairments.of(link)
        delay_us = impairment.delay_us + (self._random.randrange(impairment.jitter_us) if impairment.jitter_us else 0)
        self._traffic[link].delayed += delay_us > 0
        sent_at = trio.current_time()
        if impairment.bytes_per_second < inf:
            starts_at = max(sent_at, self._busy_until.get(link, -inf))
            sent_at = self._busy_until[link] = starts_at + size_bytes / impairment.bytes_per_second
            self._traffic[link].throttled_bytes += size_bytes
        return sent_at + delay_us / 1e6

    @abstractmethod
    def addresses(self, server: int) -> ServerConfig:
        """Return a server's addresses."""

    @abstractmethod
    def peer_address(self, link: Link) -> Address:
        """Return the address at which the first server of a link reaches the second."""

    def announced_address(self, server: int) -> Address:
        """Return the peer address in a server's own configuration, which it tells the others in handshakes."""
        return self.addresses(server).peer

    @abstractmethod
    def network_of(self, server: int) -> AbstractContextManager[None]:
        """Enter the network of a server in a ``with`` block that starts its process, and must not wait."""

    @abstractmethod
    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Carry the traffic until cancelled."""

    @abstractmethod
    async def probe(self, link: Link, seconds: float) -> float | None:
        """Send a probe along a link; return the seconds it took, or None if it didn't arrive in time."""

    @abstractmethod
    def _adapt(self) -> None:
        """Act on a change of the impairments."""
