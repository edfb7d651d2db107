"""A message of every kind that servers send each other, with small and large numbers."""

from __future__ import annotations

from raftnode.attachments import ApplicationMessage
from raftnode.network.codec import PeerMessage
from raftnode.network.date_report import DateReport
from raftnode.network.proposals import ProposalQuery, Proposals, ProposalStatus, Propose
from statemachine.interface.messages import (
    AppendEntries,
    AppendEntriesResult,
    Committed,
    InstallSnapshot,
    InstallSnapshotResult,
    ReadIndex,
    ReadIndexResult,
    RequestVote,
    RequestVoteResult,
    TimeoutNow,
)

LARGEST = 2**63 - 1

MESSAGES: list[PeerMessage] = [
    RequestVote(7, 2, 100, 6),
    RequestVote(7, 2, 100, 6, pre_vote=True),
    RequestVote(7, 2, 100, 6, leadership_transfer=True),
    RequestVoteResult(7, vote_granted=True),
    RequestVoteResult(7, vote_granted=False, pre_vote=True, last_log_term=6),
    AppendEntries(7, 1, 99, 6, 0, (), 98, 12),
    AppendEntries(7, 1, 99, 6, 7, (b"entry", b"", b"another one"), 98, 12),
    AppendEntries(LARGEST, LARGEST, LARGEST, LARGEST, LARGEST, (b"", b"x" * 300), LARGEST, LARGEST),
    AppendEntriesResult(7, True, 100, 0, 0, 12),
    AppendEntriesResult(7, False, 100, 40, 3, 12),
    Committed(7, 100),
    InstallSnapshot(7, 1, 100, 6, 0, b"", False, 12),
    InstallSnapshot(7, 1, 100, 6, 4096, b"chunk", True, 12),
    InstallSnapshotResult(7, 100, 4101, True, 12),
    TimeoutNow(7),
    ReadIndex(7, 31),
    ReadIndexResult(7, 31, 100),
    ReadIndexResult(7, 31, 0),
    DateReport(1_800_000_000_000_000, 0, wants_answer=True),
    ApplicationMessage(3, ()),
    ApplicationMessage(3, (b"head", b"", b"block")),
    ProposalQuery(5, 1, 2),
    ProposalStatus(2, is_missing=True),
    Proposals(()),
    Proposals((Propose(5, 1, 0, b"one"), Propose(5, 2, 1, b""))),
]
