"""A follower's read takes one round trip where that is safe; see :mod:`statemachine.roles.leader.follower_reads`.

Each condition has a scenario and a planted bug. With the bug, the scenario must end in a stale read.
"""

from __future__ import annotations

import pytest

from lab.simulation.raft_invariants import InvariantChecker
from statemachine.interface.configuration import Configuration
from statemachine.interface.events import HardState, ReadBarrier, Receive, Stretch
from statemachine.interface.messages import ReadIndex, ReadIndexResult, TimeoutNow
from statemachine.interface.ready import Ready
from statemachine.raft import Raft
from statemachine.roles.following import Following
from statemachine.roles.leader import leadership
from statemachine.roles.leader.leadership import Leadership
from tests.stage2_statemachine.harness import MS, RaftCluster
from tests.stage2_statemachine.simulated import Disk
from tests.stage2_statemachine.states import FIVE, THREE, accept, follower, leader, receive, sent, step
from tests.stage2_statemachine.transcript import FixedDice

WITH_LEARNER = Configuration((1, 2, 3), learners=(4,))


def led_by_1(configuration):
    cluster = RaftCluster(configuration)
    cluster.run_until(lambda: cluster.settled)
    cluster.transfer(cluster.leader.server_id, 1)
    cluster.run_until(lambda: cluster.settled and cluster.leader.server_id == 1)
    return cluster


def elect_3(cluster, *, unaware):
    """Complete a transfer from server 1 to server 3, of which some servers hear nothing."""
    cluster.separate([unaware, cluster.servers.keys() - unaware])
    cluster.take(3, Receive(1, TimeoutNow(cluster.servers[1].raft.current_term)))
    cluster.run_until(lambda: cluster.servers[3].raft.is_leader)


def replace_leader(cluster, *, unaware):
    """Let server 3 commit entries while server 1 believes that it leads."""
    elect_3(cluster, unaware=unaware)
    cluster.submit(3, b"new")
    cluster.run_until(lambda: b"new" in cluster.history)
    assert cluster.servers[1].raft.is_leader


def read(cluster, server):
    """Read at a server, and return the events that all servers took meanwhile."""
    events = []
    cluster.watch = lambda kind, _server, event: kind == "step" and events.append(event)
    cluster.read(server)
    cluster.run(5 * MS)
    return events


def first_delivery(events, kind):
    return next(event for event in events if isinstance(event, Receive) and isinstance(event.message, kind))


@pytest.mark.parametrize(
    ("configuration", "server", "round_trips"),
    [
        (THREE, 2, 1),
        (Configuration((1, 2)), 2, 1),
        (Configuration((1,), learners=(2,)), 2, 1),
        (WITH_LEARNER, 2, 1),
        (WITH_LEARNER, 4, 2),
        (Configuration((1, 2, 3, 4)), 2, 2),
        (FIVE, 2, 2),
    ],
)
def test_the_round_trips_of_a_read(configuration, server, round_trips):
    cluster = led_by_1(configuration)
    begun_us = cluster.now_us
    cluster.read(server)
    cluster.run_until(lambda: cluster.servers[server].barriers_passed == 1)
    assert cluster.now_us - begun_us == round_trips * 2 * MS


def test_a_question_from_a_later_term_deposes_the_leader():
    raft = leader(term=4)
    accept(raft, 2, 3)
    ready = receive(raft, 2, ReadIndex(5, 7))
    assert not sent(ready)
    assert [outgoing.message for outgoing in ready.messages_after_save] == [ReadIndexResult(5, 7, read_index=0)]


def test_the_answer_to_a_question_from_an_earlier_term_confirms_nothing():
    asking = follower(term=3, leader=1, server_id=2)
    [(_, question)] = sent(step(asking, ReadBarrier(7)))
    reelected = leader(term=4)
    accept(reelected, 3)
    messages = [message for _, message in sent(receive(reelected, 2, question))]
    [answer] = [message for message in messages if isinstance(message, ReadIndexResult)]
    ready = receive(asking, 1, answer)
    assert not ready.barriers
    assert ready.barriers_failed == [7]


def test_unanswered_questions_do_not_pile_up_at_an_isolated_learner():
    cluster = led_by_1(WITH_LEARNER)
    cluster.separate([{1, 2, 3}])
    for _ in range(10):
        read(cluster, 4)
    cluster.run(3 * cluster.options.election_timeout_us_max)
    assert not cluster.servers[4].barriers


# Scenarios


def two_of_five():
    cluster = led_by_1(FIVE)
    replace_leader(cluster, unaware={1, 2})
    read(cluster, 2)


def a_learner():
    cluster = led_by_1(WITH_LEARNER)
    replace_leader(cluster, unaware={1, 4})
    read(cluster, 4)


def uncommitted_joint_consensus():
    cluster = led_by_1(FIVE)
    cluster.change_members((1, 2, 3))
    cluster.run_until(lambda: cluster.servers[1].raft.configuration.outgoing)
    replace_leader(cluster, unaware={1, 2})
    read(cluster, 2)


def uncommitted_new_voters():
    """The new voters elect a leader by themselves, before the old leader knows that joint consensus is over."""
    cluster = led_by_1(Configuration((1, 2, 3), learners=(4, 5)))
    cluster.change_members(FIVE.voters)
    cluster.run_until(lambda: cluster.servers[3].raft.configuration == FIVE)
    replace_leader(cluster, unaware={1, 2})
    read(cluster, 2)


def a_leader_without_a_vote():
    """Server 1 is elected because it doesn't know that its removal is committed (thesis 4.2.2)."""
    joint = Configuration((2, 3, 4), outgoing=(1, 2, 3))
    disks = {server: Disk(HardState(1, None)) for server in sorted(joint.members)}
    for disk in disks.values():
        disk.save(Ready(stretches=[Stretch(1, 1, (joint.final().encode(),))]))
    cluster = RaftCluster(joint, disks=disks, generator_of=lambda server, _boot: FixedDice(server))
    cluster.run_until(lambda: cluster.servers[1].raft.committed_in_term)
    cluster.separate([])  # Lose its attempt to hand over to server 2.
    cluster.run(2 * MS)
    replace_leader(cluster, unaware={1, 2})
    read(cluster, 2)


def a_new_leader():
    """Server 3 has the last entry, but doesn't know that it is committed."""
    cluster = led_by_1(THREE)
    cluster.submit(1, b"new")
    cluster.run_until(lambda: b"new" in cluster.history)
    elect_3(cluster, unaware={1})
    cluster.hold_disk(2)
    cluster.run_until(lambda: cluster.servers[2].raft.leader_id == 3)
    read(cluster, 2)


def a_voter_of_the_successor():
    cluster = led_by_1(THREE)
    replace_leader(cluster, unaware={1})
    cluster.cut.clear()
    read(cluster, 2)


def a_duplicated_question():
    cluster = led_by_1(THREE)
    question = first_delivery(read(cluster, 2), ReadIndex)
    replace_leader(cluster, unaware={1})
    read(cluster, 1)
    cluster.take(1, question)
    cluster.run(5 * MS)


def a_question_from_before_a_restart():
    cluster = led_by_1(THREE)
    question = first_delivery(read(cluster, 2), ReadIndex)
    replace_leader(cluster, unaware={1})
    cluster.crash(2)
    cluster.start(2)
    cluster.run_until(lambda: cluster.servers[2].raft.leader_id == 3)
    cluster.cut.remove((1, 2))
    cluster.take(1, question)
    read(cluster, 2)


def an_unsaved_vote():
    """Server 2 crashes before its vote for server 3 is on disk, and returns in the old leader's term."""
    cluster = led_by_1(THREE)
    cluster.separate([{2, 3}])
    cluster.hold_disk(2)
    cluster.take(3, Receive(1, TimeoutNow(cluster.servers[1].raft.current_term)))
    cluster.run(10 * MS)
    assert cluster.servers[2].raft.voted_for == 3
    cluster.servers[2].saving.clear()
    cluster.crash(2)
    cluster.separate([{1, 2}])
    cluster.start(2)
    cluster.run_until(lambda: cluster.servers[2].raft.leader_id == 1)
    read(cluster, 2)
    assert cluster.servers[2].barriers_passed == 1


def an_erased_disk():
    """Server 2 forgets the later term, and returns after the old leader should have stepped down."""
    cluster = led_by_1(THREE)
    question = first_delivery(read(cluster, 2), ReadIndex)
    replace_leader(cluster, unaware={1})
    cluster.crash(2)
    cluster.lose_disk(2)
    for _ in range(10):
        cluster.take(1, question)
        cluster.run(100 * MS)
    cluster.separate([{1, 2}])
    cluster.start(2)
    cluster.run(100 * MS)
    read(cluster, 2)


# Planted bugs


def confirm_if(patch, is_confirmed):
    patch.setattr(leadership, "is_confirmed_by_question", is_confirmed)


def is_majority(voters, raft, asking):
    return Configuration(voters).is_quorum({raft.server_id, asking}) and raft.committed_in_term


def run_after(patch, owner, name, addition):
    original = getattr(owner, name)

    def extended(*arguments, **keywords):
        original(*arguments, **keywords)
        addition(*arguments, **keywords)

    patch.setattr(owner, name, extended)


def any_voter_suffices(patch):
    confirm_if(patch, lambda raft, asking: asking in raft.configuration.voters)


def learners_count(patch):
    confirm_if(patch, lambda raft, _asking: len(raft.configuration.voters) <= 3)


def old_voters_are_ignored(patch):
    confirm_if(patch, lambda raft, asking: is_majority(raft.configuration.voters, raft, asking))


def old_voters_suffice_until_the_change_is_committed(patch):
    confirm_if(patch, lambda raft, asking: is_majority(raft.committed_configuration.outgoing, raft, asking))


def the_leader_always_counts(patch):
    confirm_if(patch, lambda raft, asking: asking in raft.configuration.voters and len(raft.configuration.voters) <= 3)


def any_commit_index_will_do(patch):
    confirm_if(patch, lambda raft, asking: raft.configuration.is_quorum({raft.server_id, asking}))


def the_former_leader_is_asked(patch):
    def ask_former_leader(raft, _to, message):
        if isinstance(message, ReadIndex):
            raft.output.messages.pop()
            raft.send(1, ReadIndex(message.term - 1, message.barrier))

    run_after(patch, Raft, "answer", ask_former_leader)


def a_question_confirms_other_reads(patch):
    def acknowledge(state, sender, _message):
        state.raft.progress[sender].acknowledged_round = state.raft.round_number

    run_after(patch, Leadership, "read_index", acknowledge)


def barrier_numbers_are_reused(patch):
    run_after(patch, Following, "__init__", lambda state, *_, **__: patch.setattr(state, "_first_barrier", 0))


def answers_do_not_wait_for_the_disk(patch):
    patch.setattr(Raft, "send_after_save", Raft.send)
    # The checker would report the early vote before it can do harm.
    patch.setattr(InvariantChecker, "sent", lambda *_: None)
    patch.setattr(InvariantChecker, "stepped", lambda *_: None)
    patch.setattr(InvariantChecker, "started", lambda *_: None)


def a_question_counts_as_contact(patch):
    def note_contact(state, sender, _message):
        state.raft.progress[sender].last_contact_us = state.raft.now_us

    run_after(patch, Leadership, "read_index", note_contact)


BUGS = {
    two_of_five: any_voter_suffices,
    a_learner: learners_count,
    uncommitted_joint_consensus: old_voters_are_ignored,
    uncommitted_new_voters: old_voters_suffice_until_the_change_is_committed,
    a_leader_without_a_vote: the_leader_always_counts,
    a_new_leader: any_commit_index_will_do,
    a_voter_of_the_successor: the_former_leader_is_asked,
    a_duplicated_question: a_question_confirms_other_reads,
    a_question_from_before_a_restart: barrier_numbers_are_reused,
    an_unsaved_vote: answers_do_not_wait_for_the_disk,
    an_erased_disk: a_question_counts_as_contact,
}


@pytest.mark.parametrize("scenario", BUGS)
def test_no_read_is_stale(scenario):
    scenario()


@pytest.mark.parametrize(("scenario", "plant"), BUGS.items())
def test_the_planted_bug_causes_a_stale_read(scenario, plant, monkeypatch):
    plant(monkeypatch)
    with pytest.raises(AssertionError, match="a read that doesn't see what was committed"):
        scenario()
