"""What a leader appends of batches that arrive again, late, or with gaps."""

from __future__ import annotations

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from raftnode.network.proposals import Propose
from raftnode.sessions import entries
from raftnode.versions import ClusterVersion
from tests.stage3_raftnode.sessions.proposing import Server


class Leader(Server):
    """A leader whose log is committed and applied at once."""

    def __init__(self):
        super().__init__(1)
        self.follow(1)
        self.session = self.append(Propose(0, 99, 0, b""), sender=2)[0]

    def append(self, *proposals, sender=2, applies=True):
        """Return the indexes, or the sequence numbers, of what was appended."""
        appended = []
        for proposal in proposals:
            self.appender.add(sender, [proposal])
            self.appender.append(self.raft.now_us)
            for entry in self.raft.take():
                sequence = entries.decode(entry)[3]
                if applies:
                    self.apply(entry)
                appended.append(self.replica.applied_index if proposal.session == 0 else sequence)
        return appended

    def batches(self, *sequences, applies=False, session=None):
        session = session or self.session
        return self.append(*(Propose(session, sequence, 0, b"") for sequence in sequences), applies=applies)


def test_each_batch_is_appended_once():
    assert Leader().batches(1, 2, 2, 1, 3, 3) == [1, 2, 3]


def test_batches_behind_a_gap_wait_until_it_is_filled():
    leader = Leader()
    assert leader.batches(1, 3, 4) == [1]
    assert leader.batches(2, 3, 4) == [2, 3, 4]


def test_applied_batches_are_not_appended_again():
    leader = Leader()
    assert leader.batches(1, 2, 3, applies=True) == [1, 2, 3]
    leader.appender.begin_term()
    assert leader.batches(2, 3, 4) == [4]


def test_a_new_leader_appends_whatever_comes_first():
    """It can't know what its log has of the session; the replicas skip what leaves a gap there."""
    leader = Leader()
    assert leader.batches(1, 2) == [1, 2]
    leader.appender.begin_term()
    assert leader.batches(2, 3, 5) == [2, 3]


def test_batches_are_appended_again_after_a_replica_has_missed_one():
    leader = Leader()
    leader.appender.begin_term()
    assert leader.batches(5, 6) == [5, 6]
    leader.appender.expect_again(leader.session)
    leader.appender.expect_again(leader.session)
    assert leader.batches(4, 5, 6) == [4, 5, 6]


def test_sessions_do_not_mix():
    leader = Leader()
    (other,) = leader.append(Propose(0, 100, 0, b""), sender=3)
    assert leader.batches(1, 2) == [1, 2]
    assert leader.batches(1, 2, session=other) == [1, 2]
    leader.appender.expect_again(other)
    assert leader.batches(2, 3) == [3]


@given(st.lists(st.integers(1, 10)), st.integers(0, 5))
def test_what_a_leader_appends_has_no_gaps_and_nothing_twice(sequences, applied):
    leader = Leader()
    leader.batches(*range(1, applied + 1), applies=True)
    leader.appender.begin_term()
    log = leader.batches(*sequences)
    assert all(later == earlier + 1 for earlier, later in pairwise(log))
    assert all(sequence > applied for sequence in log)


def test_the_cluster_version_is_raised_once_in_a_term():
    leader, version = Leader(), ClusterVersion(2, "0.3.0")
    for _ in range(3):
        leader.appender.append_upgrade(version, leader.raft.now_us)
    assert [*map(entries.version_of, leader.raft.take())] == [version]
