"""Several rounds that confirm reads may be in flight, and each confirms only the reads that came before it."""

from __future__ import annotations

from statemachine.interface.events import OverlapReads, ReadBarrier
from statemachine.interface.messages import AppendEntriesResult
from tests.stage2_statemachine.states import FIVE, accept, leader, receive, save_all, sent, step


def test_an_answer_to_an_earlier_round_does_not_confirm_a_later_read():
    raft = leader(term=1, configuration=FIVE)
    accept(raft, 2, 3, 4, 5)
    save_all(raft)
    assert sent(step(raft, ReadBarrier(1)))
    first_round = raft.round_number
    assert not sent(step(raft, ReadBarrier(2)))
    assert sent(step(raft, OverlapReads(is_enabled=True)))
    assert sent(step(raft, ReadBarrier(3)))

    for round_number, barrier in enumerate((1, 2, 3), first_round):
        answer = AppendEntriesResult(
            1, success=True, match_index=1, conflict_index=0, conflict_term=0, round_number=round_number
        )
        assert not receive(raft, 2, answer).barriers
        assert [each.barrier for each in receive(raft, 3, answer).barriers] == [barrier]
