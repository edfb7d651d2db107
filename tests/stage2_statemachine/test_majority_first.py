"""A leader sends entries at once only to the followers that a majority needs, as long as that is enough."""

from __future__ import annotations

import pytest

from statemachine.interface.events import PeerDisconnected, PeerWatching, ReadBarrier, Submit, Timeout
from statemachine.interface.messages import AppendEntries, Committed, ReadIndex
from statemachine.interface.options import Options
from tests.stage2_statemachine.states import FIVE, MS, accept, follower, leader, receive, save_all, saved, sent, step


@pytest.fixture
def raft():
    """A leader of five that has sent its first heartbeat, and whose log agrees with all others."""
    raft = leader(term=1, configuration=FIVE, options=Options(heartbeat_us=100 * MS))
    accept(raft, 2, 3, 4, 5)
    save_all(raft)
    heartbeat(raft)
    return raft


def heartbeat(raft):
    ready = step(raft, Timeout(), raft.deadline_us - raft.now_us)
    accept(raft, 2, 3, 4, 5, index=raft.commit_index)
    return ready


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
    assert served(heartbeat(raft)) == {2, 3, 4, 5} - first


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


def test_all_get_entries_at_once_while_changes_are_not_committed_in_time(raft):
    submit(raft)
    heartbeat(raft)
    heartbeat(raft)
    assert submit(raft) == {2, 3, 4, 5}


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
    options = Options(heartbeat_us=100 * MS, append_bytes_max=1, inflight_messages_max=1)
    raft = leader(term=1, configuration=FIVE, options=options)
    accept(raft, 2, 3, 4, 5)
    save_all(raft)
    heartbeat(raft)
    for _ in range(3):
        first = submit(raft)
        accept(raft, *first)
    late = min({2, 3, 4, 5} - first)
    ready = step(raft, Timeout(), raft.deadline_us - raft.now_us)
    for index in range(raft.log.last_index - 2, raft.log.last_index + 1):
        assert late in served(ready)
        accept(raft, late, index=index)
        ready = raft.ready()
    assert not served(ready)
