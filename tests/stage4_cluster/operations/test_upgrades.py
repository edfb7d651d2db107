"""Servers of different releases: rolling upgrades, and what a server does with data that is too new for it."""

from __future__ import annotations

import re
import shutil
import sys
from pathlib import Path

import pytest

from fileserver.client import Client
from fileserver.model.versions import SUPPORTED_VERSION
from tests.support.checkpoints import make_checkpoint
from tests.support.clusters import QUICK_ELECTIONS, ROOT, Cluster, MakeCluster, eventually, noise, run_program
from tests.support.dates import date_of_upgrade
from tests.support.gateway import Web
from tests.support.line_client import change, connected
from tests.support.release_0_4 import kept_versions_in, use_kept_versions
from tests.support.steady_work import more_than, steady_work

OLD_NAMES = ["old/a%20b", "old/a%2520b", "old/100%", "old/a%41", "old/%FF"]
NEW_REQUESTS = [
    b"copy old/a%20b new/copy\r\n",
    b"rename new/copy new/renamed\r\n",
    b"rename-all new/ newer/\r\n",
    b"delete-all newer/\r\n",
    b'attributes 9\r\n{"a":"b"}\r\n' + change("write", "new/attributes", b""),
    change("write", "n" * 251, b""),
]


async def replies_to_new_requests(cluster: Cluster) -> list[bytes]:
    async with connected(cluster.port(1)) as client:
        return [await client.ask(request) for request in NEW_REQUESTS]


async def versions(cluster: Cluster, server_id: int) -> tuple[int, int]:
    status = await eventually("a status", lambda: cluster.status(server_id))
    return status["cluster_version"], status["supported_version"]


async def has_risen(cluster: Cluster) -> bool:
    return all([await versions(cluster, each) == (SUPPORTED_VERSION,) * 2 for each in cluster.running])


async def uses_version(cluster: Cluster, server_id: int, cluster_version: int) -> bool:
    return (await versions(cluster, server_id))[0] == cluster_version


async def has_logged(cluster: Cluster, server_id: int, text: str) -> bool:
    return text in cluster.log(server_id)


async def compare_wrongly(cluster: Cluster, server_id: int) -> bytes:
    """Return the reply to a request that needs cluster version 2."""
    async with connected(cluster.port(server_id)) as client:
        await make_checkpoint(client, "now")
        return await client.ask(b"compare now 0\r\n")


@pytest.mark.slow
async def test_clients_notice_no_upgrade(make_cluster: MakeCluster, previous: Path) -> None:
    """Nor do they notice that a server is taken back, which is possible until the last one is upgraded."""
    cluster = make_cluster(3, snapshot_log_bytes=5_000)
    cluster.checkout = previous
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        for name in OLD_NAMES:
            await client.write(name, name.encode())
    with steady_work(cluster, servers=3) as counts:
        for server, checkout in ((1, ROOT), (2, ROOT), (2, previous), (2, ROOT), (3, ROOT)):
            if server == 3:
                assert await versions(cluster, 1) == await versions(cluster, 2) == (1, SUPPORTED_VERSION)
                assert b"start server 3 with release 0.3.0 or later" in await compare_wrongly(cluster, 1)
                for reply in await replies_to_new_requests(cluster):
                    assert re.match(rb"ERR_CMD_ERR .*start server 3 with release 0.3.0", reply)
            cluster.checkout = checkout
            await cluster.stop(server)
            before = sum(counts)
            await eventually("clients go on", lambda before=before: more_than(counts, before + 30))
            await cluster.start(server)
        await eventually("the cluster version rises", lambda: has_risen(cluster))
    assert await date_of_upgrade(cluster, OLD_NAMES)
    assert {reply[:3] for reply in await replies_to_new_requests(cluster)} == {b"OK "}
    async with connected(cluster.port(3)) as client:
        assert [(await client.read(name)).content.decode() for name in OLD_NAMES] == OLD_NAMES
    await cluster.same_everywhere()


async def test_clients_notice_no_upgrade_from_release_0_3(make_cluster: MakeCluster, release_0_3: Path) -> None:
    """Both releases apply the same log in the same way, and the history survives the change of its rules."""
    cluster = make_cluster(3, snapshot_log_bytes=5_000)
    cluster.checkout = release_0_3
    await cluster.start()
    with steady_work(cluster, servers=3) as counts:
        for step, (server, checkout) in enumerate(((1, ROOT), (2, ROOT), (2, release_0_3), (2, ROOT), (3, ROOT))):
            async with connected(cluster.port(server)) as client:
                await eventually("version 2 is in use", lambda server=server: uses_version(cluster, server, 2))
                await client.write("large/a", noise(step, 200_000))
                assert (await client.ask(b"rename large/a large/b\r\n")).startswith(b"OK")
            cluster.checkout = checkout
            await cluster.stop(server)
            before = sum(counts)
            await eventually("clients go on", lambda before=before: more_than(counts, before + 30))
            await cluster.start(server)
        await eventually("the cluster version rises", lambda: has_risen(cluster))
    await cluster.same_everywhere()
    for server in cluster.ids:
        async with connected(cluster.port(server)) as client:
            changes = (await client.ask(b"log 1 0 large/a\r\n")).splitlines()
            writes = [int(line.split()[0]) for line in changes if b" write " in line]
            earlier = [await client.ask(b"read large/a %d\r\n" % version) for version in writes]
            assert [each[-200_002:-2] for each in earlier] == [noise(step, 200_000) for step in range(5)]


async def test_clients_notice_no_upgrade_from_release_0_4(make_cluster: MakeCluster, release_0_4: Path) -> None:
    """Every server has the same past, whichever release has proposed and applied the changes."""
    cluster = make_cluster(3, snapshot_log_bytes=20_000)
    cluster.checkout = release_0_4
    await cluster.start()
    expected = {}
    with steady_work(cluster, servers=3) as counts:
        for step, (server, checkout) in enumerate(((1, ROOT), (2, ROOT), (2, release_0_4), (2, ROOT), (3, ROOT))):
            await eventually("version 3 is in use", lambda server=server: uses_version(cluster, server, 3))
            with Client(f"127.0.0.1:{cluster.port(server)}") as client:
                use_kept_versions(client, f"{step}/")
                expected[f"{step}/"] = kept_versions_in(client, f"{step}/")
            cluster.checkout = checkout
            await cluster.stop(server)
            before = sum(counts)
            await eventually("clients go on", lambda before=before: more_than(counts, before + 30))
            await cluster.start(server)
        await eventually("the cluster version rises", lambda: has_risen(cluster))
    await cluster.same_everywhere()
    for server in cluster.ids:
        with Client(f"127.0.0.1:{cluster.port(server)}") as client:
            assert {folder: kept_versions_in(client, folder) for folder in expected} == expected
            assert [int(client.read(f"counter-{number}").content) for number in range(3)] == counts


async def test_the_version_rises_as_far_as_all_servers_allow(make_cluster: MakeCluster, release_0_3: Path) -> None:
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    await cluster.start(1, 2)
    cluster.checkout = release_0_3
    await cluster.start(3)
    await eventually("version 2 is in use", lambda: uses_version(cluster, 1, 2))


async def test_http_works_before_and_after_the_version_rises(make_cluster: MakeCluster, previous: Path) -> None:
    cluster = make_cluster(2, **QUICK_ELECTIONS)
    cluster.checkout = previous
    await cluster.start()
    cluster.checkout = ROOT
    await cluster.stop(1)
    await cluster.start(1)
    web = Web(cluster.port(1) + 100, cluster.port(1))
    for content in (b"x" * 500_000, b"x"):
        assert web("PUT", "/files/f/a%20b", content, Content_Type="text/csv").status in (200, 201)
        got = web("GET", "/files/f/a%20b", If_Modified_Since="Fri, 01 Jan 2100 00:00:00 GMT")
        assert (got.body, got.headers.get("last-modified")) == (content, None)
    assert [(each["path"], each["modified"]) for each in web("GET", "/files").json["files"]] == [("f/a b", None)]
    assert web("GET", "/files?delimiter=/").json["folders"] == ["f/"]
    assert b"a b" in web("GET", "/files?format=zip").body
    for method, path in (("MOVE", "/files/f/a%20b"), ("MOVE", "/files/f/"), ("DELETE", "/files?prefix=f/")):
        assert "start server 2 with release 0.3.0" in web(method, path, Destination="/files/b").json["detail"]

    await cluster.stop(2)
    await cluster.start(2)
    await eventually("the cluster version rises", lambda: has_risen(cluster))
    web("PUT", "/files/b", b"x", Content_Type="text/csv")
    assert web("GET", "/files/b").headers["content-type"] == "text/csv"
    assert "last-modified" in web("GET", "/files/f/a%20b").headers


async def test_the_previous_release_stays_out_once_the_version_has_risen(
    make_cluster: MakeCluster, previous: Path
) -> None:
    cluster = make_cluster(3)
    await cluster.start()
    await eventually("the cluster version rises", lambda: has_risen(cluster))
    await cluster.stop(3)
    cluster.checkout = previous
    cluster.launch(3)
    assert await cluster.exit_status(3) == 2
    assert "has format 4, which this version doesn't know" in cluster.log(3)

    shutil.rmtree(cluster.place(3))
    cluster.launch(3)
    await eventually("it says why", lambda: has_logged(cluster, 3, "upgrade it to release 0.5.0 or later"))
    status = await eventually("a status", lambda: cluster.status(3))
    assert (status["leader"], status["last_index"]) == (None, 0)


def release_with(code: str) -> tuple[str, ...]:
    """Return a prefix for the servers' command that runs some code before the program is imported."""
    program = (
        "import sys\nfrom fileserver.cli.fileserver import main\nmain(sys.argv[sys.argv.index('fileserver') + 1 :])"
    )
    return sys.executable, "-P", "-c", f"{code}\n{program}"


NEXT_RELEASE = release_with(
    "from fileserver.model import versions\n"
    "versions.SUPPORTED_VERSION += 1\n"
    "versions.FIRST_RELEASES[versions.SUPPORTED_VERSION] = '9.9.0'"
)
WITHOUT_CHECKPOINTS = release_with(
    "from fileserver.model.commands import Checkpoint\n"
    "from fileserver.store.formats import batches\n"
    "from fileserver.store.formats.released import legacy\n"
    "for each in batches, legacy:\n"
    "    each._COMMANDS = {tag: kind for tag, kind in each._COMMANDS.items() if kind is not Checkpoint}"
)


@pytest.mark.parametrize("snapshot_log_bytes", [1 << 20, 1], ids=["in the log", "in a snapshot"])
async def test_data_of_a_later_release_is_refused_with_its_name(
    make_cluster: MakeCluster, snapshot_log_bytes: int
) -> None:
    cluster = make_cluster(1, snapshot_log_bytes=snapshot_log_bytes, **QUICK_ELECTIONS)
    cluster.prefix = NEXT_RELEASE
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        while (await client.status())["cluster_version"] <= SUPPORTED_VERSION:
            await client.write("a", b"1")
        made = cluster.log(1).count("snapshot made")
        while snapshot_log_bytes == 1 and cluster.log(1).count("snapshot made") < made + 2:
            await client.write("a", b"1")
    await cluster.stop(1)
    cluster.prefix = ()
    cluster.launch(1)
    assert await cluster.exit_status(1) == 2
    assert "upgrade it to release 9.9.0 or later" in cluster.log(1)
    assert run_program("fileserver", "check", cluster.place(1)).stdout.endswith("release 9.9.0 or later\n")


async def test_a_server_stops_at_a_command_that_it_does_not_know(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3)
    await cluster.start(1, 2)
    cluster.prefix = WITHOUT_CHECKPOINTS
    await cluster.start(3)
    cluster.expect_end(3)
    async with connected(cluster.port(1)) as client:
        assert await client.ask(b"checkpoint x\r\n") == b"OK\r\n"
    assert await cluster.exit_status(3) == 1
    # Which format the batch has depends on whether the cluster version has risen already.
    assert re.search("(unknown operation|no command has the tag) .*; if other servers run a later", cluster.log(3))
