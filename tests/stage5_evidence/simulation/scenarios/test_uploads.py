"""The blobs of uploads, which travel beside the log. The simulator checks that no entry is saved before its blobs."""

from __future__ import annotations

import attrs
import pytest

from fileserver.host.blob_format import file_name
from fileserver.server.blobs.directory import DIRECTORY_NAME
from fileserver.server.blobs.fetch_queue import FETCHERS
from fileserver.server.blobs.messages import Step, decode
from raftnode.attachments import NEEDS_ATTACHMENTS
from raftnode.network.proposals import Proposals
from raftnode.sessions.entries import needs_attachments
from statemachine.interface.messages import AppendEntries
from tests.stage5_evidence.simulation.scenarios.cluster import (
    MILLISECOND_US,
    SECOND_US,
    LetsPass,
    Settings,
    SimulatedCluster,
    near,
)
from tests.stage5_evidence.simulation.scenarios.requests import append, delete, read, write
from tests.stage5_evidence.simulation.scenarios.seeds import scenario
from tests.support.simulation.uploads import NEAR, SIZE, Trickle, blobs_of, fill_disk, is_content, roles, upload


def without_content_for(*servers: int) -> LetsPass:
    return lambda _sender, to, message: to not in servers or not is_content(message)


def completes_upload(message) -> bool:
    if isinstance(message, Proposals):
        return any(item.payload.startswith(NEEDS_ATTACHMENTS) for item in message.items)
    return isinstance(message, AppendEntries) and any(map(needs_attachments, message.entries))


@scenario(NEAR)
def test_content_reaches_each_server_once_and_stays_out_of_the_log(cluster: SimulatedCluster) -> None:
    _, origin, _ = roles(cluster)
    traffic = cluster.count()
    cluster.change(origin, upload(cluster))
    cluster.wait_until_equal()
    assert sum(traffic.bytes_to.values()) < 2 * SIZE + 20_000
    assert all(cluster.raft(each).log.memory_bytes < 2_000 for each in cluster.ids)
    assert [len(blobs_of(cluster, each)) for each in cluster.ids] == [1, 1, 1]


@scenario(NEAR)
def test_no_change_waits_for_a_blob_that_one_follower_lacks(cluster: SimulatedCluster) -> None:
    leader, lacking, _ = roles(cluster)
    term = cluster.raft(leader).current_term
    cluster.network.lets_pass = without_content_for(lacking)
    for number in range(3):
        cluster.change(leader, upload(cluster, b"%d" % number), within_us=200 * MILLISECOND_US)
        cluster.change(leader, within_us=50 * MILLISECOND_US)
    traffic = cluster.count()
    cluster.run_for(5 * SECOND_US)
    assert not cluster.store(lacking).lookup(b"0")
    assert not any(completes_upload(message) for _, _, message in traffic.sent), "held entries aren't sent again"
    assert (cluster.raft(lacking).leader_id, cluster.raft(leader).current_term) == (leader, term)
    cluster.network.lets_pass = None
    cluster.wait_until_equal()


@scenario(NEAR)
def test_an_entry_does_not_wait_long_for_a_follower_that_once_answered_late(cluster: SimulatedCluster) -> None:
    leader, lacking, late = roles(cluster)
    cluster.pause(late, 10 * SECOND_US)
    for name, lost_ms, pause_us in (b"first", 1500, 10 * SECOND_US), (b"second", cluster.rng.choice((1500, 3500)), 0):
        # The leader seems silent, so the other follower is asked. Its first answer is late, and the others are lost.
        cluster.network.lets_pass = without_content_for(lacking)
        ask = cluster.ask(leader, upload(cluster, name))
        cluster.run_for(lost_ms * MILLISECOND_US)
        cluster.network.lets_pass = None
        cluster.finish_asks(ask)
        cluster.run_for(pause_us)
        cluster.wait_until_equal(within_us=2 * SECOND_US)


@scenario(NEAR)
def test_a_blob_that_only_a_slow_follower_can_send_arrives_within_seconds(cluster: SimulatedCluster) -> None:
    leader, lacking, slow = roles(cluster)
    loop = cluster.simulation.environment.loop

    def deliver(message) -> None:
        cluster.network.lets_pass = None
        cluster.send(slow, lacking, message)
        cluster.network.lets_pass = lets_pass

    def lets_pass(sender: int, to: int, message) -> bool:
        if to != lacking or not is_content(message):
            return True
        if sender == slow:
            loop.at(loop.now_us + 1500 * MILLISECOND_US, lambda: deliver(message))
        return False

    cluster.network.lets_pass = lets_pass
    cluster.change(leader, upload(cluster))
    cluster.wait_until_equal(within_us=6 * SECOND_US)
    cluster.run_for(2 * SECOND_US)
    cluster.network.lets_pass = None


@scenario(NEAR)
def test_repairs_that_wait_for_a_silent_server_do_not_hold_up_an_upload(cluster: SimulatedCluster) -> None:
    leader, damaged, silent = roles(cluster)
    for number in range(2 * FETCHERS):
        cluster.change(leader, upload(cluster, b"%d" % number))
    cluster.wait_until_equal()
    server = cluster.server(damaged)
    lost = server.store.sealer.table.ids()
    cluster.crash(damaged, power_cut=False)
    for blob_id in lost:
        server.blob_files.note_harm(blob_id)
        server.disk.lose(server.directory / DIRECTORY_NAME / file_name(blob_id))

    def lets_pass(_sender: int, to: int, message) -> bool:
        return not is_content(message) or (to != silent and decode(message).blob_id not in lost)

    cluster.network.lets_pass = lets_pass
    cluster.restart(damaged)
    cluster.wait(lambda: len(server.blobs.states.damaged) == len(lost), 30 * SECOND_US, "the damage is found")
    for _ in range(10):
        cluster.change(leader, upload(cluster), within_us=400 * MILLISECOND_US)
        cluster.run_for(200 * MILLISECOND_US)
    cluster.network.lets_pass = None
    cluster.wait(lambda: not server.blobs.states.damaged, 30 * SECOND_US, "the damage is repaired")


@scenario(NEAR)
def test_an_upload_that_no_majority_gets_is_not_applied_and_holds_up_nobody(cluster: SimulatedCluster) -> None:
    leader, *followers = roles(cluster)
    cluster.network.lets_pass = without_content_for(*followers)
    ask = cluster.ask(leader, upload(cluster))
    for server in cluster.ids:
        cluster.run_for(SECOND_US)
        cluster.change(server, within_us=50 * MILLISECOND_US)
    cluster.finish_asks(ask, within_us=14 * SECOND_US)
    assert ask.reply.line.startswith(b"ERR_INTERNAL not applied")
    cluster.wait(lambda: not blobs_of(cluster, leader), 5 * SECOND_US, "the blob is removed")


@scenario(NEAR)
def test_an_upload_needs_only_the_connections_of_the_leader(cluster: SimulatedCluster) -> None:
    leader, origin, *others = roles(cluster)
    cluster.split([leader, origin], [leader, *others])
    cluster.change(origin, upload(cluster), within_us=200 * MILLISECOND_US)
    cluster.wait_until_equal(within_us=300 * MILLISECOND_US)


@scenario(NEAR)
def test_a_new_leader_fetches_what_the_last_majority_has(cluster: SimulatedCluster) -> None:
    leader, origin, lacking = roles(cluster)
    no_content = without_content_for(lacking)
    cluster.network.lets_pass = lambda *sent: no_content(*sent) and not completes_upload(sent[2])
    ask = cluster.ask(origin, upload(cluster))
    cluster.run_for(300 * MILLISECOND_US)
    cluster.crash(leader)
    cluster.only_candidate(lacking)
    cluster.wait(lambda: cluster.server(lacking).is_leader, 10 * SECOND_US, "the server without the blob is elected")
    cluster.finish_asks(
        ask, cluster.ask(origin, write(b"later", cluster.rng.randbytes(20))), within_us=500 * MILLISECOND_US
    )
    assert ask.ok
    assert blobs_of(cluster, lacking) == blobs_of(cluster, origin)


@scenario(Settings(servers=5, link_quality=near))
def test_servers_that_hold_an_entry_can_elect_another_leader(cluster: SimulatedCluster) -> None:
    """Only one of the survivors has the blob, and it can't send it."""
    leader, dying, holder, *lacking = roles(cluster)
    cluster.network.lets_pass = without_content_for(*lacking)
    cluster.change(leader, upload(cluster))
    cluster.crash(leader, dying)
    cluster.wait(lambda: cluster.server(holder).is_leader, 10 * SECOND_US, "the server with the entry is elected")
    cluster.network.lets_pass = None
    assert len(cluster.get(lacking[0], read(b"large"))[0].content) == SIZE


@pytest.mark.quick
@scenario(NEAR)
def test_content_that_is_lost_before_it_is_committed_stops_no_other_change(cluster: SimulatedCluster) -> None:
    leader, origin, other = roles(cluster)
    no_content = without_content_for(other)
    cluster.network.lets_pass = lambda sender, to, message: (
        no_content(sender, to, message) and not (to == origin and completes_upload(message))
    )
    cluster.ask(origin, upload(cluster))
    cluster.run_for(300 * MILLISECOND_US)
    cluster.crash(origin, leader)
    server = cluster.server(leader)
    (blob_id,) = server.blobs.states.saved
    server.blob_files.note_harm(blob_id)
    server.disk.lose(server.directory / "content" / blobs_of(cluster, leader)[0])
    cluster.restart(leader)
    cluster.network.lets_pass = None
    cluster.change(other)
    cluster.wait(lambda: bool(server.blobs.states.damaged), 25 * SECOND_US, "the loss is reported")
    cluster.restart(origin)
    cluster.wait(lambda: len(blobs_of(cluster, other)) == 1, 25 * SECOND_US, "the last copy is found")


@scenario(NEAR)
def test_a_follower_without_room_keeps_serving_and_fetches_later(cluster: SimulatedCluster) -> None:
    leader, full, _ = roles(cluster)
    server = cluster.server(full)
    server.disk.space_bytes, server.blob_files.has_been_full = server.disk.used_bytes() + 1_000, True
    content = cluster.rng.randbytes(SIZE)
    cluster.change(leader, write(b"large", content))
    assert cluster.get(full, read(b"large"), within_us=2 * SECOND_US)[0].content == content
    assert cluster.get(full, upload(cluster, b"other"))[0].line.startswith(b"ERR_INTERNAL not applied: no room")
    assert cluster.get(full, delete(b"file"))[0].ok
    cluster.crash(full)
    server.disk.space_bytes = None
    cluster.restart(full)
    cluster.wait(lambda: blobs_of(cluster, full) == blobs_of(cluster, leader), 25 * SECOND_US, "the blob is fetched")


@scenario(NEAR)
def test_disks_that_are_erased_in_turn_lose_nothing(cluster: SimulatedCluster) -> None:
    """A server with an empty disk gets all entries in one message, and must not count as caught up for that."""
    contents = {b"%d" % number: cluster.rng.randbytes(SIZE) for number in range(3)}
    for erased, (name, content) in zip(roles(cluster), contents.items(), strict=True):
        cluster.change(erased, write(name, content))
        cluster.wait_until_equal()
        cluster.crash(erased)
        cluster.server(erased).exchange_disk()
        cluster.restart(erased)
        raft = cluster.raft(erased)
        cluster.wait(lambda raft=raft: not raft.may_have_forgotten, 10 * SECOND_US, "its vote counts again")
    assert {name: cluster.get(1, read(name))[0].content for name in contents} == contents


@scenario(Settings(link_quality=near, snapshot_log_bytes=100_000, history_bytes=2_000))
def test_a_snapshot_does_not_wait_for_a_blob_that_died_with_its_server(cluster: SimulatedCluster) -> None:
    leader, origin, behind = roles(cluster)
    cluster.network.lets_pass = lambda _sender, _to, message: getattr(message, "kind", None) != Step.SPREAD
    cluster.crash(behind)
    cluster.ask(origin, upload(cluster))
    cluster.run_for(2 * SECOND_US)
    for _ in range(8):
        cluster.change(leader, write(b"small", cluster.rng.randbytes(60_000)))
    cluster.crash(origin)
    cluster.restart(behind)
    cluster.change(behind)
    cluster.run_for(25 * SECOND_US)
    assert cluster.store(behind).stagings.promised
    assert [cluster.server(each).blobs.writer.damage_count for each in (leader, behind)] == [0, 0]


@scenario(NEAR)
def test_a_server_that_hangs_does_not_slow_down_another_that_catches_up(cluster: SimulatedCluster) -> None:
    """Most of the blobs that the entries name have been freed, and all changes wait for this server."""
    leader, behind, hanging = roles(cluster)
    cluster.disconnect(behind)
    for _ in range(20):
        cluster.change(leader, upload(cluster))
    cluster.run_for(10 * SECOND_US)
    cluster.network.lets_pass = lambda sender, *_: sender != hanging
    cluster.connect(behind)
    cluster.wait_until_equal([leader, behind], within_us=1500 * MILLISECOND_US)


@scenario(NEAR)
def test_a_full_server_reads_more_than_it_can_keep_in_memory(cluster: SimulatedCluster) -> None:
    leader, full, _ = roles(cluster)
    fill_disk(cluster, full)
    contents = {b"%d" % number: cluster.rng.randbytes(SIZE) for number in range(3)}
    for name, content in contents.items():
        cluster.change(leader, write(name, content))
        cluster.run_for(SECOND_US)
    assert {name: cluster.get(full, read(name))[0].content for name in contents} == contents


@scenario(NEAR)
def test_a_full_follower_and_a_death_during_an_upload_stop_no_other_change(cluster: SimulatedCluster) -> None:
    leader, full, dying = roles(cluster)
    fill_disk(cluster, full)
    cluster.network.lets_pass = lambda _sender, to, message: to != dying or not completes_upload(message)
    ask = cluster.ask(leader, upload(cluster))
    cluster.run_for(100 * MILLISECOND_US)
    cluster.crash(dying)
    assert cluster.get(full, delete(b"file"), within_us=2 * SECOND_US)[0].ok
    assert ask.ok


@scenario(NEAR)
def test_the_last_server_with_all_content_is_not_removed(cluster: SimulatedCluster) -> None:
    leader, full, _ = roles(cluster)
    fill_disk(cluster, full)
    for number in range(3):
        cluster.change(leader, upload(cluster, b"%d" % number))
    cluster.run_for(SECOND_US)
    why_not = cluster.server(leader).node.disk_space.why_attachments_would_be_lost
    assert why_not({leader, full}) is None
    cluster.server(full).disk.space_bytes = None
    cluster.wait(lambda: why_not({full}) is None, 25 * SECOND_US, "the server has everything")
    assert blobs_of(cluster, full) == blobs_of(cluster, leader)


@scenario(NEAR)
def test_a_dead_or_starting_server_does_not_count_as_having_the_content(cluster: SimulatedCluster) -> None:
    leader, full, dead = roles(cluster)
    fill_disk(cluster, full)
    for number in range(3):  # The first snapshot frees a log segment, which can leave room for two blobs.
        cluster.change(leader, upload(cluster, b"%d" % number))
    cluster.run_for(SECOND_US)
    assert len(blobs_of(cluster, full)) < len(blobs_of(cluster, leader))
    why_not = cluster.server(leader).node.disk_space.why_attachments_would_be_lost
    assert why_not({full, dead}) is None
    cluster.crash(dead)
    cluster.run_for(SECOND_US)
    assert why_not({full, dead}) is not None
    assert why_not({leader, full}) is None
    cluster.restart(dead)
    cluster.wait(lambda: why_not({full, dead}) is None, 5 * SECOND_US, "the server is back")

    cluster.network.lets_pass = without_content_for(full)
    cluster.crash(full)
    cluster.server(full).disk.space_bytes = None
    cluster.restart(full)
    for _ in range(1000):
        cluster.run_for(MILLISECOND_US // 2)
        assert why_not({full}) is not None


@scenario(Settings(servers=1, history_bytes=300_000))
def test_a_longer_history_does_not_miss_what_the_shorter_one_has_freed(cluster: SimulatedCluster) -> None:
    server = cluster.server(only := cluster.wait_for_leader())
    for _ in range(2):  # The first blob comes from the log.
        cluster.change(only, append(b"log", cluster.rng.randbytes(100_000)))
    for _ in range(6):
        cluster.change(only, upload(cluster))
    cluster.run_for(10 * SECOND_US)
    cluster.crash(only)
    cluster.simulation.consistency.past.limits_vary = True
    server.options = attrs.evolve(server.options, history_bytes=64 << 20)
    cluster.restart(only)
    cluster.run_for(30 * SECOND_US)
    assert server.blobs.writer.damage_count == 0


@pytest.mark.full
@scenario(NEAR)
def test_a_slow_upload_neither_times_out_nor_is_sent_twice(cluster: SimulatedCluster) -> None:
    leader, follower, _ = roles(cluster)
    for origin, pause_seconds in (leader, 6), (follower, 1):
        trickle = Trickle(cluster)
        ask = cluster.ask(origin, upload(cluster))
        trickle.flow(18, pause_seconds)  # Beyond `request_timeout`, but before the simulator expires a staging.
        trickle.finish()
        cluster.finish_asks(ask)
        assert ask.ok
        receivers = [to for _, to, _ in trickle.held]
        assert len(receivers) == len(set(receivers))
        cluster.wait_until_equal()


@scenario(NEAR)
def test_a_slow_upload_fails_once_it_stalls(cluster: SimulatedCluster) -> None:
    leader, *_ = roles(cluster)
    trickle = Trickle(cluster)
    ask = cluster.ask(leader, upload(cluster))
    trickle.flow(3)
    cluster.finish_asks(ask, within_us=18 * SECOND_US)
    assert ask.reply.line.startswith(b"ERR_INTERNAL not applied")
    cluster.network.lets_pass = None


@scenario(NEAR)
def test_content_is_requested_again_soon_after_its_connection_breaks(cluster: SimulatedCluster) -> None:
    leader, origin, _ = roles(cluster)
    trickle = Trickle(cluster)
    ask = cluster.ask(origin, upload(cluster))
    trickle.flow(3)
    cluster.server(leader).node.inbox.inflows[origin].interrupted()
    cluster.network.lets_pass = None
    cluster.finish_asks(ask, within_us=3 * SECOND_US)
    assert ask.ok


@scenario(NEAR)
def test_a_slow_upload_leaves_its_server_once_and_counts_as_its_backlog(cluster: SimulatedCluster) -> None:
    leader, origin, _ = roles(cluster)
    distributor = cluster.server(origin).blobs.distributor
    trickle = Trickle(cluster)
    ask = cluster.ask(origin, upload(cluster))
    trickle.flow(12)  # Each server looks for the blobs that it lacks meanwhile.
    assert [to for _, to, _ in trickle.held] == [leader]
    assert distributor.replicating_bytes == SIZE
    trickle.finish()
    cluster.finish_asks(ask)
    assert ask.ok
    assert distributor.replicating_bytes == 0
