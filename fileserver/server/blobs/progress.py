"""Tells a slow transfer from one that has stopped, by the bytes that arrive from a server."""

from __future__ import annotations

from typing import Final

from raftnode.network.inflow import Inflow

_AHEAD_BYTES_MAX: Final = 128 << 20
"""More than a server and the network can queue. An answer that hasn't arrived after this much was never sent."""


class InflowWatch:
    """Watches a server's background data on behalf of one request, whose answer may be queued behind any of it."""

    def __init__(self, inflow: Inflow) -> None:
        self._inflow: Final = inflow
        self._interruptions: Final = inflow.interruptions
        self._first_bytes: Final = inflow.received_bytes
        self._seen_bytes = inflow.received_bytes

    @property
    def may_be_queued(self) -> bool:
        """Whether nothing suggests that the request or its answer was lost."""
        ahead_bytes = self._inflow.received_bytes - self._first_bytes
        return self._inflow.interruptions == self._interruptions and ahead_bytes <= _AHEAD_BYTES_MAX

    @property
    def is_reliable(self) -> bool:
        """Whether the answer will arrive unless the server hangs, so that asking again would only duplicate it."""
        return self._inflow.has_lane and self.may_be_queued

    @property
    def is_halfway(self) -> bool:
        """Whether data has arrived since the request, and ends within a message."""
        return self._inflow.is_halfway and self._inflow.received_bytes > self._first_bytes

    def has_advanced(self) -> bool:
        """Return whether data has arrived since the last call."""
        previous_bytes = self._seen_bytes
        self._seen_bytes = self._inflow.received_bytes
        return self._seen_bytes > previous_bytes
