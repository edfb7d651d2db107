"""A busy leader sends entries at once only to the followers that a majority needs, as long as that is enough."""

from __future__ import annotations

import pytest

from statemachine.interface.configuration import Configuration
from statemachine.interface.events import OverlapReads, PeerDisconnected, PeerWatching, ReadBarrier, Submit, Timeout
from statemachine.interface.messages import AppendEntries, Committed, ReadIndex
from statemachine.interface.options import Options
from tests.stage2_statemachine.states import FIVE, MS, accept, follower, leader, receive, save_all, saved, sent, step

READ = ReadBarrier(1)
WRITE = Submit((bytes(300),))


@pytest.fixture
def raft():
    return busy_leader()


def idle_leader(configuration=FIVE, **options):
    """Return a leader whose log agrees with all others."""
    raft = leader(term=1, configuration=configuration, options=Options(heartbeat_us=100 * MS, **options))
    accept(raft, *raft.progress)
    save_all(raft)
    return raft


def busy_leader(configuration=FIVE, **options):
    """Return a leader that is busy, and whose next heartbeat comes before its next review."""
    raft = idle_leader(configuration, **options)
    load(raft, READ, interval_us=MS // 2, rounds=199)
    return raft


def load(raft, event, *, interval_us, rounds, frozen=()):
    """Repeat a request, which followers answer at once. Return those that were contacted for the last one."""
    for _ in range(rounds):
        accept(raft, *contacted(step(raft, Timeout(), interval_us)).difference(frozen))
        ready = step(raft, event)
        saved(raft, ready)
        accept(raft, *contacted(ready).difference(frozen))
        raft.ready()
    return contacted(ready)


def timeout(raft):
    return step(raft, Timeout(), raft.deadline_us - raft.now_us)


def contacted(ready):
    return {to for to, _ in sent(ready)}


def served(ready):
    return {to for to, message in sent(ready) if isinstance(message, AppendEntries) and message.entries}


def submit(raft, *waiting):
    ready = step(raft, Submit((b"x",), frozenset(waiting)))
    saved(raft, ready)
    return served(ready)


def test_two_of_four_followers_get_entries_at_once_and_the_others_with_the_next_heartbeat(raft):
    first = submit(raft)
    assert len(first) == 2
    accept(raft, *first)
    assert raft.commit_index == raft.log.last_index
    assert served(timeout(raft)) == {2, 3, 4, 5} - first


def test_followers_that_wait_for_an_outcome_or_a_read_get_entries_at_once(raft):
    first = submit(raft)
    one, other = {2, 3, 4, 5} - first
    accept(raft, *first)
    assert submit(raft, one) == {*first, one}
    accept(raft, *first)
    assert served(receive(raft, other, ReadIndex(1, 7))) == {other}


def test_a_follower_gets_entries_and_the_commit_index_at_once_while_it_is_watching(raft):
    first = submit(raft)
    accept(raft, *first)
    other = min({2, 3, 4, 5} - first)
    assert served(step(raft, PeerWatching(other, is_watching=True))) == {other}
    assert submit(raft) == {*first, other}
    accept(raft, *first)
    assert sent(raft.ready()) == [(other, Committed(1, raft.log.last_index))]
    step(raft, PeerWatching(other, is_watching=False))
    assert submit(raft) == first
    accept(raft, *first)
    assert not sent(raft.ready())


def test_a_server_remembers_who_is_watching_before_it_leads():
    raft = follower(term=1)
    assert not sent(step(raft, PeerWatching(2, is_watching=True)))
    assert raft.watching == {2}


def test_all_get_large_entries_at_once(raft):
    ready = step(raft, Submit((bytes(raft.options.withheld_bytes_max),)))
    assert served(ready) == {2, 3, 4, 5}


@pytest.mark.parametrize("event", [READ, WRITE])
def test_all_are_served_under_moderate_load_and_in_short_bursts(event):
    raft = idle_leader()
    step(raft, OverlapReads(is_enabled=True))
    assert load(raft, event, interval_us=3 * MS, rounds=200) == {2, 3, 4, 5}
    assert load(raft, event, interval_us=MS, rounds=20) == {2, 3, 4, 5}


@pytest.mark.parametrize(
    ("round_ms", "pause_ms", "followers"), [(1, 0, 2), (3, 0, 2), (8, 1, 2), (3, 3, 4), (12, 0, 4)]
)
def test_a_lone_writer_makes_a_leader_busy_unless_it_pauses_or_rounds_are_long(round_ms, pause_ms, followers):
    raft = idle_leader()
    counts = []
    for _ in range(100):
        asked = submit(raft)
        counts.append(len(asked))
        accept(raft, *asked | contacted(step(raft, Timeout(), round_ms * MS)))
        accept(raft, *contacted(step(raft, Timeout(), pause_ms * MS)))
    assert set(counts[70:]) == {followers}


def test_the_duration_of_overlapping_rounds_does_not_make_a_leader_busy():
    raft = idle_leader()
    for _ in range(100):
        assert submit(raft) == submit(raft) == {2, 3, 4, 5}
        step(raft, Timeout(), 6 * MS)
        accept(raft, 2, 3, 4, 5)


def test_few_large_batches_make_a_leader_busy():
    raft = idle_leader(withheld_bytes_max=1 << 20)
    assert load(raft, Submit((bytes(16_000),)), interval_us=5 * MS, rounds=15) == {2, 3}


def test_all_are_served_soon_after_the_load_falls(raft):
    assert load(raft, READ, interval_us=100, rounds=500) == {2, 3}
    step(raft, OverlapReads(is_enabled=True))
    assert load(raft, READ, interval_us=20 * MS, rounds=5) == {2, 3, 4, 5}


@pytest.mark.parametrize("event", [READ, WRITE])
def test_a_request_that_waits_for_a_frozen_follower_goes_to_the_others_within_two_reviews(raft, event):
    timeout(raft)
    accept(raft, 2, 3, 4, 5)
    begun_us = raft.now_us
    assert load(raft, event, interval_us=0, rounds=1, frozen={2}) == {2, 3}
    timeout(raft)
    assert contacted(timeout(raft)) >= {4, 5}
    assert raft.now_us - begun_us <= 20 * MS


@pytest.mark.parametrize("event", [READ, WRITE])
def test_a_frozen_follower_is_replaced(raft, event):
    assert load(raft, event, interval_us=MS // 2, rounds=150, frozen={2}) == {3, 4}


def test_a_busy_leader_serves_all_followers_if_they_are_far_away():
    raft = idle_leader()
    counts = []
    for _ in range(200):
        step(raft, Timeout(), MS)
        counts.append(len(submit(raft)))
        accept(raft, 2, 3, 4, 5, index=max(raft.log.last_index - 30, 1))
    assert set(counts[100:]) == {4}


def test_a_deferred_follower_that_completes_a_majority_replaces_a_slower_one(raft):
    submit(raft, 5)
    accept(raft, 3, 5)
    assert submit(raft) == {3, 5}


def test_a_learner_does_not_take_the_place_of_a_voter():
    assert submit(busy_leader(Configuration(voters=(1, 3, 4), learners=(2,)))) == {3}


def test_losing_a_deferred_follower_changes_nothing(raft):
    step(raft, PeerDisconnected(5))
    assert submit(raft) == {2, 3}


def test_all_get_entries_at_once_when_a_connection_breaks(raft):
    first = submit(raft)
    assert served(step(raft, PeerDisconnected(min(first)))) == {2, 3, 4, 5} - first


def test_reads_are_confirmed_by_two_followers(raft):
    asked = {to for to, _ in sent(step(raft, ReadBarrier(1)))}
    assert len(asked) == 2
    accept(raft, *asked)
    assert [confirmed.barrier for confirmed in raft.ready().barriers] == [1]


def test_a_follower_that_waits_for_an_outcome_is_not_asked_to_confirm_reads(raft):
    first = submit(raft)
    submit(raft, *{2, 3, 4, 5} - first)
    assert {to for to, _ in sent(step(raft, ReadBarrier(1)))} == first


def test_a_follower_far_behind_gets_everything_that_was_due_with_a_heartbeat():
    """Its window holds one of the three entries, and each acknowledgement brings the next one."""
    raft = busy_leader(append_bytes_max=1, inflight_messages_max=1)
    for _ in range(3):
        first = submit(raft)
        accept(raft, *first)
    late = min({2, 3, 4, 5} - first)
    ready = timeout(raft)
    for index in range(raft.log.last_index - 2, raft.log.last_index + 1):
        assert late in served(ready)
        accept(raft, late, index=index)
        ready = raft.ready()
    assert not served(ready)


def test_a_leader_that_has_to_gather_reads_is_busy_with_fewer_rounds():
    raft = idle_leader()
    step(raft, OverlapReads(is_enabled=False))
    assert len(load(raft, READ, interval_us=4 * MS, rounds=30)) == 2
