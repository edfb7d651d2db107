"""How the servers of a cluster start."""

from __future__ import annotations

import json
import shutil
import socket
from functools import partial

import pytest
import trio

from tests.support.clusters import QUICK_ELECTIONS, MakeCluster, ProcessCluster, eventually
from tests.support.gateway import Web
from tests.support.line_client import connected


async def test_an_election_may_be_due_before_the_server_has_started(make_cluster: MakeCluster) -> None:
    """This can happen on a busy machine. With such short timeouts it always does.

    The tasks of a server start in random order, so the test needs several servers.
    """
    cluster = make_cluster(nodes=5, election_timeout_ms=[2, 3], heartbeat_ms=1)
    cluster.launch(*cluster.ids)
    for server_id in cluster.ids:
        await eventually(f"server {server_id} serves", partial(_serves, cluster, server_id))


async def test_a_configuration_without_some_of_the_servers_is_reported(make_cluster: MakeCluster) -> None:
    """It doesn't change the members: a single server would be a majority, and might lack acknowledged changes."""
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    await cluster.start()
    await cluster.stop(*cluster.ids)
    document = json.loads(cluster.config_file.read_text())
    cluster.config_file.write_text(json.dumps(document | {"servers": document["servers"][:1]}))
    cluster.launch(1)
    await eventually("server 1 serves", partial(_serves, cluster, 1))
    await cluster.without_leader(1)
    cluster.launch(2, 3)
    await cluster.leader()

    async def is_reported() -> bool:
        return "server 2 is missing; server 3 is missing" in cluster.log(1)

    await eventually("the difference is logged", is_reported)


@pytest.mark.linux("several loopback addresses")
async def test_a_server_can_listen_on_another_host_than_others_use(make_cluster: MakeCluster) -> None:
    """Such as all interfaces of a container, or behind a NAT. The server doesn't need the configured address itself."""
    cluster = make_cluster(1)
    cluster.config_file.write_text(cluster.config_file.read_text().replace("127.0.0.1", "127.0.0.2"))
    cluster.options = ("--listen", "127.0.0.1", "--log-to-stderr")
    await cluster.start()
    web = Web(cluster.port(1) + 100, cluster.port(1))
    assert web("PUT", "/files/x", b"1").status == 201
    async with connected(cluster.port(1)) as client:
        (server,) = (await client.status())["servers"]
    for key, port in (("client", 0), ("http", 100), ("peer", 1000)):
        address = ("127.0.0.2", cluster.port(1) + port)
        assert server[key] == "{}:{}".format(*address)
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(address)
    assert "event=serving " in (cluster.place(1) / "output").read_text()


@pytest.mark.linux("namespaces")
async def test_a_server_that_listens_on_all_interfaces_warns(make_cluster: MakeCluster) -> None:
    """The configuration has only addresses that no other machine can reach. The server has a network of its own."""
    namespace = ("unshare", "--map-root-user", "--net")
    if (await trio.run_process([*namespace, "true"], capture_stderr=True, check=False)).returncode:
        pytest.skip("this user can't make network namespaces")
    cluster = make_cluster(1)
    cluster.prefix = namespace
    cluster.options = ("--listen", "0.0.0.0")
    cluster.launch(1)

    async def is_logged() -> bool:
        return "other machines are refused, since there are no users" in cluster.log(1)

    await eventually("the warning is logged", is_logged)


async def _serves(cluster: ProcessCluster, server_id: int) -> bool:
    cluster.check_alive()
    return "serving" in cluster.log(server_id)


async def _restore_from(cluster: ProcessCluster, kept: int) -> None:
    """Remove the data of all servers but one, start that one first, and check that it becomes the leader."""
    empty = [server_id for server_id in cluster.ids if server_id != kept]
    for server_id in empty:
        shutil.rmtree(cluster.place(server_id))
    cluster.launch(kept)
    await eventually(f"server {kept} serves", partial(_serves, cluster, kept))
    cluster.launch(*empty)
    assert await cluster.leader() == kept
    await cluster.same_everywhere()


async def _read(cluster: ProcessCluster, server_id: int, name: str) -> tuple[int, bytes] | None:
    async with connected(cluster.port(server_id)) as client:
        file = await client.read(name)
    return None if file is None else (file.version, file.content)


async def test_one_directory_is_enough_to_restore_a_cluster(make_cluster: MakeCluster) -> None:
    """The empty servers are a majority, but must not start a new cluster without the one that has data."""
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    await cluster.start()
    kept = await cluster.follower()
    async with connected(cluster.port(kept)) as client:
        version = await client.write("precious", b"acknowledged")
    await cluster.same_everywhere()
    cluster.kill(*cluster.ids)
    await _restore_from(cluster, kept)
    assert await _read(cluster, kept % 3 + 1, "precious") == (version, b"acknowledged")


async def test_a_stopped_server_has_every_acknowledged_change(make_cluster: MakeCluster) -> None:
    """So its directory is a complete backup, even if this server was slower than the others."""
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    leader = await cluster.start()
    stopped = (leader - 2) % 3 + 1
    async with connected(cluster.port(leader)) as client:
        version = 0
        for _ in range(100):
            version = await client.write("precious", b"acknowledged")
        await cluster.stop(stopped)
    cluster.kill(*cluster.running)
    await _restore_from(cluster, stopped)
    assert await _read(cluster, leader, "precious") == (version, b"acknowledged")
