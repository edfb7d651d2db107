"""The servers of a cluster change while it runs and clients use it."""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Callable
from urllib.request import urlopen

import attrs
import pytest
import trio

from fileserver.client import Client
from fileserver.client.access.members import MemberChange
from fileserver.config import load_config
from fileserver.local_cluster.resizing import change_members
from tests.support.clusters import MakeCluster, ProcessCluster, eventually, run_program
from tests.support.mounts import until
from tests.support.operations.members import change, pairs, voters_are
from tests.support.programs import invoke
from tests.support.steady_work import more_than, steady_work


@pytest.mark.slow
async def test_a_cluster_moves_to_other_servers_without_a_client_noticing(make_cluster: MakeCluster) -> None:
    """It grows from three servers to five, then shrinks to a different three. The leader is killed halfway through."""
    cluster = make_cluster(3)
    await cluster.start()
    with steady_work(cluster, servers=3) as counts:
        said = change(cluster, (1, 2, 3), "add", *pairs(cluster, 4, 5))
        assert "with votes of 1, 2, 3, 4, 5, the cluster survives the failure of 2 servers" in said
        cluster.launch(4, 5)
        leader = await cluster.leader()
        cluster.kill(leader)
        others = tuple(sorted({1, 2, 3} - {leader}))
        await eventually("all five vote", voters_are(cluster, others[0], 1, 2, 3, 4, 5))
        cluster.launch(leader)
        await cluster.leader()
        before = sum(counts)
        for server in (1, 2):
            cluster.expect_end(server)
        change(cluster, (3, 4, 5), "remove", "1", "2")
        assert [await cluster.exit_status(server) for server in (1, 2)] == [0, 0]
        await eventually("three vote", voters_are(cluster, 3, 3, 4, 5))
        await eventually("clients go on", lambda: more_than(counts, before + 20))
    await cluster.same_everywhere()
    with Client([f"127.0.0.1:{cluster.port(5)}"]) as client:
        assert [int(client.read(f"counter-{number}").content) for number in range(3)] == counts


def add_third_server(
    cluster: ProcessCluster, monkeypatch: pytest.MonkeyPatch, meanwhile: Callable[[], object]
) -> subprocess.CompletedProcess[bytes]:
    """Run ``members add``, and let something happen after it has looked at the members."""
    add = MemberChange.add

    def add_late(*arguments, **options) -> None:
        meanwhile()
        add(*arguments, **options)

    monkeypatch.setattr(MemberChange, "add", add_late)
    command = "--servers", f"127.0.0.1:{cluster.port(1)}", "members", "add", *pairs(cluster, 3)
    return invoke("fs", *command)


async def test_a_promotion_does_not_refuse_the_next_addition(
    make_cluster: MakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = make_cluster(1)
    await cluster.start()
    change(cluster, (1,), "add", *pairs(cluster, 2))

    def promote() -> None:
        cluster.launch(2)
        with Client(f"127.0.0.1:{cluster.port(1)}") as client:
            until(lambda: all(each["voter"] for each in client.status()["servers"]), 60)

    done = add_third_server(cluster, monkeypatch, promote)
    assert done.returncode == 0, done.stderr
    assert [each["id"] for each in (await cluster.status(1))["servers"] if each["wanted"]] == [1, 2, 3]


async def test_an_addition_does_not_undo_a_concurrent_removal(
    make_cluster: MakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = make_cluster(1)
    await cluster.start()
    change(cluster, (1,), "add", *pairs(cluster, 2))
    done = add_third_server(cluster, monkeypatch, lambda: change(cluster, (1,), "remove", "2"))
    assert done.returncode == 4
    assert b"the members have been changed at the same time" in done.stderr
    assert [each["id"] for each in (await cluster.status(1))["servers"]] == [1]


async def test_a_removed_server_stops_again_when_it_is_started(make_cluster: MakeCluster) -> None:
    """Its log may end with the members that don't include it, and then the others know no later change."""
    cluster = make_cluster(3)
    await cluster.start()
    cluster.expect_end(3)
    change(cluster, (1, 2), "remove", "3")
    assert await cluster.exit_status(3) == 0
    cluster.launch(3)
    assert await cluster.exit_status(3) == 0


async def test_start_cluster_repeats_a_change_that_is_refused_for_a_moment(make_cluster: MakeCluster) -> None:
    """A leader that hasn't heard of another server lately doesn't let the cluster depend on it."""
    cluster = make_cluster(3)
    leader = await cluster.start()
    slow, removed = {1, 2, 3} - {leader}
    cluster.expect_end(removed)
    cluster.pause(slow)

    async def seems_down() -> bool:
        status = await cluster.status(leader)
        return status is not None and not status["servers"][slow - 1]["alive"]

    await eventually("the leader misses it", seems_down)
    config = load_config(cluster.config_file)
    remaining = [config.server(leader), config.server(slow)]
    async with trio.open_nursery() as nursery:
        asked = attrs.evolve(config, servers=(config.server(leader),))
        nursery.start_soon(trio.to_thread.run_sync, change_members, asked, remaining)
        await trio.sleep(0.5)  # The change has been refused by now.
        cluster.resume(slow)
    await eventually("two vote", voters_are(cluster, leader, *sorted((leader, slow))))


def shown_on_page(cluster: ProcessCluster, server: int) -> list[int]:
    """Return which servers are running according to a server's web page."""
    with urlopen(f"http://127.0.0.1:{cluster.port(server) + 100}/cluster", timeout=30) as response:
        return [each["id"] for each in json.load(response)["servers"] if each["status"]]


async def test_the_leader_moves_without_a_client_noticing(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3)
    first = await cluster.start()
    _, second, third = sorted((1, 2, 3), key=lambda server: server != first)

    def leader(server: int, *arguments: str | int) -> str:
        """Run ``bin/fs leader`` with one server that it may ask first."""
        done = run_program("fs", "--servers", f"127.0.0.1:{cluster.port(server)}", "leader", *arguments)
        return done.stdout or f"{done.returncode}: {done.stderr}"

    assert leader(second) == f"{first} 127.0.0.1:{cluster.port(first)}\n"
    with steady_work(cluster, servers=3) as counts:
        for target in (second, third):
            before = sum(counts)
            assert leader(third, "--to", target) == f"{target} 127.0.0.1:{cluster.port(target)}\n"
            await eventually("clients go on", lambda before=before: more_than(counts, before + 20))  # type: ignore[misc]
    assert leader(second, "--to", 7) == (
        "4: the leader stays: server 7 has no vote, so it can't lead; these can: 1, 2, 3\n"
    )
    cluster.kill(third)
    refusal = f"4: the leader stays: server {third} doesn't answer the leader: start it first\n"

    async def refused() -> bool:
        return leader(second, "--to", third) == refusal

    await eventually("the leader knows that a server is down", refused, poll=1)


async def test_a_replaced_server_that_was_down_ends_when_it_returns(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3)
    await cluster.start()

    async def knows_cluster() -> bool:
        return (cluster.place(3) / "birth-mark").exists()

    await eventually("server 3 knows which cluster it belongs to", knows_cluster)
    change(cluster, (1, 2), "replace", "3", f"127.0.0.1:{cluster.port(5)}")  # The wrong address.
    assert "with votes of 1, 2, 3," in change(cluster, (1, 2), "remove", "4")
    cluster.kill(3)
    said = change(cluster, (1, 2), "replace", *pairs(cluster, 3)[:1], f"127.0.0.1:{cluster.port(4)}")
    assert "now start server 4" in said
    assert "\nadd --open if the other servers have it" in said
    assert "made by init, run bin/fileserver join there instead" in said
    assert '\nset "new_cluster": false' in said
    cluster.launch(4)
    await eventually("server 4 has a vote", voters_are(cluster, 1, 1, 2, 4))
    for server in (1, 4):
        assert await trio.to_thread.run_sync(shown_on_page, cluster, server) == [1, 2, 4]

    async def has_recorded() -> bool:
        recorded = json.loads((cluster.place(4) / "members.json").read_text())
        return [server["id"] for server in recorded["voters"]] == [1, 2, 4]

    await eventually("server 4 has recorded the members", has_recorded)
    cluster.launch(3)
    assert await cluster.exit_status(3) == 0
    log = cluster.log(3)
    assert "this server isn't a member of the cluster any more" in log
    assert log.splitlines()[-1].endswith('event="stopped after leaving the cluster"')


async def test_a_server_with_an_empty_disk_returns_though_it_only_knows_servers_that_have_left(
    make_cluster: MakeCluster,
) -> None:
    cluster = make_cluster(2)
    await cluster.start()
    change(cluster, (1, 2), "add", *pairs(cluster, 3, 4))
    cluster.launch(3, 4)
    await eventually("all four vote", voters_are(cluster, 2, 1, 2, 3, 4))
    cluster.expect_end(1)
    change(cluster, (2, 3, 4), "remove", "1")
    assert await cluster.exit_status(1) == 0
    await eventually("three vote", voters_are(cluster, 2, 2, 3, 4))
    cluster.kill(2)
    shutil.rmtree(cluster.place(2))
    await cluster.start(2)
    await cluster.same_everywhere()
    cluster.kill(3)
    await cluster.leader()


async def test_changes_that_would_stop_the_cluster_are_refused(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3)
    await cluster.start()
    follower = await cluster.follower()
    cluster.kill(follower)
    remaining = tuple(server for server in (1, 2, 3) if server != follower)
    leader = await cluster.leader()
    other = next(server for server in remaining if server != leader)

    async def refused() -> bool:
        addresses = f"127.0.0.1:{cluster.port(leader)}"
        done = run_program("fs", "--servers", addresses, "members", "remove", other)
        return done.returncode == 4 and f"start or replace server {follower} first" in done.stderr

    await eventually("the leader knows that a server is down, and refuses to remove another", refused, poll=1)
    assert await voters_are(cluster, leader, 1, 2, 3)()
