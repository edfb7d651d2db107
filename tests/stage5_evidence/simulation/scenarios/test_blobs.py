"""Catching up on large content, and repairing it.

`SimulatedCluster.finish` checks that exactly the needed files are left.
"""

from __future__ import annotations

import errno

import attrs

from fileserver.host.blob_format import file_name
from fileserver.server.blobs.directory import DIRECTORY_NAME
from fileserver.server.blobs.messages import BUNDLE, Kind, decode
from lab.simulation.cluster.simulated_disk import Call
from raftnode.attachments import ApplicationMessage
from tests.stage5_evidence.simulation.scenarios.cluster import (
    NO_LOAD,
    SECOND_US,
    Settings,
    SimulatedCluster,
    unreliable,
)
from tests.stage5_evidence.simulation.scenarios.requests import delete, read, write
from tests.stage5_evidence.simulation.scenarios.seeds import scenario

SIZE = 140_000
SNAPSHOTS = Settings(snapshot_log_bytes=100_000, history_bytes=2_000)
SEALING = attrs.evolve(SNAPSHOTS, load=attrs.evolve(NO_LOAD, medium=1.0))


def write_large_files(cluster: SimulatedCluster, server: int) -> bytes:
    """Write so much that the file "0" is only in a blob, and return its content."""
    contents = [cluster.rng.randbytes(SIZE) for _ in range(5)]
    for number, content in enumerate(contents):
        cluster.change(server, write(b"%d" % number, content))
    cluster.run_for(SECOND_US)
    return contents[0]


def leave_behind(cluster: SimulatedCluster) -> tuple[int, int]:
    """Return the leader, and a server that is down and will need a snapshot."""
    leader = cluster.wait_for_leader()
    cluster.change(leader)
    cluster.crash(behind := cluster.rng.choice(cluster.others(leader)))
    cluster.run_for(2 * SECOND_US)
    write_large_files(cluster, leader)
    return leader, behind


@scenario(SNAPSHOTS)
def test_a_leader_that_has_yet_to_apply_a_delete_again_reports_no_damage(cluster: SimulatedCluster) -> None:
    """In most seeds its snapshot names the deleted content, and it commits nothing before that is installed."""
    leader, behind = leave_behind(cluster)
    files = cluster.server(leader).blob_files
    assert cluster.get(leader, delete(b"0"))[0].ok
    cluster.wait(lambda: len(files.names()) == 4, 30 * SECOND_US, "the deleted content is removed")
    cluster.crash(*cluster.others(behind))
    cluster.restart(leader, behind)
    cluster.change(behind)
    assert [cluster.server(each).blobs.writer.damage_count for each in (leader, behind)] == [0, 0]


@scenario(SNAPSHOTS)
def test_catching_up_goes_on_soon_after_many_lost_requests(cluster: SimulatedCluster) -> None:
    _, behind = leave_behind(cluster)
    cluster.network.lets_pass = lambda _sender, _to, message: not isinstance(message, ApplicationMessage)
    cluster.restart(behind)
    cluster.run_for(20 * SECOND_US)
    assert not cluster.server(behind).blob_files.names()
    cluster.network.lets_pass = None
    cluster.wait_until_equal(within_us=5 * SECOND_US)


@scenario(Settings(servers=1, snapshot_log_bytes=100_000))
def test_a_single_server_gets_over_a_failed_read(cluster: SimulatedCluster) -> None:
    server = cluster.server(only := cluster.wait_for_leader())
    content = write_large_files(cluster, only)
    server.blob_files.note_harm(min(server.store.sealer.table.ids()))
    server.disk.fail(Call.READ, errno.EIO, server.blob_files.names()[0])
    cluster.crash(only)
    cluster.restart(only)
    cluster.wait(lambda: server.blobs.writer.repair_count == 1, 5 * SECOND_US, "the file counts as repaired")
    assert cluster.get(only, read(b"0"))[0].content == content


@scenario(SNAPSHOTS)
def test_what_was_fetched_for_an_earlier_snapshot_is_removed_if_it_is_deleted_meanwhile(
    cluster: SimulatedCluster,
) -> None:
    leader, behind = leave_behind(cluster)
    files = cluster.server(behind).blob_files
    cluster.restart(behind)
    cluster.wait(lambda: any(name.endswith(".blob") for name in files.names()), 5 * SECOND_US, "a blob is fetched")
    cluster.crash(behind, power_cut=False)
    assert all(reply.ok for reply in cluster.get(leader, *(delete(b"%d" % number) for number in range(5))))
    cluster.run_for(10 * SECOND_US)
    for _ in range(8):
        cluster.change(leader, write(b"small", cluster.rng.randbytes(60_000)))
    cluster.restart(behind)
    cluster.wait_until_equal()
    cluster.wait(lambda: not files.names(), SECOND_US, "the fetched blobs are removed")


def leave_behind_sealed_files(cluster: SimulatedCluster) -> tuple[int, int]:
    """Return the leader, and a server that is down and will need a snapshot with many small blobs."""
    leader = cluster.wait_for_leader()
    cluster.change(leader)
    cluster.crash(behind := cluster.rng.choice(cluster.others(leader)))
    for number in range(20):
        cluster.change(leader, write(b"%d" % number, cluster.rng.randbytes(5_000)))
    files = cluster.server(leader).blob_files
    cluster.wait(lambda: len(files.names()) >= 15, 60 * SECOND_US, "the files are sealed")
    sealed_index = cluster.applied_index(leader)
    while cluster.raft(leader).log.first_index <= sealed_index:
        cluster.change(leader, write(b"hot", cluster.rng.randbytes(30_000)))
        cluster.run_for(SECOND_US // 2)
    return leader, behind


@scenario(SEALING)
def test_small_blobs_arrive_in_a_bundle_and_a_damaged_one_from_another_server(cluster: SimulatedCluster) -> None:
    leader, behind = leave_behind_sealed_files(cluster)
    (source,) = cluster.others(leader, behind)
    server = cluster.server(source)
    server.blob_files.note_harm(damaged := min(cluster.store(leader).sealer.table.ids()))
    server.disk.lose(server.directory / DIRECTORY_NAME / file_name(damaged))
    cluster.network.lets_pass = lambda sender, _to, it: sender != source or not is_request_for_blobs(it)
    server.blobs.cache.evict(damaged)
    traffic = cluster.count()
    cluster.restart(behind)
    cluster.wait_until_equal(within_us=10 * SECOND_US)
    requests = [decode(it) for sender, _, it in traffic.sent if sender == behind and is_request_for_blobs(it)]
    bundle, *singles = requests
    assert len(bundle.ids) >= 15
    assert {single.blob_id for single in singles} == {damaged}
    assert cluster.server(behind).blob_files.is_intact(damaged)
    cluster.network.lets_pass = None


def is_request_for_blobs(message: object) -> bool:
    return (
        isinstance(message, ApplicationMessage) and message.kind in (BUNDLE, Kind.REQUEST) and not message.strings[1:]
    )


@scenario(SEALING)
def test_catching_up_on_small_blobs_survives_lost_messages_and_a_power_cut(cluster: SimulatedCluster) -> None:
    _, behind = leave_behind_sealed_files(cluster)
    files = cluster.server(behind).blob_files
    cluster.set_link_quality(unreliable)
    cluster.restart(behind)
    cluster.wait(lambda: bool(files.names()), 60 * SECOND_US, "a blob is fetched")
    cluster.crash(behind, power_cut=True)
    cluster.restart(behind)
    cluster.wait_until_equal(within_us=60 * SECOND_US)
    assert len(files.names()) >= 15
