"""Bugs in how a server returns whose disk was lost."""

from __future__ import annotations

from tests.stage5_evidence.planted.buggy_server import BuggyServer


class EmptyDiskVotes(BuggyServer):
    """A server that has lost its disk elects a leader that lacks acknowledged changes."""

    conditions = "faults=lost-disk,partition fault-pause-us=1500000 think-us=100000 clients=2"

    def start(self) -> None:
        """Start as if nothing had been lost."""
        super().start()
        if self.up:
            self.node.raft.may_have_forgotten = False
