"""Changing the members: thesis 4.1 to 4.3, a test for each rule."""

from __future__ import annotations

from collections.abc import Iterable

import attrs
import pytest
from hypothesis import given

from statemachine.interface.configuration import Configuration
from statemachine.interface.events import PeerConnected, PeerDisconnected, Receive
from statemachine.interface.messages import Removed, ServerId
from statemachine.interface.options import Options
from statemachine.interface.ready import Ready
from tests.stage2_statemachine.harness import MS, RaftCluster, Weather
from tests.support.raft.configurations import CONFIGURATIONS

OPTIONS = Options()


def cluster_of(voters: int, *, spares: Iterable[ServerId] = (), entries: int = 3) -> RaftCluster:
    """A cluster that has a leader and has committed some entries."""
    cluster = RaftCluster(Configuration(range(1, voters + 1)), options=OPTIONS, spares=spares)
    cluster.run_until(lambda: cluster.settled)
    assert cluster.leader is not None
    cluster.submit(cluster.leader.server_id, *(b"%d" % number for number in range(entries)))
    cluster.run(100 * MS)
    return cluster


def voters_of(cluster: RaftCluster) -> set[ServerId]:
    assert cluster.leader is not None
    return set(cluster.leader.raft.configuration.voters)


def change(cluster: RaftCluster, voters: Iterable[ServerId]) -> None:
    """Change the voters, and wait for the end."""
    cluster.change_members(voters)
    cluster.run(0)
    cluster.run_until(lambda: cluster.settled)


def refusal(cluster: RaftCluster, voters: Iterable[ServerId]) -> str:
    """Why the leader refuses to change the voters."""
    assert cluster.leader is not None
    return cluster.leader.raft.why_no_change(Configuration(voters)) or ""


def test_only_the_leader_can_begin_a_change() -> None:
    cluster = cluster_of(3)
    followers = [each.raft for each in cluster.servers.values() if each is not cluster.leader]
    assert {each.why_no_change(Configuration([1, 2])) for each in followers} == {"this server doesn't lead"}


def test_a_leader_knows_which_servers_answer() -> None:
    cluster = cluster_of(3)
    assert cluster.leader is not None
    leader = cluster.leader.server_id
    answering = {server: set(each.raft.answering) for server, each in cluster.servers.items()}
    assert answering == {server: {1, 2, 3} - {leader} if server == leader else set() for server in (1, 2, 3)}


# 4.1, safety


def test_only_one_change_goes_on_at_a_time() -> None:
    """ "Only one server can be added or removed from the cluster at once" (4.1): here, one set by another."""
    cluster = cluster_of(3, spares=[4, 5])
    cluster.change_members([1, 2, 3, 4])
    cluster.run(0)
    assert "isn't committed yet" in refusal(cluster, [1, 2])


def test_no_change_begins_while_another_server_is_about_to_lead() -> None:
    cluster = cluster_of(3)
    assert cluster.leader is not None
    cluster.transfer(cluster.leader.server_id)
    cluster.change_members([1, 2])
    cluster.run(0)
    assert "about to lead" in refusal(cluster, [1, 2])
    cluster.run_until(lambda: cluster.settled)
    assert voters_of(cluster) == {1, 2, 3}


def test_no_change_begins_before_an_entry_of_the_leaders_term_is_committed() -> None:
    """An earlier leader may have begun a change that this one doesn't know of."""
    cluster = cluster_of(3)
    before = cluster.leader
    assert before is not None
    cluster.crash(before.server_id)
    cluster.run_until(lambda: cluster.leader is not None)
    assert cluster.leader is not None
    assert not cluster.leader.raft.committed_in_term
    assert "isn't committed yet" in refusal(cluster, [1, 2])


# 4.2, availability


def test_a_new_server_joins_without_a_vote_until_it_has_caught_up() -> None:
    """ "The leader replicates entries to it, but it is not yet counted towards majorities" (4.2.1)."""
    cluster = cluster_of(3, spares=[4])
    cluster.crash(4)
    cluster.change_members([1, 2, 3, 4])
    cluster.run(2000 * MS)
    assert voters_of(cluster) == {1, 2, 3}
    cluster.start(4)
    cluster.run_until(lambda: cluster.settled)
    assert voters_of(cluster) == {1, 2, 3, 4}


@pytest.mark.parametrize(("round_trip_ms", "gets_vote"), [(80, True), (250, True), (400, False)])
def test_a_distant_server_gets_its_vote_although_writes_never_pause(round_trip_ms: int, gets_vote: bool) -> None:
    """A server has caught up if it lags by less than an election timeout (4.2.1)."""
    cluster = cluster_of(3, spares=[4])
    delay_us = round_trip_ms * MS // 2
    cluster.weather = Weather(delay_us=(delay_us, delay_us))
    cluster.change_members([1, 2, 3, 4])
    for number in range(300):
        assert cluster.leader is not None
        cluster.submit(cluster.leader.server_id, b"write %d" % number)
        cluster.run(10 * MS)
    assert (4 in voters_of(cluster)) == gets_vote


def test_a_server_that_never_comes_can_be_given_up() -> None:
    cluster = cluster_of(3, spares=[4])
    cluster.crash(4)
    cluster.change_members([1, 2, 3, 4])
    cluster.run(500 * MS)
    change(cluster, [1, 2, 3])
    assert cluster.leader is not None
    assert cluster.leader.raft.configuration.members == {1, 2, 3}


def test_a_new_server_that_needs_a_snapshot_learns_the_members_from_it() -> None:
    cluster = cluster_of(3, spares=[4, 5])
    change(cluster, [1, 2, 3, 4])
    for server in range(1, 5):
        cluster.take_snapshot(server)
    cluster.run(100 * MS)
    change(cluster, [1, 2, 3, 4, 5])
    cluster.take_snapshot(5)
    cluster.crash(5)
    cluster.start(5)
    assert cluster.servers[5].raft.configuration.voters == {1, 2, 3, 4, 5}


def test_a_removed_leader_hands_over_and_all_removed_servers_are_told() -> None:
    """A leader that isn't a member any more lets another one finish the change (4.2.2)."""
    cluster = cluster_of(5)
    assert cluster.leader is not None
    removed = cluster.leader.server_id
    cluster.change_members(set(range(1, 6)) - {removed})
    cluster.run_until(lambda: cluster.settled and cluster.servers[removed].raft.is_removed)
    assert removed not in voters_of(cluster)


def test_no_change_begins_while_a_removed_leader_cannot_hand_over() -> None:
    cluster = cluster_of(3)
    assert cluster.leader is not None
    removed = cluster.leader.server_id
    others = {1, 2, 3} - {removed}
    cluster.change_members(others)
    cluster.run_until(lambda: "about to lead" in refusal(cluster, others))
    for server in others:
        cluster.cut_link(removed, server)
    cluster.run_until(lambda: "another change of the members is under way" in refusal(cluster, others))
    cluster.heal()
    cluster.run_until(lambda: cluster.settled)
    assert voters_of(cluster) == others


def test_a_former_leader_leaves_it_to_the_next_one_to_tell_removed_servers() -> None:
    cluster = cluster_of(4)
    assert cluster.leader is not None
    first = cluster.leader.server_id
    removed, *others = sorted({1, 2, 3, 4} - {first})
    cluster.crash(removed)
    change(cluster, {first, *others})
    peers = [frozenset({removed})]

    def watch(what: str, server: ServerId, seen: object) -> None:
        if what == "ready" and server == first and isinstance(seen, Ready) and seen.peers is not None:
            peers.append(seen.peers)

    cluster.watch = watch
    cluster.transfer(first)
    cluster.run_until(lambda: cluster.leader is not None and cluster.leader.server_id != first)
    assert peers[-1] == {*others}


def test_only_the_leader_can_say_that_a_server_was_removed() -> None:
    cluster = cluster_of(3)
    assert cluster.leader is not None
    leader = cluster.leader
    follower, other = {1, 2, 3} - {leader.server_id}
    cluster.take(follower, Receive(other, Removed(leader.raft.current_term)))
    cluster.run(0)
    assert not cluster.servers[follower].raft.is_removed


def test_a_removed_server_leads_if_only_it_has_the_last_step() -> None:
    """ "A server that is not part of its own latest configuration should still start new elections, as it might still
    be needed until the Cnew entry is committed" (4.2.2)."""
    cluster = cluster_of(4)
    first = cluster.leader
    assert first is not None
    removed, *others = sorted(set(range(1, 5)) - {first.server_id})
    cluster.change_members({first.server_id, *others})
    while removed in first.raft.configuration.members:
        cluster.run(MS // 100)
    for server in others:
        cluster.cut_link(first.server_id, server)
    cluster.run_until(lambda: removed not in cluster.servers[removed].raft.configuration.members)
    cluster.crash(first.server_id)
    cluster.heal()
    cluster.run_until(lambda: cluster.servers[removed].raft.is_leader)
    cluster.run_until(lambda: cluster.servers[removed].raft.is_removed)
    cluster.start(first.server_id)
    cluster.run_until(lambda: cluster.settled)
    assert voters_of(cluster) == {first.server_id, *others}


def test_a_server_that_returns_can_lead_before_it_has_its_vote_again() -> None:
    """After a restart it doesn't know that its removal was committed. Then it adds itself."""
    cluster = cluster_of(3)
    assert cluster.leader is not None
    returning, other = sorted({1, 2, 3} - {cluster.leader.server_id})
    others = {cluster.leader.server_id, other}
    change(cluster, others)
    cluster.start_if_down(returning)
    raft = cluster.servers[returning].raft
    cluster.change_members({1, 2, 3})
    cluster.run_until(lambda: returning in raft.configuration.wanted)
    assert returning not in raft.configuration.electors
    cluster.crash(returning)
    cluster.start(returning)
    while not cluster.servers[returning].raft.is_leader:
        for server in others:
            cluster.crash(server)
        cluster.run(1000 * MS)
        for server in others:
            cluster.start(server)
        cluster.run(400 * MS)
    cluster.run_until(lambda: cluster.settled)
    assert voters_of(cluster) == {1, 2, 3}


def test_a_removed_server_that_was_not_told_does_not_disturb_the_others() -> None:
    """It asks for votes again and again, but they hear a leader (4.2.3)."""
    cluster = cluster_of(4)
    assert cluster.leader is not None
    removed = next(server for server in cluster.servers if server != cluster.leader.server_id)
    cluster.crash(removed)
    change(cluster, set(range(1, 5)) - {removed})
    term = cluster.leader.raft.current_term
    cluster.run(1000 * MS)  # The leader gives up to tell it.
    cluster.start(removed)
    cluster.run(5000 * MS)
    assert cluster.leader.raft.current_term == term


# 4.3, from any set of servers to any other


def test_two_of_five_servers_are_replaced_at_once_although_they_are_dead() -> None:
    cluster = cluster_of(5, spares=[6, 7])
    assert cluster.leader is not None
    dead = sorted(set(range(1, 6)) - {cluster.leader.server_id})[:2]
    for server in dead:
        cluster.crash(server)
    change(cluster, set(range(1, 8)) - set(dead))
    assert voters_of(cluster) == set(range(1, 8)) - set(dead)


def test_joint_consensus_needs_majorities_of_the_old_and_the_new_voters() -> None:
    """ "Agreement (for elections and entry commitment) requires majorities from both the old and new configurations"
    (4.3)."""
    joint = Configuration((1, 2, 3), outgoing=(3, 4, 5))
    assert joint.is_quorum({1, 3, 4})
    assert not joint.is_quorum({1, 2, 3})
    assert not joint.is_quorum({3, 4, 5})
    assert joint.quorum_value({1: 9, 2: 9, 3: 5, 4: 4, 5: 0}) == 4


@pytest.mark.parametrize("milliseconds", range(0, 250, 10))
def test_the_next_leader_completes_a_change(milliseconds: int) -> None:
    cluster = cluster_of(3, spares=[4, 5])
    first = cluster.leader
    assert first is not None
    cluster.change_members([3, 4, 5])
    cluster.run(milliseconds * MS)
    assert cluster.leader is not None
    killed = cluster.leader.server_id
    cluster.crash(killed)
    cluster.run(1000 * MS)
    cluster.start(killed)
    cluster.run_until(lambda: cluster.settled)
    began = any(entry.startswith(b"\x06") for entry in cluster.history)
    assert voters_of(cluster) == ({3, 4, 5} if began else {1, 2, 3})


# What is refused


def test_a_change_that_would_leave_no_running_majority_is_refused() -> None:
    cluster = cluster_of(5)
    assert cluster.leader is not None
    others = sorted(set(range(1, 6)) - {cluster.leader.server_id})
    for server in others[:2]:
        cluster.crash(server)
    cluster.run(1000 * MS)
    why = refusal(cluster, {cluster.leader.server_id, *others[:2]})
    assert why.startswith("only 1 of the 3 voting members would be running")
    assert refusal(cluster, {cluster.leader.server_id, *others[2:]}) == ""


def test_a_server_whose_connection_has_just_broken_does_not_count_as_running() -> None:
    cluster = cluster_of(3)
    assert cluster.leader is not None
    raft = cluster.leader.raft
    down, other = sorted({1, 2, 3} - {raft.server_id})
    raft.step(PeerDisconnected(down), raft.now_us)
    assert f"start or replace server {down} first" in refusal(cluster, {1, 2, 3} - {other})
    raft.step(PeerConnected(down), raft.now_us)
    assert refusal(cluster, {1, 2, 3} - {other}) == ""


def test_more_than_nine_voters_are_refused_and_any_number_of_learners_is_not() -> None:
    cluster = cluster_of(3)
    assert "more than 9" in refusal(cluster, range(1, 11))
    assert cluster.leader is not None
    assert cluster.leader.raft.why_no_change(Configuration(range(1, 10), range(10, 100))) is None


def test_the_present_members_are_no_change() -> None:
    assert "already" in refusal(cluster_of(3), [1, 2, 3])


@given(CONFIGURATIONS, CONFIGURATIONS)
def test_every_step_of_a_change_has_the_addresses_of_all_members_and_no_others(
    before: Configuration, after: Configuration
) -> None:
    before, after = (
        attrs.evolve(each, addresses={server: f"{number} {server}" for server in each.members})
        for number, each in enumerate((before, after))
    )
    first = before.towards(after)
    for step in (first, first.joint(), first.joint().final()):
        assert step.addresses.keys() == step.members
    assert first.joint().final() == after


# Entries


@given(CONFIGURATIONS)
def test_an_entry_holds_a_whole_configuration(configuration: Configuration) -> None:
    for each in (configuration, configuration.towards(Configuration([8, 9], [10], addresses={8: "there"})).joint()):
        assert Configuration.decode(each.encode()) == each


@pytest.mark.parametrize("entry", [b"\x06", b"\x06{}", b"\x06[1]", b'\x06{"voters": 1}', b"\x06\xff"])
def test_an_entry_that_holds_none_is_refused(entry: bytes) -> None:
    with pytest.raises(ValueError):  # noqa: PT011 - json's own messages differ
        Configuration.decode(entry)
