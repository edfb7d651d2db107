"""The durability finds what it is there to find: each of its rules is broken once, by hand."""

from __future__ import annotations

import pytest

from lab.simulation.checks.durability import DurabilityChecker
from lab.simulation.raft_invariants import InvariantViolation
from statemachine.interface.messages import RequestVoteResult
from statemachine.raft import Raft
from statemachine.state.disk import SnapshotMeta
from tests.stage2_statemachine import states
from tests.stage2_statemachine.states import server


def elected() -> tuple[DurabilityChecker, Raft]:
    """Server 1 of three, just elected in term 4 with servers 1 and 2 having voted; servers 2 and 3 have no log."""
    durability = DurabilityChecker()
    leader = states.leader((1, 1), term=4)
    for raft in (leader, server(server_id=2), server(server_id=3)):
        durability.started(raft, may_forget=False)
    durability.sent(2, 1, RequestVoteResult(4, vote_granted=True))
    durability.stepped(leader)
    return durability, leader


def test_a_leader_without_the_votes() -> None:
    durability = DurabilityChecker()
    durability.sent(2, 1, RequestVoteResult(3, vote_granted=True))
    durability.sent(2, 1, RequestVoteResult(4, vote_granted=True, pre_vote=True))
    durability.sent(3, 2, RequestVoteResult(4, vote_granted=True))
    with pytest.raises(InvariantViolation, match=r"server 1 leads term 4 by the votes of \[1\]"):
        durability.stepped(states.leader((1, 1), term=4))


def test_a_commit_that_no_majority_has_saved() -> None:
    durability, leader = elected()
    leader.advance_commit_index(3)
    with pytest.raises(InvariantViolation, match=r"leader 1 has committed entry 3, which only \[1\] have saved"):
        durability.stepped(leader)


def test_a_commit_that_a_server_has_saved_that_is_down() -> None:
    durability, leader = elected()
    durability.started(server((1, 1, 4), term=4, voted_for=1, server_id=2), may_forget=False)
    leader.advance_commit_index(3)
    durability.stepped(leader)


def test_a_commit_of_an_earlier_term() -> None:
    """Thesis, Figure 3.7."""
    durability, leader = elected()
    durability.started(server((1, 1), term=4, voted_for=1, server_id=2), may_forget=False)
    leader.advance_commit_index(2)
    with pytest.raises(InvariantViolation, match="leader 1 of term 4 has committed entry 2 of term 1"):
        durability.stepped(leader)


@pytest.mark.parametrize(
    ("after", "what"),
    [
        (server((1, 2)), "term 4"),
        (server((1, 2), term=4, voted_for=2), "its vote for 3 in term 4"),
        (server((1,), term=4, voted_for=3), "entry 2, which it had saved"),
        (server((1, 3), term=4, voted_for=3), "entry 2, which it had saved"),
    ],
)
def test_a_server_that_has_forgotten(after: Raft, what: str) -> None:
    durability = DurabilityChecker()
    durability.started(server((1, 2), term=4, voted_for=3), may_forget=False)
    with pytest.raises(InvariantViolation, match=f"server 1 has forgotten {what}"):
        durability.started(after, may_forget=False)
    durability.started(after, may_forget=True)


def test_only_a_conflicting_snapshot_replaces_saved_entries() -> None:
    def restart_with_snapshot(last_term: int) -> None:
        durability = DurabilityChecker()
        durability.started(server((1, 2, 2), term=4), may_forget=False)
        durability.started(server(term=4, snapshot=SnapshotMeta(2, last_term, 100)), may_forget=False)

    restart_with_snapshot(last_term=3)
    with pytest.raises(InvariantViolation, match="server 1 has forgotten entry 3"):
        restart_with_snapshot(last_term=2)


def test_a_vote_that_was_told_and_is_forgotten() -> None:
    """Told, and never known to be saved."""
    durability = DurabilityChecker()
    durability.started(server((1, 2), term=3), may_forget=False)
    durability.sent(1, 2, RequestVoteResult(4, vote_granted=True))
    with pytest.raises(InvariantViolation, match="server 1 has forgotten its vote for 2 in term 4"):
        durability.started(server((1, 2), term=4, voted_for=3), may_forget=False)
