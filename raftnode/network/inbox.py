"""What has arrived from other servers since the node's last turn."""

from __future__ import annotations

import enum
from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import TypeAlias

from raftnode.buffers import Chunk
from raftnode.network import codec
from raftnode.network.inflow import Inflow


class LinkChange(enum.Enum):
    """Something that happened to the connection with a server."""

    CONNECTED = enum.auto()
    """There is a new connection. Messages sent on the old one may be lost."""
    DISCONNECTED = enum.auto()
    """A connection broke."""
    REFUSED_AS_REMOVED = enum.auto()
    """A server that knows of a later change of the members says that this one isn't a member any more."""


Arrival: TypeAlias = codec.Envelope | LinkChange


class Inbox:
    """Collects messages and connection changes in order, and wakes the node."""

    def __init__(self, wake: Callable[[], None], log: Callable[..., None]) -> None:
        self.refusals: dict[int, str] = {}
        """Servers that this one can't connect to because one of the two refuses, with the reason."""
        self.inflows: defaultdict[int, Inflow] = defaultdict(Inflow)
        """The progress of background data, by sender."""
        self._wake = wake
        self._log = log
        self._arrivals: list[tuple[int, Arrival]] = []

    def deliver(self, sender: int, messages: Sequence[Chunk]) -> None:
        """Take messages. Their buffers may be reused afterwards."""
        for data in messages:
            try:
                self._arrivals.append((sender, codec.decode(data)))
            except codec.BadMessage as error:
                self._log("unreadable message ignored", sender=sender, why=str(error))
        self._wake()

    def connected(self, server_id: int) -> None:
        """Note a new connection to a server."""
        self._arrivals.append((server_id, LinkChange.CONNECTED))
        self._wake()

    def disconnected(self, server_id: int) -> None:
        """Note that a connection to or from a server broke."""
        self._arrivals.append((server_id, LinkChange.DISCONNECTED))
        self._wake()

    def refused_as_removed(self, server_id: int) -> None:
        """Note that a server says that this one isn't a member any more."""
        self._arrivals.append((server_id, LinkChange.REFUSED_AS_REMOVED))
        self._wake()

    def take(self) -> list[tuple[int, Arrival]]:
        """Return everything that arrived, and empty the inbox."""
        arrivals, self._arrivals = self._arrivals, []
        return arrivals
