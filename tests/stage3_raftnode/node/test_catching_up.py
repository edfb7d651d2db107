"""Servers report that they are catching up until they have applied the log once, and estimate how long it takes."""

from __future__ import annotations

import attrs
import pytest
import trio
from trio.testing import MockClock

from raftnode.node.catching_up import ESTIMATE_AFTER_US, FAR_BEHIND, POLL_US, CatchingUp
from raftnode.node.trio_runtime import TrioRuntime, monotonic_us
from statemachine.interface.options import Options
from tests.stage3_raftnode.node.clusters import Server, numbered, open_cluster


@attrs.define(slots=True)
class FakeLog:
    last_index: int = 0


@attrs.define(slots=True)
class FakeRaft:
    """A follower that knows a leader."""

    leader_id: int | None = 1
    known_commit_index: int = 0
    committed_in_term: bool = False
    incoming: None = None
    log: FakeLog = attrs.Factory(FakeLog)


@attrs.define(slots=True)
class FakeReplica:
    applied_index: int = 0


def test_a_server_catches_up_once() -> None:
    raft, replica = FakeRaft(leader_id=None, known_commit_index=FAR_BEHIND + 100), FakeReplica()
    catching_up = CatchingUp(raft, replica)
    assert not catching_up.look(), "without a leader, that is the problem to report"
    raft.leader_id = 1
    assert catching_up.look()
    replica.applied_index = FAR_BEHIND
    assert catching_up.look(), "the last entries may be large"
    replica.applied_index = raft.known_commit_index
    assert not catching_up.look()
    raft.known_commit_index *= 2
    assert catching_up.look(), "until an entry of this term is committed, there may be more"
    replica.applied_index = raft.known_commit_index
    raft.committed_in_term = True
    assert not catching_up.look()
    raft.known_commit_index *= 2
    assert catching_up.is_far_behind
    assert not catching_up.look(), "falling behind under load is not catching up"


def test_a_leader_that_has_just_been_elected_catches_up_with_its_own_log() -> None:
    raft = FakeRaft(log=FakeLog(FAR_BEHIND + 1))
    assert CatchingUp(raft, FakeReplica()).look()


def test_the_time_left_is_estimated_from_the_progress() -> None:
    raft, replica = FakeRaft(known_commit_index=5 * FAR_BEHIND), FakeReplica(FAR_BEHIND)
    catching_up = CatchingUp(raft, replica)
    begun_us = 7_000_000
    took_us = 2 * ESTIMATE_AFTER_US
    assert catching_up.left_us(begun_us) == 0
    assert catching_up.left_us(begun_us + ESTIMATE_AFTER_US - 1) == 0, "it is too soon to tell"
    assert catching_up.left_us(begun_us + took_us) == took_us, "without progress, as long again"
    replica.applied_index += FAR_BEHIND
    assert catching_up.left_us(begun_us + took_us) == 3 * took_us
    replica.applied_index = raft.known_commit_index
    assert catching_up.left_us(begun_us + took_us) == 0


async def test_progress_is_observed_without_being_asked_for(autojump_clock: MockClock) -> None:
    raft, replica = FakeRaft(known_commit_index=2 * FAR_BEHIND, committed_in_term=True), FakeReplica()
    catching_up = CatchingUp(raft, replica)
    with trio.fail_after(100):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(catching_up.watch, TrioRuntime())
            await trio.sleep((POLL_US + ESTIMATE_AFTER_US) / 1e6)
            assert catching_up.left_us(monotonic_us()) == ESTIMATE_AFTER_US
            replica.applied_index = raft.known_commit_index  # Now `watch` ends by itself.


@pytest.mark.full
async def test_a_server_with_a_long_log_catches_up_when_it_starts(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    seen: list[bool] = []

    def look(server: Server) -> None:
        seen.append(server.node.catching_up.look())

    monkeypatch.setattr("raftnode.node.node.APPLY_SLICE_US", 0)  # A turn applies only a few entries.
    async with open_cluster(3) as cluster:
        leader = await cluster.wait_leader()
        await leader.append(*numbered(FAR_BEHIND + 100))
        await cluster.settle()
        follower = cluster.others(leader)[0]
        await follower.kill()
        monkeypatch.setattr(Server, "waiting_bytes", property(look))  # Read in every turn.
        await follower.start()
        await cluster.settle()
        assert any(seen)
        assert not follower.node.catching_up.look()


async def test_a_server_that_receives_a_snapshot_is_catching_up(autojump_clock: MockClock) -> None:
    """However few entries it lacks, and however long it has run, it can't serve before it has them."""
    raft = Options(snapshot_chunk_bytes=500)
    async with open_cluster(3, snapshot_log_bytes=2000, raft=raft) as cluster:
        leader = await cluster.wait_leader()
        follower = cluster.others(leader)[0]
        await cluster.settle()
        catching_up = follower.node.catching_up
        assert not catching_up.look()
        cluster.cut_off(follower)
        cluster.break_links(follower)
        for first in range(1, 300, 10):
            await leader.append(*numbered(10, b"meanwhile", first))
        cluster.network.set_delay(5000, 5000)
        cluster.network.heal_all()
        await cluster.until(lambda: follower.node.raft.incoming is not None)
        assert catching_up.look()
        begun_us = monotonic_us()
        assert catching_up.left_us(begun_us) == 0, "it is too soon to tell"
        assert catching_up.left_us(begun_us + ESTIMATE_AFTER_US) == ESTIMATE_AFTER_US
        await cluster.settle()
        assert follower.has_said("snapshot installed")
        assert not catching_up.look()
        assert catching_up.left_us(monotonic_us()) == 0
