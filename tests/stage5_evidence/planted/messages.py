"""Bugs in what servers tell each other."""

from __future__ import annotations

from collections.abc import Iterable

from attrs import evolve

from raftnode.network.codec import PeerMessage
from raftnode.network.proposals import Proposals
from statemachine.interface.messages import (
    AppendEntries,
    AppendEntriesResult,
    InstallSnapshotResult,
    ReadIndexResult,
    RequestVote,
    RequestVoteResult,
)
from tests.stage5_evidence.planted.buggy_server import BuggyServer

FAR_AHEAD = 1 << 40


class VoteForEverybody(BuggyServer):
    """Two leaders serve the same term, and changes that one of them acknowledged are lost."""

    known_from = "daos-stack/raft#70"
    conditions = "servers=5 faults=kill,kill-all election-us-max=301000"

    def sends(self, message: PeerMessage) -> Iterable[PeerMessage]:
        """Grant every vote."""
        return (evolve(message, vote_granted=True) if isinstance(message, RequestVoteResult) else message,)


class VoteForShorterLog(BuggyServer):
    """A server that missed the latest changes becomes the leader, and they are lost."""

    conditions = "servers=5 faults=partition,kill fault-pause-us=1000000 think-us=100000"

    def receives(self, message: PeerMessage) -> Iterable[PeerMessage]:
        """Take every candidate's log for the longest."""
        if isinstance(message, RequestVote):
            message = evolve(message, last_log_index=FAR_AHEAD, last_log_term=message.term)
        return (message,)


class DeposedLeaderObeyed(BuggyServer):
    """A leader that was cut off overwrites changes that its successor acknowledged."""

    conditions = "faults=partition fault-pause-us=1000000 think-us=100000"
    first_seed = 12

    def receives(self, message: PeerMessage) -> Iterable[PeerMessage]:
        """Take entries of every earlier term for those of the present one."""
        if isinstance(message, AppendEntries):
            message = evolve(message, term=max(message.term, self.node.raft.current_term))
        return (message,)


class RefusedEntriesAcknowledged(BuggyServer):
    """Changes are acknowledged though only one server has them, and are lost with it."""

    conditions = "faults=kill,partition"

    def sends(self, message: PeerMessage) -> Iterable[PeerMessage]:
        """Turn every refusal into a success."""
        if isinstance(message, AppendEntriesResult) and not message.success:
            message = evolve(message, success=True, conflict_index=0, conflict_term=0)
        return (message,)


class EarlierEntriesAcknowledged(BuggyServer):
    """A server that lost its latest entries in a power cut is still counted as having them."""

    known_from = "PySyncObj#167, copycat#29"
    conditions = "faults=kill,partition loss=0.1"

    def sends(self, message: PeerMessage) -> Iterable[PeerMessage]:
        """Acknowledge the highest index ever acknowledged, whatever the log has now."""
        if isinstance(message, AppendEntriesResult) and message.success:
            self._match_index = max(self._match_index, message.match_index + (message.match_index % 5 == 0))
            message = evolve(message, match_index=self._match_index)
        return (message,)

    _match_index = 0


class UncommittedEntriesApplied(BuggyServer):
    """Clients read changes that no majority has, and that vanish when the leader dies."""

    known_from = "copycat#265, scylladb#9965, PySyncObj#166"
    conditions = "servers=5 faults=partition,kill fault-pause-us=1000000 think-us=100000"
    first_seed = 2

    def sends(self, message: PeerMessage) -> Iterable[PeerMessage]:
        """Tell followers that everything sent to them is committed."""
        if isinstance(message, AppendEntries):
            last_index = message.prev_log_index + len(message.entries)
            message = evolve(message, leader_commit=max(last_index, message.leader_commit))
        return (message,)


class EntrySkipped(BuggyServer):
    """A server that catches up misses a change, and shows other files than the rest from then on."""

    conditions = "faults=kill,partition think-us=100000"

    def receives(self, message: PeerMessage) -> Iterable[PeerMessage]:
        """Lose the first of several entries."""
        if isinstance(message, AppendEntries) and len(message.entries) > 1:
            message = evolve(message, entries=message.entries[1:])
        return (message,)


class EntriesRelabelled(BuggyServer):
    """Two servers disagree on who wrote an entry, and one of them is given other entries later."""

    known_from = "canonical/raft#320"
    conditions = "faults=kill,partition think-us=100000"

    def sends(self, message: PeerMessage) -> Iterable[PeerMessage]:
        """Send entries of earlier terms as those of the leader's own."""
        if isinstance(message, AppendEntries) and message.entries:
            message = evolve(message, entries_term=message.term)
        return (message,)


class ReadIndexTooLow(BuggyServer):
    """A client doesn't see its own change when it reads from another server."""

    known_from = "etcd#7331"
    conditions = "faults=none delay-us-max=20000 think-us=20000 weights=4,0,4,0,0,0,0 files=1 clients=8"
    first_seed = 2

    def sends(self, message: PeerMessage) -> Iterable[PeerMessage]:
        """Let followers read any state."""
        is_answer = isinstance(message, ReadIndexResult) and message.read_index > 0
        return (evolve(message, read_index=1) if is_answer else message,)


class ChangeProposedTwice(BuggyServer):
    """A client appends a line once, and the file has it twice."""

    known_from = "etcd#14890"
    conditions = "faults=none"

    def sends(self, message: PeerMessage) -> Iterable[PeerMessage]:
        """Send each proposal again under the next number."""
        if isinstance(message, Proposals):
            again = tuple(evolve(item, sequence=item.sequence + 1) for item in message.items)
            return (message, Proposals(again))
        return (message,)


class ProposalsLost(BuggyServer):
    """Clients can change files only through the leader; every other server lets them wait."""

    conditions = "faults=none"

    def sends(self, message: PeerMessage) -> Iterable[PeerMessage]:
        """Send no proposals."""
        return () if isinstance(message, Proposals) else (message,)


class HeartbeatsLost(BuggyServer):
    """The cluster elects a new leader every second, and clients wait."""

    conditions = "faults=none"

    def sends(self, message: PeerMessage) -> Iterable[PeerMessage]:
        """Send no heartbeats."""
        return () if isinstance(message, AppendEntries) and not message.entries else (message,)


class SnapshotAcknowledgedTooEarly(BuggyServer):
    """A server that was away for long never catches up, and its clients wait for ever."""

    conditions = "faults=kill,partition snapshot-log-bytes=330 segment-bytes=1000 snapshot-chunk-bytes=64"

    def sends(self, message: PeerMessage) -> Iterable[PeerMessage]:
        """Claim to have installed a snapshot when its first piece has arrived."""
        return (evolve(message, installed=True) if isinstance(message, InstallSnapshotResult) else message,)
