"""Servers that start with an empty disk may have forgotten votes and entries, so their votes don't count at first."""

from __future__ import annotations

import random

import attrs
import pytest

from statemachine.interface.configuration import Configuration
from statemachine.interface.events import EntryId, HardState, Timeout
from statemachine.interface.messages import AppendEntries, RequestVote, RequestVoteResult, ServerId
from statemachine.raft import Raft
from statemachine.roles.role import Role
from statemachine.state.disk import Restored
from tests.stage2_statemachine.harness import MS, RaftCluster
from tests.stage2_statemachine.states import (
    FIVE,
    OPTIONS,
    receive,
    save_all,
    saved,
    sent,
    sent_after_save,
    server,
    step,
)
from tests.support.effort import first
from tests.support.raft.random_faults import OPTIONS as SMALL_LIMITS
from tests.support.raft.random_faults import disturb, recover, weather_of, work

TWO = Configuration(voters=(1, 2))
FOUR = Configuration(voters=(1, 2, 3, 4))
REMEMBERS, FORGETFUL = False, True
YES, NO = True, False


def new_server() -> Raft:
    """Server 1 of five, with an empty disk."""
    restored = Restored(hard_state=HardState(0, None, may_have_forgotten=True))
    return Raft(1, FIVE, OPTIONS, random.Random(0), restored, 0)


@pytest.mark.parametrize(
    ("raft", "answers", "is_elected"),
    [
        (server(configuration=FIVE), [(2, YES, REMEMBERS), (3, YES, REMEMBERS)], True),
        (server(configuration=FIVE), [(2, YES, REMEMBERS), (3, YES, FORGETFUL)], False),
        (server(configuration=FIVE), [(2, YES, REMEMBERS), (3, YES, FORGETFUL), (4, YES, REMEMBERS)], True),
        (server(configuration=FIVE), [(each, YES, FORGETFUL) for each in (2, 3, 4, 5)], True),
        (server(configuration=FIVE), [(2, YES, FORGETFUL), (3, YES, FORGETFUL), (4, YES, FORGETFUL)], False),
        (new_server(), [(2, YES, REMEMBERS), (3, YES, REMEMBERS)], False),
        (new_server(), [(2, YES, REMEMBERS), (3, YES, REMEMBERS), (4, YES, REMEMBERS)], True),
        (new_server(), [(2, YES, FORGETFUL), (3, YES, FORGETFUL)], False),
        (new_server(), [(4, NO, FORGETFUL), (2, YES, FORGETFUL), (3, YES, FORGETFUL), (5, YES, FORGETFUL)], True),
        (new_server(), [(4, NO, REMEMBERS), (2, YES, FORGETFUL), (3, YES, FORGETFUL), (5, YES, FORGETFUL)], False),
        (server(configuration=TWO), [(2, YES, FORGETFUL)], True),
        (server(configuration=FOUR), [(2, YES, REMEMBERS), (3, YES, FORGETFUL)], False),
        (server(configuration=FOUR), [(2, YES, REMEMBERS), (3, YES, FORGETFUL), (4, YES, FORGETFUL)], True),
        (server(configuration=FOUR), [(2, NO, REMEMBERS), (3, YES, FORGETFUL), (4, YES, FORGETFUL)], False),
    ],
)
def test_votes_of_forgetful_servers_count_only_if_there_are_no_others(
    raft: Raft, answers: list[tuple[ServerId, bool, bool]], *, is_elected: bool
) -> None:
    """A majority that remembers elects. If fewer remember, all servers have to answer."""
    step(raft, Timeout(), raft.deadline_us)
    assert raft.role is Role.PRE_CANDIDATE
    for voter, granted, forgetful in answers:
        term = 1 if granted else 0
        receive(raft, voter, RequestVoteResult(term, granted, pre_vote=True, may_have_forgotten=forgetful))
    assert raft.role is (Role.CANDIDATE if is_elected else Role.PRE_CANDIDATE)


def would_vote(raft: Raft, *voters: ServerId) -> None:
    """Grant pre-votes in the name of servers with empty disks."""
    for voter in voters:
        receive(raft, voter, RequestVoteResult(1, vote_granted=True, pre_vote=True, may_have_forgotten=True))


def test_a_new_cluster_waits_for_servers_that_may_remember() -> None:
    """The servers that don't answer may have all the data."""
    raft = new_server()
    for _ in range(20):
        step(raft, Timeout(), raft.deadline_us)
        would_vote(raft, 2)
    assert raft.awaited == {3, 4, 5}
    for _ in range(60):
        step(raft, Timeout(), raft.deadline_us)
        would_vote(raft, 2, 3)
        assert raft.role is Role.PRE_CANDIDATE
    assert raft.awaited == {4, 5}
    would_vote(raft, 4, 5)
    assert raft.role is Role.CANDIDATE


def test_nobody_in_particular_is_awaited_if_any_majority_will_do() -> None:
    raft = server(configuration=FIVE)
    assert not raft.awaited
    for _ in range(3):
        step(raft, Timeout(), raft.deadline_us)
        would_vote(raft, 2)
    assert not raft.awaited


def test_a_cluster_with_data_waits_for_all_servers() -> None:
    """If any server remembers, the cluster isn't new, and servers that don't answer may know more."""
    raft = server(configuration=FIVE)
    for _ in range(60):
        step(raft, Timeout(), raft.deadline_us)
        would_vote(raft, 2, 3, 4)
        assert raft.role is Role.PRE_CANDIDATE
    assert raft.forgetful == {2, 3, 4}
    assert raft.awaited == {5}


def test_a_server_with_an_empty_disk_says_so_with_its_vote() -> None:
    raft = new_server()
    answer = RequestVoteResult(1, vote_granted=True, pre_vote=True, may_have_forgotten=True)
    assert sent(receive(raft, 2, RequestVote(1, 2, 0, 0, pre_vote=True))) == [(2, answer)]
    ready = receive(raft, 2, RequestVote(1, 2, 0, 0))
    assert ready.hard_state == HardState(1, 2, may_have_forgotten=True)
    assert sent_after_save(ready) == [(2, RequestVoteResult(1, vote_granted=True, may_have_forgotten=True))]


def test_it_remembers_when_it_has_all_that_its_leader_has_committed() -> None:
    raft = new_server()

    def append(prev: int, prev_term: int, term: int, *entries: bytes) -> HardState | None:
        return receive(raft, 2, AppendEntries(7, 2, prev, prev_term, term, entries, 4, 0)).hard_state

    assert append(0, 0, 3, b"1", b"2") == HardState(7, None, may_have_forgotten=True)
    assert append(2, 3, 7, b"3") is None, "entry 4 is committed"
    assert append(3, 7, 7, b"4") == HardState(7, None)
    assert append(4, 7, 7, b"5") is None, "that is known by now"


def test_entries_of_earlier_terms_are_not_enough() -> None:
    """The leader hasn't committed anything yet, and doesn't know itself what is."""
    raft = new_server()
    save_all(raft)
    ready = receive(raft, 2, AppendEntries(7, 2, 0, 0, 3, (b"1", b"2"), 0, 0))
    assert ready.hard_state == HardState(7, None, may_have_forgotten=True)
    assert receive(raft, 2, AppendEntries(7, 2, 2, 3, 7, (b"3",), 0, 0)).hard_state == HardState(7, None)


def test_a_leader_has_nothing_to_catch_up_with() -> None:
    raft = new_server()
    step(raft, Timeout(), raft.deadline_us)
    votes = RequestVoteResult(1, vote_granted=True, may_have_forgotten=True)
    would_vote(raft, 2, 3, 4)
    last = RequestVoteResult(1, vote_granted=True, pre_vote=True, may_have_forgotten=True)
    saved(raft, receive(raft, 5, last))
    receive(raft, 2, votes)
    ready = receive(raft, 3, votes)
    assert raft.is_leader
    assert ready.hard_state == HardState(1, 1)
    assert ready.stretches, "both come to disk together"


@pytest.mark.parametrize("seed", first(4, range(10)))
def test_an_acknowledged_entry_outlives_one_of_the_disks_that_had_it(seed: int) -> None:
    """Of three servers one was down when the entry was written; then one that had it begins with an empty disk."""
    cluster = RaftCluster(Configuration(voters=(1, 2, 3)), seed=seed)
    cluster.run_until(lambda: cluster.settled)
    leader = cluster.leader
    assert leader is not None
    late, lost = (server for server in cluster.disks if server != leader.server_id)
    cluster.crash(late)
    cluster.submit(leader.server_id, b"acknowledged")
    cluster.run_until(lambda: cluster.history[-1] == b"acknowledged")
    for each in list(cluster.servers):
        cluster.crash(each)
    cluster.lose_disk(lost)
    for each in random.Random(seed).sample(list(cluster.disks), 3):
        cluster.start(each)
    cluster.run_until(lambda: cluster.settled)
    applied = [server.applied for server in cluster.servers.values()]
    assert all(b"acknowledged" in entries for entries in applied)


@pytest.mark.parametrize("seed", first(4, range(15)))
def test_what_a_minority_still_has_outlives_the_disks_of_a_majority(seed: int) -> None:
    """Three of five begin with empty disks, one after the other, while the two others run."""
    cluster = RaftCluster(FIVE, seed=seed)
    cluster.run_until(lambda: cluster.settled)
    leader = cluster.leader
    assert leader is not None
    cluster.submit(leader.server_id, b"acknowledged")
    cluster.run_until(lambda: cluster.history[-1] == b"acknowledged")
    cluster.run_until(lambda: cluster.settled)
    dice = random.Random(seed)
    lost = dice.sample(list(cluster.disks), 3)
    for each in lost:
        cluster.crash(each)
        cluster.lose_disk(each)
    cluster.run(2_000 * MS)
    for each in lost:
        cluster.start(each)
        cluster.run(dice.choice([0, 1, 100, 500]) * MS)
    cluster.run_until(lambda: cluster.settled)
    assert all(b"acknowledged" in server.applied for server in cluster.servers.values())


@pytest.mark.parametrize("seed", first(4, range(16)))
def test_a_new_cluster_that_stops_in_its_first_moments_can_go_on(seed: int) -> None:
    """By then some servers remember something, and others don't."""
    dice = random.Random(seed)
    cluster = RaftCluster(Configuration(voters=range(1, 2 + seed % 4 + 1)), seed=seed)
    servers = list(cluster.disks)
    for each in servers:
        cluster.crash(each)
        cluster.lose_disk(each)
    for _ in range(5):
        for each in servers:
            cluster.start(each)
        cluster.run_until(lambda: cluster.leader is not None)
        cluster.run(dice.randrange(3 * MS))
        for each in servers:
            cluster.crash(each)
        cluster.run(10 * MS)  # No message is on its way any more.
    for each in servers:
        cluster.start(each)
    cluster.run_until(lambda: cluster.settled)


def may_lose_disk(cluster: RaftCluster, server: ServerId) -> bool:
    """Return whether the cluster has to survive this: only a minority may have forgotten anything."""
    forgetful = {each for each, disk in cluster.disks.items() if disk.hard_state.may_have_forgotten}
    return len(forgetful | {server}) <= (len(cluster.configuration.voters) - 1) // 2


@pytest.mark.parametrize("seed", first(4, range(15)))
def test_safe_while_disks_are_lost(seed: int) -> None:
    """Random faults, with an empty disk now and then."""
    dice = random.Random(f"lost disks {seed}")
    configuration = Configuration(voters=range(1, dice.choice([3, 5, 5, 7]) + 1))
    cluster = RaftCluster(configuration, options=SMALL_LIMITS, weather=weather_of(dice), seed=seed)
    for number in range(60):
        work(cluster, dice, number)
        disturb(cluster, dice)
        cluster.run(dice.choice([1, 10, 100, 300]) * MS)
        victim = dice.choice(list(cluster.disks))
        if dice.random() < 0.2 and may_lose_disk(cluster, victim):
            if victim in cluster.servers:
                cluster.crash(victim)
            cluster.lose_disk(victim)
            # By then a replaced leader has noticed that it was replaced.
            cluster.run(2 * SMALL_LIMITS.election_timeout_us_max)
    recover(cluster)


@pytest.mark.parametrize("may_have_forgotten", [False, True])
def test_a_server_that_may_only_join_neither_campaigns_nor_votes_for_an_empty_log(*, may_have_forgotten: bool) -> None:
    restored = Restored(hard_state=HardState(0, None, may_have_forgotten))
    raft = Raft(1, FIVE, attrs.evolve(OPTIONS, may_found=False), random.Random(0), restored, 0)
    step(raft, Timeout(), raft.deadline_us)
    assert raft.role is Role.FOLLOWER
    for last_index, is_granted in ((0, False), (1, True)):
        ready = receive(raft, 2, RequestVote(1, 2, last_index, last_index, pre_vote=True, leadership_transfer=False))
        assert [each.message.vote_granted for each in ready.messages] == [is_granted]


def damaged_server(configuration: Configuration = FIVE) -> Raft:
    """Server 1, whose log ended with entry 3 of term 7 before all of it was lost."""
    restored = Restored(hard_state=HardState(7, None, may_have_forgotten=True), lost_entry=EntryId(7, 3))
    return Raft(1, configuration, OPTIONS, random.Random(0), restored, 0)


@pytest.mark.parametrize("configuration", [FIVE, Configuration(voters=(1,))])
def test_a_damaged_server_does_not_campaign(configuration: Configuration) -> None:
    raft = damaged_server(configuration)
    step(raft, Timeout(), raft.deadline_us)
    assert raft.role is Role.FOLLOWER


@pytest.mark.parametrize(("term", "index", "is_granted"), [(7, 2, False), (6, 9, False), (7, 3, True), (8, 1, True)])
def test_a_damaged_server_votes_only_for_candidates_with_all_that_it_lost(
    term: int, index: int, *, is_granted: bool
) -> None:
    ((_, answer),) = sent(receive(damaged_server(), 2, RequestVote(9, 2, index, term, pre_vote=True)))
    assert isinstance(answer, RequestVoteResult)
    assert (answer.vote_granted, answer.may_have_forgotten) == (is_granted, is_granted)


def test_a_damaged_server_keeps_an_empty_one_from_electing_a_candidate_that_is_behind() -> None:
    """Once elected, the candidate would overwrite what is left of the damaged log, which may be the last copy."""
    three = Configuration(voters=(1, 2, 3))
    behind = Raft(3, three, OPTIONS, random.Random(0), Restored(hard_state=HardState(7, None)), 0)
    request = dict(sent(step(behind, Timeout(), behind.deadline_us)))[1]
    ((_, refusal),) = sent(receive(damaged_server(three), 3, request))
    receive(behind, 1, refusal)
    receive(behind, 2, RequestVoteResult(8, vote_granted=True, pre_vote=True, may_have_forgotten=True))
    assert behind.role is Role.PRE_CANDIDATE


def test_a_damaged_server_needs_its_lost_entries_even_if_they_are_not_committed_yet() -> None:
    """Its leader may have counted them, and commit them with the next acknowledgement."""
    raft = damaged_server()
    assert receive(raft, 2, AppendEntries(7, 2, 0, 0, 7, (b"1", b"2"), 1, 0)).hard_state is None
    assert receive(raft, 2, AppendEntries(7, 2, 2, 7, 7, (b"3",), 1, 0)).hard_state == HardState(7, None)
    assert raft.may_lead
