"""Bugs that show only on slow, lossy or long links."""

from __future__ import annotations

from contextlib import AbstractContextManager
from typing import Any
from unittest.mock import patch

from lab.simulation.cluster.tcp import Channel
from raftnode.sessions import proposer, submissions
from statemachine.roles.following import Following
from statemachine.roles.leader.replication import Replication
from tests.stage5_evidence.planted.buggy_server import BuggyServer


class HeartbeatsBehindBulkData(BuggyServer):
    """On a network that loses packets, one upload deposes the leader."""

    conditions = "faults=none bad-links=lossy"
    seconds = 1

    def transmit(self, to: int, message: bytes, channel: Channel) -> None:
        """Put everything into one send buffer."""
        super().transmit(to, message, Channel.MAIN)


class SlowChunksResent(BuggyServer):
    """A follower behind a slow link never catches up, because copies of its snapshot fill the link."""

    known_from = "camunda#11496"
    conditions = "faults=none bad-links=slow"
    seconds = 1

    def patched(self) -> AbstractContextManager[object]:
        """Take an unanswered chunk for lost."""
        ask_again = Replication.ask_again

        def resend(replication: Replication) -> None:
            ask_again(replication)
            for progress in replication.progress.values():
                if progress.snapshot is not None and progress.position_due:
                    progress.continue_snapshot(progress.snapshot_offset)

        return patch.object(Replication, "ask_again", resend)


class SlowProposalsResent(BuggyServer):
    """Writes through a follower time out on a slow link, because their copies fill it."""

    conditions = "faults=none bad-links=slow"
    seconds = 1

    def patched(self) -> AbstractContextManager[object]:
        """Repeat batches of any size without asking, and sooner than they can cross this link."""
        return patch.multiple(proposer, REPEATED_BYTES_MAX=1 << 40, RESEND_US=200_000)


class ProposalsFloodTheLink(BuggyServer):
    """After a burst of writes, a follower's batches arrive so late that the leader drops them."""

    conditions = "faults=none bad-links=slow"
    seconds = 1

    def patched(self) -> AbstractContextManager[object]:
        """Use the largest window at any bandwidth."""
        return patch.object(submissions, "SMALL_WINDOW_BYTES_MIN", submissions.WINDOW_BYTES[submissions.Lane.SMALL])


class LateReadIndexDiscarded(BuggyServer):
    """Distant followers take writes, but answer no reads."""

    conditions = "servers=5 faults=none bad-links=distant"
    seconds = 1

    def patched(self) -> AbstractContextManager[object]:
        """Give a question up after an election timeout."""

        def give_up(self: Any, _leader_id: int) -> None:
            if self.raft.now_us - self._waiting_since_us > self.raft.options.election_timeout_us_min:
                self._fail_reads()

        return patch.object(Following, "_ask_again_if_unanswered", give_up)
