"""A leader whose saves take seconds, while those of the others don't. It hands over only if its disk is to blame."""

from __future__ import annotations

from fileserver.model.health.status import ServerStatus
from tests.stage5_evidence.simulation.scenarios.cluster import SECOND_US, Settings, SimulatedCluster
from tests.stage5_evidence.simulation.scenarios.requests import write
from tests.stage5_evidence.simulation.scenarios.seeds import scenario


def another_server_leads_within_seconds(cluster: SimulatedCluster) -> None:
    hanging = cluster.wait_for_leader()
    other = cluster.rng.choice(cluster.others(hanging))
    disk = cluster.server(hanging).disk
    disk.flush_us_min = disk.flush_us_max = 10 * SECOND_US
    cluster.ask(hanging, write(b"file"))
    cluster.wait_for_leader(among=cluster.others(hanging), within_us=3 * SECOND_US)
    for _ in range(20):
        cluster.change(other, within_us=SECOND_US)
    disk.flush_us_min, disk.flush_us_max = 100, 1_000
    left_us = max(cluster.server(hanging).calls_done_us - cluster.loop.now_us, 0)  # A call can make several flushes.
    cluster.wait_until_equal(within_us=left_us + 5 * SECOND_US)


@scenario(Settings(servers=5, request_timeout_us=60 * SECOND_US))
def test_another_server_leads_while_the_whole_server_waits(cluster: SimulatedCluster) -> None:
    another_server_leads_within_seconds(cluster)


@scenario(Settings(servers=5, request_timeout_us=60 * SECOND_US, in_place_bytes_max=0))
def test_another_server_leads_though_heartbeats_would_go_on(cluster: SimulatedCluster) -> None:
    another_server_leads_within_seconds(cluster)


@scenario(Settings(servers=5, request_timeout_us=60 * SECOND_US, in_place_bytes_max=0))
def test_another_server_leads_if_the_disk_of_a_busy_leader_hangs(cluster: SimulatedCluster) -> None:
    busy = cluster.server(cluster.wait_for_leader())
    busy.thread_delay_us = SECOND_US // 10
    another_server_leads_within_seconds(cluster)


@scenario(Settings(in_place_bytes_max=0))
def test_a_leader_stays_while_its_threads_wait_for_a_cpu(cluster: SimulatedCluster) -> None:
    leader = cluster.wait_for_leader()
    term = cluster.raft(leader).current_term
    busy = cluster.server(leader)
    busy.thread_delay_us = 4 * SECOND_US
    for _ in range(40):
        cluster.change(cluster.rng.choice(cluster.ids), within_us=SECOND_US)
        cluster.run_for(SECOND_US // 4)
        assert ServerStatus.parse(busy.backend.status()).disk_wait_seconds < 1
    assert cluster.raft(leader).persisted_index < cluster.raft(leader).commit_index
    assert (cluster.leader(), cluster.raft(leader).current_term) == (leader, term)
    busy.thread_delay_us = 0
