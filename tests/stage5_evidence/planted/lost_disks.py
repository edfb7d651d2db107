"""Bugs in how a server returns whose disk was lost or damaged."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import AbstractContextManager
from unittest.mock import patch

from fileserver.server.backend.differences import REPORT_KIND, DigestReport
from raftnode.attachments import ApplicationMessage
from raftnode.network.codec import PeerMessage
from statemachine.roles.candidacy import Candidacy
from tests.stage5_evidence.planted.buggy_server import BuggyServer


class EmptyDiskVotes(BuggyServer):
    """A server that has lost its disk elects a leader that lacks acknowledged changes."""

    conditions = "faults=lost-disk,partition fault-pause-us=1500000 think-us=100000 clients=2"

    def start(self) -> None:
        """Start as if nothing had been lost."""
        super().start()
        if self.up:
            self.node.raft.may_have_forgotten = False


class LostLogEndUnnoticed(BuggyServer):
    """A server whose log has lost its end takes it for complete, and can outvote the servers that have the changes."""

    conditions = "faults=damage fault-pause-us=1000000 think-us=100000 clients=2"

    def patched(self) -> AbstractContextManager[object]:
        """Ignore the record of the log's end."""
        return patch("raftnode.storage.findings.read_record", return_value=None)


class ErasedMajorityFoundsCluster(BuggyServer):
    """Servers that have lost their disks found an empty cluster while the one with the data is down."""

    conditions = "faults=last-disk fault-pause-us=1500000 think-us=100000 clients=2"

    def patched(self) -> AbstractContextManager[object]:
        """Don't wait for silent servers if nobody who has answered has data."""
        wins = Candidacy._wins  # noqa: SLF001

        def wins_early(candidacy: Candidacy) -> bool:
            is_majority = candidacy.raft.configuration.is_quorum(candidacy.votes)
            return wins(candidacy) or (is_majority and candidacy.votes <= candidacy.forgetful)

        return patch.object(Candidacy, "_wins", wins_early)


class DigestsOfAnotherIndexCompared(BuggyServer):
    """Healthy servers are said to differ, because one of them is an entry ahead."""

    known_from = "etcd#15919"
    conditions = "faults=rollback,lost-disk think-us=100000 clients=2"

    def sends(self, message: PeerMessage) -> Iterable[PeerMessage]:
        """Report the digests under the previous index."""
        if not isinstance(message, ApplicationMessage) or message.kind != REPORT_KIND:
            return (message,)
        report = DigestReport.decode(message.strings[0])
        assert report is not None
        points = {index - 1: digests for index, digests in report.points.items()}
        return (ApplicationMessage(REPORT_KIND, (report._replace(points=points).encode(),)),)
