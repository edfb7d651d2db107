"""The interface of networks between servers that can fail."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import AbstractContextManager
from typing import Protocol

import attrs
import trio

from fileserver.config import Address, ServerConfig
from fileserver.lab.torture.network.impairments import Impairment
from fileserver.lab.torture.network.shapes import Link


@attrs.define(slots=True)
class Traffic:
    """Counts what happened to the data on a link."""

    dropped: int = 0
    """Packets lost, or pieces of a stream held back."""
    delayed: int = 0


class FaultyNetwork(Protocol):
    """A network whose links can be cut and slowed down, each direction by itself."""

    kind: str
    """A description for people."""

    def addresses(self, server: int) -> ServerConfig:
        """Return a server's addresses."""
        ...

    def peer_address(self, link: Link) -> Address:
        """Return the address at which the first server of a link reaches the second."""
        ...

    def network_of(self, server: int) -> AbstractContextManager[None]:
        """Enter the network of a server in a ``with`` block that starts its process, and must not wait."""
        ...

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Carry the traffic until cancelled."""
        ...

    def impose(self, fault: int, links: Mapping[Link, Impairment]) -> None:
        """Set the impairments that a fault causes, instead of its earlier ones."""
        ...

    def lift(self, fault: int) -> None:
        """Remove the impairments that a fault causes."""
        ...

    def traffic(self, link: Link) -> Traffic:
        """Return the counts of a link."""
        ...

    async def probe(self, link: Link, seconds: float) -> float | None:
        """Send a probe along a link; return the seconds it took, or None if it didn't arrive in time."""
        ...

    def close(self) -> None:
        """Release the network's resources."""
        ...
