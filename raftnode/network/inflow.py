"""The progress of background data from one peer. On a slow link, a single message can take many seconds."""

from __future__ import annotations

import attrs


@attrs.define(eq=False)
class Inflow:
    """Lets those who wait for a large message tell a slow connection from a lost message."""

    has_lane: bool = False
    """Whether messages are lost only in an interruption. The simulator also has links that lose them silently."""
    received_bytes: int = 0
    is_halfway: bool = False
    """Whether a message has begun to arrive."""
    interruptions: int = 0
    """How often a connection with the peer has broken, which may have lost a request or its answer."""

    def received(self, size_bytes: int, *, is_halfway: bool) -> None:
        """Count bytes that have arrived."""
        self.received_bytes += size_bytes
        self.is_halfway = is_halfway

    def interrupted(self) -> None:
        """Note that a connection has broken."""
        self.interruptions += 1
        self.is_halfway = False
