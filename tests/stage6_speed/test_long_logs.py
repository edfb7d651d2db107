"""A round of replication must not take more work when there are more log entries in memory."""

from __future__ import annotations

from collections.abc import Callable
from statistics import median

import pytest

from statemachine.interface.events import Submit
from statemachine.interface.messages import AppendEntries
from tests.stage2_statemachine import states
from tests.stage2_statemachine.states import accept, receive, save_all, saved, step
from tests.stage6_speed.counting import lines_run, peak_bytes

pytestmark = pytest.mark.quick

SHORT, LONG = 10, 100_000
RATIO_MAX = 2
ROUNDS = 9
TERM = 4


class Entry(bytes):
    """An entry whose size takes a line of Python, so that ``sum(map(len, entries))`` counts as work."""

    __slots__ = ()

    def __len__(self) -> int:
        return super().__len__()


def _leaders_round(entries: int) -> Callable[[], None]:
    raft = states.leader(term=TERM)
    saved(raft, step(raft, Submit((Entry(b"entry"),) * entries)))
    accept(raft, 2, 3)
    save_all(raft)

    def take_round() -> None:
        saved(raft, step(raft, Submit((b"one more",))))
        accept(raft, 2, 3)
        raft.ready()
        assert raft.commit_index == raft.log.last_index

    return take_round


def _followers_round(entries: int) -> Callable[[], None]:
    raft = states.follower((TERM,), term=TERM)

    def take_round(more: int = 1) -> None:
        last_index, committed = raft.log.last_index, raft.commit_index
        message = AppendEntries(TERM, 2, last_index, TERM, TERM, (Entry(b"entry"),) * more, last_index, 0)
        saved(raft, receive(raft, 2, message))
        assert raft.commit_index > committed

    take_round(entries)
    return take_round


@pytest.mark.parametrize("rounds_of", [_leaders_round, _followers_round])
@pytest.mark.parametrize("count", [lines_run, peak_bytes])
def test_a_round_takes_no_more_work_with_a_long_log(
    rounds_of: Callable[[int], Callable[[], None]], count: Callable[[Callable[[], None]], int]
) -> None:
    """Compare medians, because a growing list is reallocated now and then."""
    short, long = (median(map(count, [rounds_of(entries)] * ROUNDS)) for entries in (SHORT, LONG))
    assert long < RATIO_MAX * short
