"""Random disks hang and servers fail. An operator stops every server that ``health --without`` says is dispensable."""

from __future__ import annotations

import pytest

from fileserver.client.operating import verdict
from fileserver.client.operating.survey import Row
from fileserver.config import Address
from fileserver.model.health.problems import HUNG_DISK_SECONDS, problems_of
from fileserver.model.health.status import MemberStatus, ServerStatus
from raftnode.disk_tasks.disk_timer import DiskTimer
from tests.stage5_evidence.simulation.scenarios.cluster import SECOND_US, Settings, SimulatedCluster
from tests.stage5_evidence.simulation.scenarios.requests import write
from tests.stage5_evidence.simulation.scenarios.seeds import run_seeds

HANG_US = 20 * SECOND_US
ROUNDS = 3
IN_THREADS = Settings(in_place_bytes_max=0)


def survey(cluster: SimulatedCluster) -> list[Row]:
    rows = []
    for server_id in cluster.ids:
        server = cluster.server(server_id)
        answers = server.up and server.ready_us < cluster.loop.now_us + SECOND_US
        status = ServerStatus.parse(server.backend.status()) if answers else "no answer"
        rows.append(Row(Address("host", server_id), status, server_id))
    return rows


def is_approved(cluster: SimulatedCluster, *without: int) -> bool:
    goal_index = verdict.goal_index_of(survey(cluster))
    # Clients keep writing. New entries tell even a follower with a hung disk what is committed.
    cluster.ask(cluster.leader() or cluster.up[0], write(b"file"))
    cluster.run_for(SECOND_US // 4)
    return not verdict.judge(survey(cluster), goal_index, without).obstacles


def set_flush_time(cluster: SimulatedCluster, servers: list[int], duration_us: int) -> None:
    for server in servers:
        disk = cluster.server(server).disk
        disk.flush_us_min = disk.flush_us_max = duration_us


def check_reports(cluster: SimulatedCluster, hung: list[int]) -> None:
    for row in survey(cluster):
        if row.answers:
            raft = cluster.raft(row.server_id)
            is_reported = any(problem.kind == "disk_hung" for problem in problems_of(row.status))
            if row.server_id not in hung:
                assert not is_reported, "a working disk is reported"
            elif raft.persisted_index < raft.commit_index:
                assert is_reported, "a hung disk isn't reported"


def stop_dispensable_servers(cluster: SimulatedCluster, hung: list[int]) -> None:
    candidates = cluster.rng.sample(cluster.up, len(cluster.up))
    candidates.sort(key=lambda server: server in hung)  # Stopping a hung server first would hide a wrong verdict.
    for server in candidates:
        if is_approved(cluster, server):
            cluster.crash(server)
            working = [each for each in cluster.up if each not in hung]
            ask = cluster.ask(cluster.rng.choice(working or cluster.up), write(b"file"))
            cluster.wait(lambda ask=ask: ask.is_done, 8 * SECOND_US, "a write after an approved stop")
            assert ask.replies[0].word == b"OK", "a write after an approved stop"


def maintain(cluster: SimulatedCluster) -> None:
    rng = cluster.rng
    for _ in range(ROUNDS):
        cluster.run_for(3 * SECOND_US)
        leader = cluster.wait_for_leader()
        cluster.change(leader)
        assert is_approved(cluster), "a false alarm"

        if rng.random() < 0.2:
            cluster.crash(rng.choice(cluster.others(leader)))
        hung = rng.sample(cluster.up, rng.choice((0, 1, 1, 1, 2)))
        set_flush_time(cluster, hung, HANG_US)
        cluster.ask(leader, write(b"file"))
        cluster.run_for(SECOND_US // 4)
        if rng.random() < 0.4:
            cluster.run_for((HUNG_DISK_SECONDS + 2) * SECOND_US)
            check_reports(cluster, hung)
        stop_dispensable_servers(cluster, hung)

        set_flush_time(cluster, hung, 1_000)
        done_us = max(cluster.server(each).calls_done_us for each in cluster.ids)
        cluster.run_for(max(done_us - cluster.loop.now_us, 0))
        cluster.restart(*cluster.others(*cluster.up))


@pytest.mark.parametrize("settings", [IN_THREADS, Settings(), Settings(servers=5, in_place_bytes_max=0)])
def test_writes_succeed_after_every_approved_stop(settings: Settings) -> None:
    run_seeds(maintain, settings)


def search(monkeypatch: pytest.MonkeyPatch) -> None:
    """Run seeds until one fails. The usual two may never hang the right disk at the right moment."""
    monkeypatch.setenv("SCENARIO_SEEDS", "50")
    monkeypatch.delenv("SCENARIO_SECONDS", raising=False)
    run_seeds(maintain, IN_THREADS)


def test_the_planted_bug_of_ignoring_what_is_saved_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(MemberStatus, "match_index", property(lambda _member: None))
    with pytest.raises(AssertionError, match="a write after an approved stop"):
        search(monkeypatch)


def test_the_planted_bug_of_ignoring_pending_flushes_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(DiskTimer, "waited_us", 0)
    with pytest.raises(AssertionError, match="a hung disk isn't reported"):
        search(monkeypatch)
