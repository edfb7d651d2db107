"""Bugs in how a server returns whose disk was lost or damaged."""

from __future__ import annotations

from contextlib import AbstractContextManager
from unittest.mock import patch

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
