"""Each read is called back once, after a barrier that began later than the read."""

from __future__ import annotations

from functools import partial

from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from raftnode.node.read_barriers import BATCH_PAUSE_US, BATCH_WAIT_US, ReadBarriers
from raftnode.sessions.submissions import Submission


def test_reads_share_a_barrier_and_wait_for_its_index():
    passed = []
    barriers = ReadBarriers()
    barriers.add(partial(passed.append, "one"))
    barriers.add(partial(passed.append, "two"))
    assert barriers.is_due
    number = barriers.begin(now_us=0)
    assert not barriers.is_due
    barriers.confirm(number, read_index=10)
    barriers.release(9)
    assert passed == []
    barriers.release(10)
    assert passed == ["one", "two"]
    assert len(barriers) == 0


def test_reads_behind_a_batch_pass_when_it_is_applied_and_later_ones_do_not():
    passed = []
    barriers, batch = ReadBarriers(), Submission(b"change", print)
    given_up = partial(passed.append, "given up")
    barriers.add(partial(passed.append, "early"))
    barriers.add(given_up)
    barriers.put_behind(batch, now_us=0)
    assert not barriers.is_due
    barriers.add(partial(passed.append, "late"))
    barriers.forget({given_up})
    barriers.give_up_late_batches(BATCH_WAIT_US - 1)
    barriers.release(10)
    assert (passed, len(barriers)) == ([], 2)
    batch.is_applied = True
    barriers.release(10)
    assert (passed, len(barriers)) == (["early"], 1)


def test_after_a_slow_batch_reads_ask_the_leader_for_a_while():
    passed = []
    barriers, slow = ReadBarriers(), Submission(b"change", print)
    barriers.add(partial(passed.append, "read"))
    barriers.put_behind(slow, now_us=0)
    barriers.give_up_late_batches(BATCH_WAIT_US)
    barriers.put_behind(Submission(b"next", print), BATCH_WAIT_US + BATCH_PAUSE_US - 1)
    barriers.confirm(barriers.begin(now_us=0), read_index=10)
    slow.is_applied = True
    barriers.release(10)
    assert passed == ["read"]
    barriers.add(partial(passed.append, "later"))
    barriers.put_behind(Submission(b"last", print), BATCH_WAIT_US + BATCH_PAUSE_US)
    assert not barriers.is_due


def test_a_later_read_needs_a_later_barrier():
    passed = []
    barriers = ReadBarriers()
    barriers.add(partial(passed.append, "early"))
    first = barriers.begin(now_us=0)
    barriers.add(partial(passed.append, "late"))
    assert not barriers.is_due, "one at a time under load"
    barriers.confirm(first, 0)
    barriers.release(100)
    assert passed == ["early"]
    barriers.confirm(barriers.begin(now_us=0), 0)
    barriers.release(100)
    assert passed == ["early", "late"]


def test_a_failed_barrier_is_requested_again_with_a_new_number():
    passed = []
    barriers = ReadBarriers()
    barriers.add(partial(passed.append, "early"))
    first = barriers.begin(now_us=0)
    barriers.add(partial(passed.append, "late"))
    barriers.fail(first)
    assert len(barriers) == 2
    second = barriers.begin(now_us=0)
    assert second != first
    barriers.confirm(first, 0)
    barriers.fail(first)
    barriers.release(100)
    assert passed == []
    barriers.confirm(second, 3)
    barriers.confirm(second, 3)
    barriers.fail(second)
    barriers.release(3)
    assert passed == ["early", "late"]


def test_withdrawn_reads_are_never_called_back():
    passed = []
    barriers = ReadBarriers()
    reads = {name: partial(passed.append, name) for name in "abcdef"}
    for name in "ab":
        barriers.add(reads[name])
    barriers.confirm(barriers.begin(now_us=0), 5)
    for name in "cd":
        barriers.add(reads[name])
    barriers.begin(now_us=0)
    for name in "ef":
        barriers.add(reads[name])
    barriers.forget({reads["a"], reads["c"], reads["d"], reads["e"]})
    assert len(barriers) == 2
    assert barriers.is_due, "no read waits for the current barrier"
    barriers.confirm(barriers.begin(now_us=0), 5)
    barriers.release(5)
    assert passed == ["b", "f"]


class AnyOrder(RuleBasedStateMachine):
    """Events in any order, with replies that come late, twice or never."""

    def __init__(self):
        super().__init__()
        self.barriers = ReadBarriers()
        self.passed = []
        self.added = 0
        self.covers = {}
        """For each barrier, the number of reads that had been added when it began."""
        self.confirmed = {}
        self.applied = 0

    @rule()
    def add(self):
        self.barriers.add(partial(self.passed.append, self.added))
        self.added += 1

    @precondition(lambda self: self.barriers.gathering)
    @rule()
    def begin(self):
        number = self.barriers.begin(now_us=0)
        assert number not in self.covers
        self.covers[number] = self.added

    @precondition(lambda self: self.covers)
    @rule(back=st.integers(0, 2), ahead=st.integers(0, 3))
    def confirm(self, back, ahead):
        number = max(len(self.covers) - back, 1)
        self.barriers.confirm(number, self.confirmed.setdefault(number, self.applied + ahead))

    @precondition(lambda self: self.covers)
    @rule(back=st.integers(0, 2))
    def fail(self, back):
        self.barriers.fail(max(len(self.covers) - back, 1))

    @rule(more=st.integers(0, 2))
    def apply(self, more):
        before = len(self.passed)
        self.applied += more
        self.barriers.release(self.applied)
        for read in self.passed[before:]:
            assert any(
                self.covers[number] > read and index <= self.applied for number, index in self.confirmed.items()
            ), "no barrier younger than the read is confirmed and applied"

    @invariant()
    def every_read_waits_or_has_passed(self):
        assert len(self.passed) + len(self.barriers) == self.added
        assert self.passed == sorted(set(self.passed))


TestAnyOrder = AnyOrder.TestCase
