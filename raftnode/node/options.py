"""The settings of a node."""

from __future__ import annotations

import attrs

from raftnode.sessions.log_appender import ROUND_BYTES_ENOUGH
from raftnode.versions import FIRST_VERSION, ClusterVersion
from statemachine.interface.configuration import Configuration
from statemachine.interface.options import Options


@attrs.frozen(slots=True, kw_only=True)
class NodeOptions:
    """The server's id, the cluster's members, and limits."""

    server_id: int
    configuration: Configuration
    raft: Options = attrs.field(factory=Options)
    versions: tuple[ClusterVersion, ...] = (FIRST_VERSION,)
    """The cluster versions in which the application can serve, from the oldest to the highest that it supports."""
    started_at_ms: int = 0
    """The date of this start, in milliseconds since 1970. If the server founds a cluster, its id has this date."""
    snapshot_log_bytes: int = 64 << 20
    """How much log leads to a snapshot, roughly."""
    round_bytes_enough: int = ROUND_BYTES_ENOUGH
    """See :mod:`raftnode.sessions.log_appender`."""
    scrub_period_us: int = 24 * 3600_000_000
    """How often the log and the snapshots are read back."""
    in_place_bytes_max: int = 1 << 20
    """Larger saves are made in a worker thread even if the disk is fast."""
