"""A server as far as proposing is concerned: a fake Raft, a real replica, and the proposer."""

from __future__ import annotations

from typing import cast

import attrs

from raftnode.cluster_clock import ClusterClock
from raftnode.network.proposals import Proposals, Propose
from raftnode.pacing import NEVER_US, Pacer
from raftnode.sessions.log_appender import LogAppender
from raftnode.sessions.proposer import Proposer
from raftnode.sessions.replica import Replica
from raftnode.sessions.submissions import Lane, Submission
from statemachine.interface.events import Event, Submit
from statemachine.raft import Raft
from statemachine.state.log import Log
from tests.stage3_raftnode.node.machines import ListMachine

NONCE = 1234


@attrs.define(eq=False)
class FakeRaft:
    """As much of Raft as a proposer sees."""

    server_id: int
    leader_id: int | None = None
    current_term: int = 1
    transferring: bool = False
    now_us: int = 0
    log: Log = attrs.Factory(Log)
    commit_index: int = 0
    progress: dict[int, None] = attrs.Factory(lambda: dict.fromkeys((2, 3)))
    submitted: list[Submit] = attrs.Factory(list)

    @property
    def is_leader(self) -> bool:
        return self.leader_id == self.server_id

    @property
    def accepts_submissions(self) -> bool:
        return self.is_leader and not self.transferring

    def step(self, event: Event, _now_us: int) -> None:
        assert isinstance(event, Submit)
        self.log.append(1, event.entries)
        self.submitted.append(event)

    def take(self) -> list[bytes]:
        """Return what was submitted, as if it were committed."""
        taken = [entry for submit in self.submitted for entry in submit.entries]
        self.submitted.clear()
        self.commit_index = self.log.last_index
        return taken


@attrs.define(eq=False)
class Server:
    """A proposer, with all that it needs."""

    server_id: int
    nonce: int = NONCE
    raft: FakeRaft = attrs.field(init=False)
    machine: ListMachine = attrs.Factory(ListMachine)
    replica: Replica = attrs.field(init=False)
    pacer: Pacer = attrs.field(init=False)
    appender: LogAppender = attrs.field(init=False)
    proposer: Proposer = attrs.field(init=False)
    sent: list[tuple[int, Proposals]] = attrs.Factory(list)
    told: dict[bytes, int] = attrs.Factory(dict)

    def __attrs_post_init__(self) -> None:
        self.raft = FakeRaft(self.server_id)
        self.replica = Replica(self.machine)
        clock = ClusterClock(lambda: self.raft.now_us)
        raft = cast(Raft, self.raft)
        self.pacer = Pacer(lambda: self.raft.now_us, busy_us=lambda: 0)
        self.pacer.rested_at_us = NEVER_US  # The server is saturated, unless a test says otherwise.
        self.appender = LogAppender(raft, self.replica, clock, self.pacer)
        self.proposer = Proposer(
            raft, self.replica, self.appender, self.nonce, lambda to, what: self.sent.append((to, what))
        )

    def submit(self, payload: bytes, lane: Lane = Lane.SMALL) -> Submission:
        def done(results: int) -> None:
            assert payload not in self.told, "told twice"
            self.told[payload] = results

        submission = Submission(payload, done, lane)
        self.proposer.submissions.add(submission)
        return submission

    def propose(self) -> None:
        self.proposer.propose(self.raft.now_us)

    def apply(self, *log: bytes) -> None:
        for entry in log:
            outcome = self.replica.apply(self.replica.applied_index + 1, entry)
            if outcome is not None:
                self.proposer.applied(outcome, self.raft.now_us)

    def follow(self, leader_id: int | None) -> None:
        self.raft.leader_id = leader_id
        self.proposer.leader_changed()

    def deadline_us(self) -> int | None:
        deadline_us = self.proposer.deadline_us(lambda: self.raft.now_us)
        return None if deadline_us == NEVER_US else deadline_us

    def take_sent(self) -> list[Propose]:
        taken = [item for _, proposals in self.sent for item in proposals.items]
        self.sent.clear()
        return taken
