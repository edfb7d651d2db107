"""The HTTP port of servers in a cluster, and configurations in the form of a plain list of servers."""

from __future__ import annotations

import json
from pathlib import Path

import trio

from tests.support.clusters import QUICK_ELECTIONS, RARE_ELECTIONS, MakeCluster, ProcessCluster, eventually
from tests.support.line_client import connected


async def get(cluster: ProcessCluster, server_id: int, path: str) -> tuple[int, bytes]:
    """Send a GET request, and return the status and the body."""
    async with await trio.open_tcp_stream("127.0.0.1", cluster.port(server_id) + 100) as stream:
        await stream.send_all(f"GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n".encode())
        received = b""
        async for chunk in stream:
            received += chunk
    head, _, body = received.partition(b"\r\n\r\n")
    return int(head.split()[1]), body


async def test_health_status_and_metrics(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, **RARE_ELECTIONS)
    leader = await cluster.start()
    async with connected(cluster.port(1)) as client:
        await client.write("a", b"x")
        version = await client.write("big", bytes(1_000_000))
    code, body = await get(cluster, 1, "/metrics")
    for kind in ("changes", "big_changes"):
        assert f'quintet_request_seconds_count{{kind="{kind}"}} 1\n'.encode() in body
    await cluster.same_everywhere()
    for server_id in cluster.ids:
        assert (await get(cluster, server_id, "/health"))[0] == 200
        code, body = await get(cluster, server_id, "/status")
        assert code == 200
        assert (json.loads(body)["leader"], json.loads(body)["version"]) == (leader, version)
        code, body = await get(cluster, server_id, "/metrics")
        assert code == 200
        assert b"version" in body
    async with connected(cluster.port(1)) as client:
        await client.write("b", b"x")
        await client.read("b")
        statuses = [await client.status() for _ in range(2)]
    for status in statuses:
        assert (status["changes"]["count"], status["reads"]["count"]) == (3, 1), "asking for the status doesn't count"
        assert status["disk"]["free_bytes"] < status["disk"]["size_bytes"]
        assert status["memory"]["free_bytes"] > 0
    survivor = next(server_id for server_id in cluster.ids if server_id != leader)
    cluster.kill(*(server_id for server_id in cluster.ids if server_id != survivor))

    async def is_unhealthy() -> bool:
        return (await get(cluster, survivor, "/health"))[0] == 503

    await eventually("a server without a majority is unhealthy", is_unhealthy)
    await cluster.mend()

    async def is_healthy() -> bool:
        return (await get(cluster, survivor, "/health"))[0] == 200

    await eventually("it is healthy again", is_healthy)


async def test_health_names_a_server_that_refuses_this_one(make_cluster: MakeCluster) -> None:
    """Starting the third server, which isn't running, wouldn't help."""
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    cluster.launch(1)
    await eventually("server 1 has read its configuration", lambda: cluster.status(1))
    cluster.config_file.write_text(cluster.config_file.read_text().replace("under-test", "another-one"))
    cluster.launch(2)
    for server_id in (1, 2):

        async def names_the_clusters(server_id: int = server_id) -> bool:
            code, body = await get(cluster, server_id, "/health")
            reason, *problems = body.splitlines()
            is_listed = any(b"can't connect to server %d" % (3 - server_id) in each for each in problems)
            return code == 503 and b"'under-test'" in reason and b"'another-one'" in reason and is_listed

        await eventually("it gives the reason", names_the_clusters)


async def test_the_configuration_may_be_a_plain_list_of_servers(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3)
    cluster.config_file = Path(cluster.directory / "servers.txt")
    lines = [f"{server_id} 127.0.0.1 {cluster.port(server_id)}\n" for server_id in cluster.ids]
    cluster.config_file.write_text("# three servers\n" + "".join(lines))
    await cluster.start()
    async with connected(cluster.port(1)) as writer, connected(cluster.port(3)) as reader:
        await writer.write("a", b"listed")
        file = await reader.read("a")
        assert file is not None
        assert file.content == b"listed"
