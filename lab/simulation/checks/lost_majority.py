"""What a new cluster must begin with that was made of one server's files, after a majority was lost for good.

All entries of that server's log count, also those at its end that were never committed: nobody can tell which they are.
All others are lost, whatever clients were told. But no version may be given out twice.
"""

from __future__ import annotations

from collections.abc import Sequence
from io import BytesIO
from typing import TypeAlias, cast

import attrs

from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.server.directory.new_cluster import NewCluster
from fileserver.store.formats.batches import Payload
from fileserver.store.store import Store
from lab.simulation.checks.consistency import ConsistencyChecker
from lab.simulation.checks.requests import Violation
from raftnode.sessions.replica import Machine, Replica

Log: TypeAlias = Sequence[bytes | NewCluster]
"""All entries from index 1 on, and where new clusters were made."""


def continue_from(log: Log, consistency: ConsistencyChecker, net_age_us: int) -> None:
    """Let the checker expect what this log leads to; it ends with a new cluster.

    Raises:
        Violation: the new cluster would give out versions again.
    """
    last_version = consistency.model.version
    consistency.forget_log()
    machine = _ModelMachine(consistency, Store(first_net_age_us=net_age_us))
    replica = Replica(cast("Machine", machine), SUPPORTED_VERSION)
    for index, entry in enumerate(log, 1):
        machine.index = index
        if isinstance(entry, bytes):
            replica.apply(index, entry)
        else:
            replica.begin_new_cluster(index, entry.members.configuration, entry.cluster_id)
            machine.store.skip_versions(entry.version)
            consistency.skip_versions(index, entry.version)
    if consistency.model.version < last_version:
        raise Violation(f"a new cluster gives out versions from {consistency.model.version + 1} on again")


@attrs.define(slots=True)
class _ModelMachine:
    """What a replica needs of a machine to apply entries. The checker's model executes them."""

    consistency: ConsistencyChecker
    store: Store
    """Supplies the results from which the model learns what the safety net has."""
    index: int = 0

    def apply(self, clock_us: int, session: int, payload: Payload) -> object:
        """See Machine."""
        batch = payload.read()
        self.store.advance(clock_us)
        results = self.store.apply(clock_us, session, BytesIO(batch)) if batch else []  # A withdrawn batch is empty.
        return self.consistency.replayed(self.index, clock_us, session, batch, results)

    def results_to_keep(self, _results: object) -> None:
        """See Machine."""

    def upgrade(self, cluster_version: int) -> None:
        """See Machine."""
        self.store.upgrade(cluster_version)
        self.consistency.model.cluster_version = cluster_version
        self.consistency.model.is_net_on = bool(self.store.net.setting_us)

    def begin_to_advance(self, _clock_us: int) -> bool:
        """See Machine."""
        return True

    def advance(self, clock_us: int) -> None:
        """See Machine."""
        self.store.advance(clock_us)
        self.consistency.time_came(self.index, clock_us)

    def end_session(self, session: int) -> None:
        """See Machine."""
        self.store.end_session(session)
        self.consistency.model.end_session(session)
