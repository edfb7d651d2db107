"""Getting batches into the log once and in order, whatever becomes of messages, leaders and servers."""

from __future__ import annotations

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from raftnode.attachments import NEEDS_ATTACHMENTS
from raftnode.network.proposals import OPENS_SESSION, ProposalQuery, Proposals, ProposalStatus, Propose
from raftnode.pacing import NEVER_US
from raftnode.sessions import entries
from raftnode.sessions.entries import EntryKind
from raftnode.sessions.log_appender import ROUND_BYTES_ENOUGH
from raftnode.sessions.proposer import MESSAGE_BYTES, MESSAGE_COUNT, RESEND_US
from raftnode.sessions.replica import SessionProgress
from raftnode.sessions.submissions import Lane
from statemachine.interface.configuration import Configuration
from tests.stage3_raftnode.sessions.proposing import NONCE, Server
from tests.support.effort import examples

pytestmark = pytest.mark.full


def leader() -> Server:
    """One that leads and has its session."""
    server = Server(1)
    server.follow(1)
    server.propose()
    server.apply(*server.raft.take())
    assert server.proposer.submissions.session == 1
    return server


def follower() -> Server:
    """One that follows server 1, and has its session."""
    server = Server(2)
    server.follow(1)
    server.propose()
    assert server.take_sent() == [Propose(OPENS_SESSION, NONCE, 0, b"")]
    server.apply(entries.encode_open_session(0, 2, NONCE))
    return server


def test_nothing_is_proposed_while_nobody_leads() -> None:
    server = Server(2)
    server.submit(b"a")
    server.proposer.receive(3, Proposals((Propose(9, 1, 0, b""),)))
    server.propose()
    server.follow(2)
    server.propose()
    assert [entries.decode(entry)[0] for entry in server.raft.take()] == [EntryKind.OPEN_SESSION]


def test_nothing_is_due_while_nobody_leads() -> None:
    """Or a node would be kept awake by a deadline that has passed and that it can do nothing about."""
    server = follower()
    server.submit(b"a")
    server.propose()
    server.follow(None)
    server.raft.now_us += 2 * RESEND_US
    assert server.deadline_us() is None
    assert not server.proposer.has_more
    server.follow(3)
    assert server.proposer.has_more


def test_a_session_is_asked_for_again_in_time() -> None:
    server = Server(2)
    server.follow(1)
    server.submit(b"a")
    server.propose()
    assert len(server.take_sent()) == 1
    assert server.deadline_us() == RESEND_US
    server.propose()
    assert server.take_sent() == []
    server.raft.now_us += RESEND_US
    server.propose()
    assert server.take_sent() == [Propose(OPENS_SESSION, NONCE, 0, b"")]
    server.proposer.connected(server.raft.leader_id)
    server.propose()
    assert len(server.take_sent()) == 1


def test_all_followers_get_a_batch_with_attachments_at_once() -> None:
    server = leader()
    server.submit(NEEDS_ATTACHMENTS + b"own")
    server.propose()
    assert [submit.waiting for submit in server.raft.submitted] == [{2, 3}]


def test_a_leader_puts_its_own_and_what_others_forward_into_the_log() -> None:
    server = leader()
    server.submit(b"own")
    server.apply(entries.encode_open_session(0, 2, NONCE))
    server.proposer.receive(2, Proposals((Propose(2, 1, 0, b"forwarded"),)))
    server.propose()
    (submit,) = server.raft.submitted
    assert submit.waiting == {2}, "it is told at once when this is committed"
    decoded = [entries.decode(entry) for entry in submit.entries]
    assert [(session, payload.read()) for _, _, session, _, _, payload in decoded] == [(2, b"forwarded"), (1, b"own")]


def test_a_leader_lets_small_proposals_gather_until_the_last_round_is_committed() -> None:
    server = leader()
    server.submit(b"first")
    server.propose()
    server.submit(b"second")
    server.propose()
    server.submit(b"third")
    server.propose()
    assert len(server.raft.submitted) == 1
    server.raft.take()
    server.propose()
    assert len(server.raft.take()) == 2


def test_a_round_overlaps_the_last_one_once_the_leader_has_been_idle_for_long_enough() -> None:
    server = leader()
    server.pacer.rested_at_us = 700
    for payload in (b"first", b"second", b"third"):
        server.submit(payload)
        server.propose()
    assert server.deadline_us() == 700
    server.raft.now_us = 700
    server.propose()
    assert [len(submit.entries) for submit in server.raft.submitted] == [1, 2]


@pytest.mark.parametrize(("flush_us", "rounds"), [(2_000, 2), (10_000, 1)])
def test_rounds_do_not_overlap_if_they_mostly_wait_for_the_disk(flush_us: int, rounds: int) -> None:
    server = leader()
    server.pacer.rested_at_us = 0
    server.pacer.round_took(12_000, flush_us)
    for payload in (b"first", b"second"):
        server.submit(payload)
        server.propose()
    assert len(server.raft.submitted) == rounds


def contended(round_us: int, *, forwarded: bool = False) -> Server:
    """A leader that has just committed a round of 10 bytes, during which a batch of 5 bytes arrived."""
    server = leader()
    server.apply(entries.encode_open_session(0, 2, NONCE))
    server.submit(b"first")
    if forwarded:
        server.proposer.receive(2, Proposals((Propose(2, 1, 0, b"other"),)))
    else:
        server.submit(b"other")
    server.propose()
    server.submit(b"later")
    server.propose()
    server.raft.now_us += round_us
    server.apply(*server.raft.take())
    server.propose()
    assert server.raft.take() == []
    return server


def test_a_round_waits_for_the_clients_of_the_last_one_to_join_those_that_came_meanwhile() -> None:
    server = contended(900)
    assert not server.proposer.is_batch_due(5)
    assert server.proposer.is_batch_due(10)
    server.submit(bytes(10))
    server.propose()
    assert len(server.raft.take()) == 2


@pytest.mark.parametrize(
    ("round_us", "forwarded", "wait_us"),
    [(900, False, 300), (900, True, 900), (90_000, False, 2_000), (90_000, True, 6_000)],
)
def test_a_round_waits_only_briefly(round_us: int, forwarded: bool, wait_us: int) -> None:
    server = contended(round_us, forwarded=forwarded)
    assert server.deadline_us() == round_us + wait_us
    server.raft.now_us += wait_us
    server.propose()
    assert len(server.raft.take()) == 1


def test_the_wait_starts_again_when_the_first_client_returns() -> None:
    server = contended(900)
    server.raft.now_us = 5_000  # The replies took long to send.
    for payload in (b"a", b"b"):
        server.submit(payload)
        server.propose()
        assert server.deadline_us() == 5_300
        server.raft.now_us += 100


def test_a_client_that_is_left_alone_never_waits_again_whatever_it_writes() -> None:
    server = contended(900)
    server.raft.now_us = server.deadline_us()
    server.propose()
    for size_bytes in (1, 1000, 2, 900, 3):
        server.raft.now_us += 900
        server.apply(*server.raft.take())
        server.propose()
        assert server.deadline_us() is None
        server.submit(bytes(size_bytes))
        server.propose()
        assert len(server.raft.submitted) == 1


def test_a_leader_does_not_hold_up_large_proposals() -> None:
    server = leader()
    server.submit(b"first")
    server.propose()
    server.submit(bytes(ROUND_BYTES_ENOUGH))
    server.propose()
    assert len(server.raft.submitted) == 2


def test_much_is_sent_in_several_messages() -> None:
    server = follower()
    for number in range(MESSAGE_COUNT + 1):
        server.submit(b"%d" % number)
    for _ in range(3):
        server.submit(bytes(MESSAGE_BYTES // 2))
    server.propose()
    assert [len(proposals.items) for _, proposals in server.sent] == [MESSAGE_COUNT, 2, 2]
    assert [item.sequence for item in server.take_sent()] == list(range(1, MESSAGE_COUNT + 5))


def test_batches_are_sent_again_when_nothing_comes_of_them() -> None:
    server = follower()
    server.submit(b"a")
    server.submit(b"b")
    server.propose()
    assert len(server.take_sent()) == 2
    server.raft.now_us = RESEND_US // 2
    server.apply(entries.encode_batch(0, 1, 1, 0, b"a"))
    assert server.deadline_us() == RESEND_US // 2 + RESEND_US, "something has come"
    server.raft.now_us = RESEND_US // 2 + RESEND_US
    server.propose()
    assert [item.sequence for item in server.take_sent()] == [2]


def follower_with_large_batch() -> Server:
    server = follower()
    server.submit(bytes(100_000))
    server.propose()
    server.take_sent()
    return server


def next_query(server: Server) -> ProposalQuery:
    server.raft.now_us += RESEND_US
    server.propose()
    [(_, query)] = server.sent
    server.sent.clear()
    assert isinstance(query, ProposalQuery)
    return query


def test_a_large_batch_is_sent_again_only_if_the_leader_lacks_it() -> None:
    server = follower_with_large_batch()
    for _ in range(10):
        server.proposer.receive_status(ProposalStatus(next_query(server).attempt, is_missing=False))
    for query in [next_query(server), next_query(server)]:
        server.proposer.receive_status(ProposalStatus(query.attempt, is_missing=True))
        server.propose()
    assert [item.sequence for item in server.take_sent()] == [1]


def test_a_large_batch_is_sent_again_to_a_leader_that_ignores_queries() -> None:
    server = follower_with_large_batch()
    for _ in range(5):
        next_query(server)
    server.raft.now_us += RESEND_US
    server.propose()
    assert [item.sequence for item in server.take_sent()] == [1]


@pytest.mark.parametrize(("reconnected", "expected"), [(3, ProposalQuery), (1, Proposals)])
def test_a_leader_that_was_silent_gets_copies_only_on_a_new_connection(reconnected: int, expected: type) -> None:
    server = follower_with_large_batch()
    server.follow(None)
    server.proposer.connected(reconnected)
    server.follow(1)
    server.propose()
    assert [type(message) for _, message in server.sent] == [expected]


def test_only_the_leader_tells_whether_a_batch_has_arrived() -> None:
    server = leader()
    query = ProposalQuery(session=9, sequence=1, attempt=4)
    server.proposer.receive_query(3, query)
    server.proposer.receive(3, Proposals((Propose(9, 1, 0, b"a"),)))
    server.proposer.receive_query(3, query)
    server.propose()
    server.proposer.receive_query(3, query)
    server.follow(2)
    server.proposer.receive_query(3, query)
    assert server.sent == [(3, ProposalStatus(4, is_missing)) for is_missing in (True, False, False)]


def test_batches_are_sent_again_to_the_next_leader_and_on_the_next_connection() -> None:
    server = follower()
    server.submit(b"a")
    server.propose()
    assert [item.sequence for item in server.take_sent()] == [1]
    server.follow(3)
    server.propose()
    assert [item.sequence for item in server.take_sent()] == [1]
    server.proposer.connected(server.raft.leader_id)
    server.propose()
    assert [item.sequence for item in server.take_sent()] == [1]


def test_a_gap_in_the_log_makes_its_sender_send_again() -> None:
    server = follower()
    server.submit(b"a")
    server.submit(b"b")
    server.propose()
    server.take_sent()
    server.apply(entries.encode_batch(0, 1, 2, 0, b"b"))
    assert server.proposer.has_more
    server.propose()
    assert [item.sequence for item in server.take_sent()] == [1, 2]


def test_a_leader_has_more_and_a_deadline_only_once_the_last_round_is_committed() -> None:
    server = leader()
    server.submit(b"in 1000 due")
    server.propose()
    server.apply(*server.raft.take())
    server.submit(b"first")
    server.propose()
    server.submit(b"second, which is longer")
    server.propose()
    assert not server.proposer.has_more
    assert server.deadline_us() == RESEND_US
    server.raft.take()
    assert server.proposer.has_more
    assert server.deadline_us() == 1000


def test_a_gap_of_another_server_is_its_own_matter() -> None:
    server = follower()
    server.submit(b"a")
    server.propose()
    server.apply(entries.encode_open_session(0, 3, 5), entries.encode_batch(0, 2, 2, 0, b"b"))
    assert not server.proposer.has_more


def test_proposals_wait_while_leadership_is_being_handed_over() -> None:
    server = leader()
    server.raft.transferring = True
    server.submit(b"a")
    server.propose()
    assert server.raft.take() == []
    server.raft.transferring = False
    server.propose()
    assert len(server.raft.take()) == 1


def test_a_session_that_another_run_took_over_is_opened_anew() -> None:
    server = follower()
    server.submit(b"a")
    server.propose()
    server.take_sent()
    server.apply(entries.encode_open_session(0, 2, NONCE + 1, 1))
    assert server.proposer.submissions.session == 0
    assert server.deadline_us() == 0, "at once"
    server.propose()
    assert server.take_sent() == [Propose(OPENS_SESSION, NONCE, 2, b"")]
    server.apply(entries.encode_open_session(0, 2, NONCE, 2))
    server.propose()
    assert server.take_sent() == [Propose(3, 1, 0, b"a")]


def restore(server: Server, session: SessionProgress | None) -> None:
    server.replica.sessions = {session.session: session} if session is not None else {}
    server.proposer.restored()


def test_a_session_that_a_snapshot_tells_of() -> None:
    server = Server(2)
    restore(server, SessionProgress(7, 2, NONCE))
    assert server.proposer.submissions.session == 7
    restore(server, SessionProgress(7, 2, NONCE))
    assert server.proposer.submissions.session == 7


def test_nothing_is_sent_again_that_a_snapshot_has_applied() -> None:
    server = follower()
    server.submit(b"a")
    server.propose()
    server.take_sent()
    restore(server, SessionProgress(server.proposer.submissions.session, 2, NONCE, sequence=1, results={1: 1}))
    assert server.told == {b"a": 1}
    server.raft.now_us += RESEND_US
    server.propose()
    assert server.sent == []
    assert server.deadline_us() is None


def test_a_session_of_an_earlier_run_in_a_snapshot() -> None:
    server = Server(2)
    restore(server, SessionProgress(7, 2, NONCE + 1))
    assert server.proposer.submissions.session == 0
    restore(server, None)
    assert server.proposer.submissions.session == 0


def test_a_session_that_was_opened_once_more_in_a_snapshot() -> None:
    """An earlier run's request came late, and this run's once more: the replicas wouldn't open it a third time."""
    server = follower()
    restore(server, SessionProgress(9, 2, NONCE))
    assert server.proposer.submissions.session == 9


def test_a_tick_is_proposed_when_something_is_due_and_nothing_else_is() -> None:
    server = leader()
    server.submit(b"in 1000 due")
    server.propose()
    server.apply(*server.raft.take())
    server.propose()
    assert server.deadline_us() == 1000
    server.raft.now_us = 999
    server.propose()
    assert server.raft.take() == []
    server.raft.now_us = 1001
    assert server.deadline_us() == 1001
    server.propose()
    (tick,) = server.raft.take()
    assert entries.decode(tick)[0] == EntryKind.TICK
    assert server.deadline_us() is None
    server.propose()
    assert server.raft.take() == []
    server.apply(tick)
    assert server.machine.items == [b"due"]


def test_a_new_leader_puts_the_time_into_the_log_if_anything_will_ever_be_due() -> None:
    server = leader()
    server.raft.current_term = 2
    server.follow(1)
    server.propose()
    assert server.raft.take() == []
    server.submit(b"in 1000 due")
    server.propose()
    server.apply(*server.raft.take())
    server.raft.current_term, server.raft.now_us = 3, 400
    server.follow(1)
    server.propose()
    (tick,) = server.raft.take()
    assert entries.decode(tick)[:2] == (EntryKind.TICK, 400)
    server.propose()
    assert server.raft.take() == []


def test_no_tick_where_a_batch_brings_the_time() -> None:
    server = leader()
    server.submit(b"in 1000 due")
    server.propose()
    server.apply(*server.raft.take())
    server.propose()
    server.raft.now_us = 1500
    server.submit(b"other")
    server.propose()
    assert [entries.decode(entry)[0] for entry in server.raft.take()] == [EntryKind.BATCH]


def test_what_is_due_first_decides_when_the_next_turn_is() -> None:
    server = leader()
    server.submit(b"in 5000000 later")
    server.propose()
    server.apply(*server.raft.take())
    server.submit(b"unanswered")
    server.propose()
    server.raft.take()
    server.propose()
    assert server.deadline_us() == RESEND_US
    server.raft.now_us = 4_000_000
    server.propose()
    assert server.deadline_us() == 5_000_000


def test_stamps_never_go_back() -> None:
    """Even where the log is ahead of this server's reading."""
    server = leader()
    server.apply(entries.encode_tick(5000))
    server.follow(1)
    server.submit(b"a")
    server.propose()
    assert [entries.stamp_of(entry) for entry in server.raft.take()] == [5000]


# Everything at once


class World(RuleBasedStateMachine):
    """Three servers, whose messages get lost, come twice, late and in any order; leaders, runs and snapshots change.

    What the leader puts into its log is committed later, or lost with the leadership. Servers learn of a new leader
    one by one. At the end everything is delivered, and then everything must be done.
    """

    def __init__(self) -> None:
        super().__init__()
        self.servers = {server_id: Server(server_id, nonce=server_id) for server_id in (1, 2, 3)}
        self.stretches = 3
        self.leader_id = 1
        self.committed: list[bytes] = []
        self.uncommitted: list[bytes] = []
        self.network: list[tuple[int, int, Proposals]] = []
        self.now_us = 0
        self.count = 0
        self.waiting: dict[bytes, int] = {}
        """Whose each batch is, if that run of the server goes on."""
        self.slow: set[bytes] = set()
        self.positions: dict[bytes, int] = {}
        """What anybody was told."""

    @initialize()
    def begin(self) -> None:
        for server in self.servers.values():
            server.follow(1)

    servers_ids = st.sampled_from([1, 2, 3])

    @rule(server_id=servers_ids, count=st.integers(1, 3), lane=st.sampled_from(Lane))
    def submit(self, server_id: int, count: int, lane: Lane) -> None:
        for _ in range(count):
            self.count += 1
            payload = b"%d" % self.count
            self.waiting[payload] = server_id
            if lane is Lane.SLOW:
                self.slow.add(payload)
            self.servers[server_id].submit(payload, lane)

    @rule(server_id=servers_ids)
    def turn(self, server_id: int) -> None:
        server = self.servers[server_id]
        server.raft.now_us = self.now_us
        server.propose()
        self.network += [(server_id, to, proposals) for to, proposals in server.sent]
        server.sent.clear()
        submitted = server.raft.take()
        if server_id == self.leader_id:
            self.uncommitted += submitted

    @precondition(lambda self: self.network)
    @rule(which=st.integers(0, 100), again=st.booleans())
    def deliver(self, which: int, *, again: bool) -> None:
        position = which % len(self.network)
        sender, to, proposals = self.network[position] if again else self.network.pop(position)
        self.servers[to].proposer.receive(sender, proposals)

    @precondition(lambda self: self.network)
    @rule(which=st.integers(0, 100))
    def lose(self, which: int) -> None:
        self.network.pop(which % len(self.network))

    @rule(microseconds=st.sampled_from([1, 1000, RESEND_US]))
    def wait(self, microseconds: int) -> None:
        self.now_us += microseconds

    @rule(count=st.integers(1, 5))
    def commit(self, count: int) -> None:
        self.committed += self.uncommitted[:count]
        del self.uncommitted[:count]

    @rule(server_id=servers_ids, count=st.integers(1, 5))
    def apply(self, server_id: int, count: int) -> None:
        server = self.servers[server_id]
        first = server.replica.applied_index
        server.apply(*self.committed[first : first + count])

    @rule(leader_id=servers_ids, kept=st.integers(0, 5))
    def elect(self, leader_id: int, kept: int) -> None:
        """The new leader has all that is committed, and some of the rest."""
        del self.uncommitted[kept:]
        self.leader_id = leader_id

    @rule(server_id=servers_ids, knows=st.booleans())
    def notice(self, server_id: int, *, knows: bool) -> None:
        server = self.servers[server_id]
        leader_id = self.leader_id if knows else None
        if leader_id != server_id or self.knows_term(server_id):
            server.follow(leader_id)

    def knows_term(self, server_id: int) -> bool:
        """Whoever leads has applied what was committed before; the fake Raft puts nothing else into its log."""
        server = self.servers[server_id]
        server.apply(*self.committed[server.replica.applied_index :])
        return True

    @rule(server_id=servers_ids)
    def reconnect(self, server_id: int) -> None:
        self.servers[server_id].proposer.connected(self.leader_id)

    @rule(server_id=servers_ids, source=servers_ids)
    def install(self, server_id: int, source: int) -> None:
        server, other = self.servers[server_id], self.servers[source]
        if server.replica.applied_index < other.replica.applied_index:
            restore = server.replica.begin_restore()
            for chunk in other.replica.snapshot():
                restore.feed(chunk)
            restore.finish()
            server.proposer.restored()

    @precondition(lambda self: self.stretches < 8)
    @rule(server_id=servers_ids)
    def restart(self, server_id: int) -> None:
        """Its messages don't outlive it: a new connection takes the place of the old one."""
        self.collect()
        self.stretches += 1
        self.waiting = {payload: owner for payload, owner in self.waiting.items() if owner != server_id}
        self.network = [message for message in self.network if message[0] != server_id]
        server = self.servers[server_id] = Server(server_id, nonce=self.stretches)
        server.raft.now_us = self.now_us
        for other in self.servers.values():
            # What it forwarded to leaders that have not put it into their logs is gone with their turns.
            if other is not server:
                self.turn(other.server_id)
        if self.leader_id != server_id:
            server.follow(self.leader_id)

    def collect(self) -> None:
        for server in self.servers.values():
            for payload, position in server.told.items():
                assert self.positions.setdefault(payload, position) == position

    @invariant()
    def nothing_is_applied_twice_and_what_was_told_is_true(self) -> None:
        self.collect()
        longest = max((server.machine.items for server in self.servers.values()), key=len)
        assert len(set(longest)) == len(longest)
        for server in self.servers.values():
            assert server.machine.items == longest[: len(server.machine.items)]
        for payload, position in self.positions.items():
            assert len(longest) < position or longest[position - 1] == payload

    def teardown(self) -> None:
        """In the end everything is done."""
        for server_id in self.servers:
            self.notice(server_id, knows=True)
        unfinished_slow = self.slow - self.positions.keys()  # Each of these needs a round of its own.
        for _ in range(8 + len(unfinished_slow)):
            self.wait(RESEND_US)
            for server_id in self.servers:
                self.turn(server_id)
            while self.network:
                self.deliver(0, again=False)
            self.turn(self.leader_id)
            self.commit(len(self.uncommitted))
            for server_id in self.servers:
                self.apply(server_id, len(self.committed))
        self.collect()
        assert set(self.waiting) <= set(self.positions)
        for server in self.servers.values():
            assert len(server.proposer.submissions) == 0


TestWorld = World.TestCase
TestWorld.settings = settings(max_examples=examples(60), stateful_step_count=60)


def test_a_server_that_was_no_member_for_a_while_gets_another_session() -> None:
    """The cluster has ended the one before, and would ignore what belongs to it."""
    server = follower()
    server.submit(b"a")
    server.propose()
    earlier = server.proposer.submissions.session
    assert [each.session for each in server.take_sent()] == [earlier]
    for members in ({1, 2, 3}, {1, 3}, {1, 3}, {1, 2, 3}):
        server.apply(Configuration(frozenset(members)).encode())
    server.propose()
    (asked,) = server.take_sent()
    server.apply(entries.encode_open_session(0, server.server_id, asked.sequence, asked.acknowledged))
    server.propose()
    (proposed,) = server.take_sent()
    assert proposed.session == server.proposer.submissions.session != earlier
    assert proposed.payload == b"a"


def test_nothing_is_due_while_proposals_are_paused() -> None:
    server = follower()
    server.submit(b"a")
    server.propose()
    assert server.deadline_us() is not None
    server.proposer.is_paused = True
    assert server.deadline_us() is None


def test_a_rested_leader_needs_no_timer_while_nothing_waits_behind_its_round():
    leader = Server(1)
    leader.pacer.rested_at_us = 0
    leader.follow(1)
    leader.submit(b"a")
    leader.propose()
    assert leader.raft.commit_index < leader.raft.log.last_index
    assert leader.appender.deadline_us(lambda: 0) == NEVER_US
