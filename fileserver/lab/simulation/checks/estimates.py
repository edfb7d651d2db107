"""Checks the estimates that size a server's reserve against the snapshots that it then writes."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from fileserver.lab.simulation.checks.requests import Violation
from raftnode.storage.reserve import Reserve
from raftnode.storage.snapshots import SnapshotMeta

EXCESS_FACTOR_MAX: Final = 30
EXCESS_BYTES_MAX: Final = 4 << 20
"""An estimate can't tell which content is compressed or shared, or has been overwritten since it was logged."""


class EstimateChecker:
    """Follows the snapshots of one server from its start."""

    def __init__(self, latest: SnapshotMeta | None) -> None:
        self._previous_bytes = 0 if latest is None else latest.size_bytes

    def check(self, server_id: int, event: Mapping[str, int], reserve: Reserve) -> None:
        """Check the log event of a snapshot that was written or installed. Raises Violation."""
        size_bytes = event["bytes"]
        if "estimated_bytes" in event:
            estimated_bytes = event["estimated_bytes"]
            if estimated_bytes < size_bytes:
                raise Violation(f"server {server_id} reserves {estimated_bytes} bytes for a snapshot of {size_bytes}")
            reserved_bytes = estimated_bytes + reserve.growth_bytes
            actual_bytes = max(size_bytes, self._previous_bytes + event["log_bytes"])
            if reserved_bytes > EXCESS_FACTOR_MAX * actual_bytes + EXCESS_BYTES_MAX:
                raise Violation(f"server {server_id} reserves {reserved_bytes} bytes for only {actual_bytes} of data")
        self._previous_bytes = size_bytes
