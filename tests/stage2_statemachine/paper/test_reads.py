"""Reads by ReadIndex: thesis 6.4, a test for each rule."""

from __future__ import annotations

import random

import pytest

from statemachine.interface.configuration import Configuration
from statemachine.interface.events import Event, PeerConnected, PeerDisconnected, ReadBarrier, Submit, Timeout
from statemachine.interface.messages import (
    AppendEntries,
    AppendEntriesResult,
    ReadIndex,
    ReadIndexResult,
)
from statemachine.interface.ready import BarrierConfirmed
from statemachine.raft import Raft
from statemachine.state.disk import Restored
from tests.stage2_statemachine import states
from tests.stage2_statemachine.states import (
    ELECTION_TIMEOUT_US,
    FIVE,
    OPTIONS,
    THREE,
    accept,
    receive,
    sent,
    sent_after_save,
    step,
)


def test_a_read_waits_for_an_entry_of_the_leaders_term() -> None:
    """ "1. If the leader has not yet marked an entry from its current term committed, it waits until it has done
    so"."""
    raft = states.leader(term=4)
    ready = step(raft, ReadBarrier(1))
    assert sent(ready) == []
    accept(raft, 2)
    ready = raft.ready()
    assert (2, AppendEntries(4, 1, 1, 4, 0, (), 1, 1)) in sent(ready)
    accept(raft, 2)
    assert raft.ready().barriers == [BarrierConfirmed(1, read_index=1)]


def test_a_read_waits_for_a_round_begun_after_it() -> None:
    """ "3. The leader issues a new round of heartbeats and waits for their acknowledgments from a majority": an
    answer to an earlier one confirms nothing."""
    raft = states.leader(term=4, configuration=FIVE)
    accept(raft, 2, 3)
    step(raft, ReadBarrier(1))
    accept(raft, 2, 3, 4, 5, round_number=0)
    assert raft.ready().barriers == []
    accept(raft, 2, round_number=1)
    accept(raft, 2, round_number=1)
    assert raft.ready().barriers == []
    accept(raft, 5, round_number=1)
    assert raft.ready().barriers == [BarrierConfirmed(1, 1)]


def test_a_round_of_an_earlier_leadership_confirms_nothing_in_a_later_one() -> None:
    """A message of term 4 that comes late is answered in term 6, where the same server leads again and has begun to
    count from 0: what it asked in the round of that number wasn't asked of the follower yet."""
    late = AppendEntries(4, 1, 1, 1, 0, (), 0, round_number=7)
    follower = states.follower((1, 4), term=6, leader=1)
    ((_, answer),) = sent(receive(follower, 1, late))
    raft = states.leader((1, 4), term=6)
    accept(raft, 2)
    step(raft, ReadBarrier(1))
    receive(raft, 3, answer)
    assert raft.ready().barriers == []
    accept(raft, 3, round_number=1)
    assert raft.ready().barriers == [BarrierConfirmed(1, 3)]


def test_an_acknowledgement_of_an_earlier_leadership_commits_nothing_in_a_later_one() -> None:
    """What follower 3 had at index 3 in term 4 may have been another entry, which it has had to give up since."""
    raft = states.leader((1, 4), term=6)
    late = AppendEntriesResult(
        4, success=True, match_index=3, conflict_index=0, conflict_term=0, round_number=raft.round_number
    )
    receive(raft, 3, late)
    assert raft.commit_index < 3
    accept(raft, 3)
    assert raft.commit_index == 3


def test_reads_that_come_during_a_round_share_the_next() -> None:
    """ "The leader can use a single round of heartbeats for any number of read-only queries that it has
    accumulated"."""
    raft = states.leader(term=4, configuration=FIVE)
    accept(raft, 2, 3, 4, 5)
    raft.ready()
    raft.step(ReadBarrier(1), raft.now_us)
    assert [to for to, _ in sent(receive(raft, 2, ReadIndex(4, 50)))] == [2, 3, 4, 5]
    assert sent(step(raft, ReadBarrier(2))) == []
    assert sent(receive(raft, 3, ReadIndex(4, 60))) == []
    accept(raft, 4, 5, round_number=1)
    ready = raft.ready()
    assert ready.barriers == [BarrierConfirmed(1, 1)]
    assert sent(ready) == [
        (2, ReadIndexResult(4, 50, 1)),
        *((to, AppendEntries(4, 1, 1, 4, 0, (), 1, round_number=2)) for to in (2, 3, 4, 5)),
    ]
    accept(raft, 2, 3, round_number=2)
    ready = raft.ready()
    assert (ready.barriers, sent(ready)) == ([BarrierConfirmed(2, 1)], [(3, ReadIndexResult(4, 60, 1))])


def test_messages_with_entries_count_as_contact() -> None:
    """So reads that come together with changes need no messages of their own."""
    raft = states.leader(term=4)
    accept(raft, 2, 3)
    raft.ready()
    raft.step(ReadBarrier(1), raft.now_us)
    ready = step(raft, Submit((b"a",)))
    assert sent(ready) == [(to, AppendEntries(4, 1, 1, 4, 4, (b"a",), 1, round_number=1)) for to in (2, 3)]
    accept(raft, 2, round_number=1)
    assert raft.ready().barriers == [BarrierConfirmed(1, 1)]


def test_a_round_whose_messages_are_lost_is_made_up_for_by_the_next_heartbeat() -> None:
    raft = states.leader(term=4)
    accept(raft, 2, 3)
    raft.ready()
    step(raft, ReadBarrier(1))
    step(raft, Timeout(), OPTIONS.heartbeat_us)
    accept(raft, 2, round_number=2)
    assert raft.ready().barriers == [BarrierConfirmed(1, 1)]


def test_learners_do_not_confirm_reads() -> None:
    raft = states.leader(term=4, configuration=Configuration(voters=(1, 2, 3), learners=(4,)))
    accept(raft, 2, 3)
    receive(raft, 4, ReadIndex(4, 50))
    accept(raft, 4, round_number=1)
    assert sent(raft.ready()) == []
    accept(raft, 2, round_number=1)
    assert sent(raft.ready()) == [(4, ReadIndexResult(4, 50, 1))]


def test_a_leader_that_loses_its_office_fails_the_reads_that_it_has() -> None:
    raft = states.leader(term=4, configuration=FIVE)
    accept(raft, 2, 3)
    step(raft, ReadBarrier(1))
    step(raft, ReadBarrier(2))
    receive(raft, 3, ReadIndex(4, 70))
    ready = receive(raft, 2, AppendEntriesResult(5, False, 0, 0, 0, 0))
    assert ready.barriers_failed == [1, 2]
    assert sent_after_save(ready) == [(3, ReadIndexResult(5, 70, 0))]


def test_a_follower_asks_its_leader_and_learns_the_commit_index() -> None:
    """Followers' reads: "the follower could issue a request to the leader that just asked for a current readIndex"."""
    raft = states.follower((1, 1), term=5)
    receive(raft, 2, AppendEntries(5, 2, 2, 1, 0, (), 0, 1))
    assert sent(step(raft, ReadBarrier(1))) == [(2, ReadIndex(5, 1))]
    ready = receive(raft, 2, ReadIndexResult(5, 1, 2))
    assert (ready.barriers, ready.commit_index) == ([BarrierConfirmed(1, 2)], 2)
    assert receive(raft, 2, ReadIndexResult(5, 1, 2)).barriers == []


def test_a_follower_whose_leader_cannot_tell_asks_anew() -> None:
    raft = states.follower(term=5)
    step(raft, ReadBarrier(1))
    assert receive(raft, 2, ReadIndexResult(5, 1, 0)).barriers_failed == [1]


def test_a_followers_read_fails_when_it_follows_another() -> None:
    raft = states.follower(term=5)
    step(raft, ReadBarrier(1))
    assert receive(raft, 3, AppendEntries(6, 3, 0, 0, 0, (), 0, 0)).barriers_failed == [1]


def test_a_followers_read_fails_when_its_leader_leads_another_term() -> None:
    """It has given up all that it was asked in the last one."""
    raft = states.follower(term=5)
    step(raft, ReadBarrier(1))
    assert receive(raft, 2, AppendEntries(6, 2, 0, 0, 0, (), 0, 0)).barriers_failed == [1]


@pytest.mark.parametrize("event", [PeerConnected(2), PeerDisconnected(2)])
def test_a_followers_read_fails_when_the_connection_to_its_leader_breaks(event: Event) -> None:
    """The question may be lost with it, or the answer."""
    raft = states.follower(term=5)
    step(raft, ReadBarrier(1))
    assert step(raft, PeerConnected(3)).barriers_failed == []
    assert step(raft, PeerDisconnected(3)).barriers_failed == []
    assert step(raft, event).barriers_failed == [1]


def test_a_follower_repeats_its_latest_question_and_accepts_a_late_answer() -> None:
    raft = states.follower(term=5)
    [(_, first)] = sent(step(raft, ReadBarrier(1)))
    [(_, second)] = sent(step(raft, ReadBarrier(2), ELECTION_TIMEOUT_US))
    ready = receive(raft, 2, AppendEntries(5, 2, 0, 0, 0, (), 0, 1), 1)
    assert ready.barriers_failed == []
    assert [message for _, message in sent(ready) if isinstance(message, ReadIndex)] == [second]
    assert (2, second) not in sent(receive(raft, 2, AppendEntries(5, 2, 0, 0, 0, (), 0, 2), 1))
    assert receive(raft, 2, ReadIndexResult(5, first.barrier, 7)).barriers == [BarrierConfirmed(1, 7)]


def test_an_answer_settles_older_barriers_but_no_younger_ones() -> None:
    raft = states.follower(term=5)
    step(raft, ReadBarrier(1))
    [(_, second)] = sent(step(raft, ReadBarrier(2)))
    step(raft, ReadBarrier(3))
    answer = ReadIndexResult(5, second.barrier, 7)
    assert receive(raft, 2, answer).barriers == [BarrierConfirmed(1, 7), BarrierConfirmed(2, 7)]
    assert receive(raft, 2, answer).barriers == []


def test_an_answer_from_before_a_restart_confirms_nothing() -> None:
    """Barriers are numbered anew after a restart, but not over the network (etcd#20418)."""

    def ask(boot: int) -> tuple[Raft, int]:
        raft = Raft(1, THREE, OPTIONS, random.Random(boot), Restored(), 0)
        receive(raft, 2, AppendEntries(0, 2, 0, 0, 0, (), 0, 0))
        [(_, question)] = sent(step(raft, ReadBarrier(1)))
        assert isinstance(question, ReadIndex)
        assert question.barrier < 2**63
        return raft, question.barrier

    _, old_number = ask(boot=1)
    raft, number = ask(boot=2)
    assert old_number != number
    assert receive(raft, 2, ReadIndexResult(0, old_number, 1)).barriers == []
    assert receive(raft, 2, ReadIndexResult(0, number, 1)).barriers == [BarrierConfirmed(1, 1)]


def test_a_single_server_needs_nobody_to_answer_reads() -> None:
    raft = states.leader(term=1, configuration=Configuration(voters=(1,)))
    assert step(raft, ReadBarrier(1)).barriers == [BarrierConfirmed(1, 1)]
