"""Bugs in how a new cluster is made of one server's files, when a majority is lost for good."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from unittest.mock import patch

import attrs

from fileserver.server.directory import new_cluster
from fileserver.server.directory.new_cluster import NewCluster
from fileserver.server.directory.replay import replay
from fileserver.store.store import Store
from fileserver.store.tables import imports
from lab.simulation.cluster import faults
from lab.simulation.cluster.server import SimulatedServer
from raftnode.sessions import replica
from raftnode.sessions.replica import Replica
from raftnode.storage.snapshots import SnapshotMeta, SnapshotStore
from statemachine.interface.events import Stretch
from tests.stage5_evidence.planted.buggy_server import BuggyServer

CONDITIONS = "faults=recovery servers=5 think-us=100000"
RETURNS = "faults=recovery old-majority=yes servers=5 fault-pause-us=8000000 clients=2"


class VersionsReusedAfterRecovery(BuggyServer):
    """After a recovery, another client gets a fencing token that a lost change had."""

    known_from = "etcd#16028"
    conditions = f"{CONDITIONS} weights=0,0,6,0,0,0,0"

    def make_new_cluster(self) -> NewCluster:
        """Go on with the next version."""
        with patch.object(imports, "SKIPPED_VERSIONS", 0):
            return super().make_new_cluster()


class OldServersRejoinAfterRecovery(BuggyServer):
    """A server of the old cluster brings back changes that the new one doesn't have."""

    conditions = "faults=recovery,partition fault-pause-us=1000000 servers=5 think-us=100000 snapshot-log-bytes=70"
    first_seed = 18

    def refuses(self, _other: SimulatedServer) -> bool:
        """Talk to everybody."""
        return False


class NewClusterFollowsOldMajority(OldServersRejoinAfterRecovery):
    """The majority that was thought lost comes back, and overwrites what the new cluster has acknowledged."""

    conditions = RETURNS
    first_seed = 1

    def patched(self) -> AbstractContextManager[object]:
        """Shake no hands, which would stop the old servers first."""
        return patch.object(faults, "keep_dialling")


class NewClusterForgetsItsPredecessor(BuggyServer):
    """The majority that was thought lost comes back, and accepts changes beside the new cluster."""

    conditions = RETURNS

    def make_new_cluster(self) -> NewCluster:
        """Name no predecessors."""
        with patch.object(replica, "PREDECESSORS_MAX", 0):
            return super().make_new_cluster()


class OldServerStopsWithoutTellingPeers(BuggyServer):
    """Old servers that can't reach the new cluster themselves go on accepting changes."""

    conditions = RETURNS

    def announce_end(self) -> None:
        """Tell nobody."""


class EndOfLogLostInRecovery(BuggyServer):
    """The new cluster lacks the last changes, though the server that it was made of had them."""

    conditions = CONDITIONS

    def make_new_cluster(self) -> NewCluster:
        """Read all but the entries of the last term."""

        def without_end(
            snapshots: SnapshotStore, snapshot: SnapshotMeta | None, stretches: Sequence[Stretch], on_sealed: Callable
        ) -> tuple[Store, Replica]:
            return replay(snapshots, snapshot, stretches[:-1], on_sealed)

        with patch.object(new_cluster, "replay", without_end):
            return super().make_new_cluster()


class EmptySurvivorFoundsCluster(BuggyServer):
    """The server that a cluster was recovered from loses its disk, and acknowledges changes in a cluster of its own."""

    # The survivor has to lose its disk before the next recovery, so recoveries are the rarest fault.
    conditions = f"faults=recovery{',lost-disk' * 4}{',partition' * 2} fault-pause-us=1000000 servers=3 clients=2"
    seconds = 60

    def start(self) -> None:
        """Ignore "new_cluster": false."""
        super().start()
        if self.up:
            self.node.raft.options = attrs.evolve(self.node.raft.options, may_found=True)
