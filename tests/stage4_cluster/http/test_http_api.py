"""Files over HTTP, through the servers of a cluster."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable
from http.client import HTTPConnection
from pathlib import Path

import pytest
import trio

from tests.support.clusters import QUICK_ELECTIONS, MakeCluster, ProcessCluster
from tests.support.line_client import connected

SETTINGS = Path(__file__).with_name("schemathesis.toml")
HOOKS = Path(__file__).with_name("schemathesis_hooks.py")


async def request(
    cluster: ProcessCluster, server_id: int, method: str, path: str, body: bytes = b""
) -> tuple[int, bytes]:
    """Send a request to a server, and return the status and the body."""

    def send() -> tuple[int, bytes]:
        connection = HTTPConnection("127.0.0.1", cluster.port(server_id) + 100, timeout=60)
        try:
            connection.request(method, path, body)
            response = connection.getresponse()
            return response.status, response.read()
        finally:
            connection.close()

    return await trio.to_thread.run_sync(send)


async def test_every_server_has_the_same_files_and_a_dying_leader_is_only_a_pause(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    leader = await cluster.start()
    follower, other = (server_id for server_id in cluster.ids if server_id != leader)
    assert await request(cluster, follower, "PUT", "/files/a", b"one") == (201, b"")
    assert await request(cluster, other, "GET", "/files/a") == (200, b"one")
    assert await request(cluster, leader, "POST", "/files/a?append", b", two") == (200, b"")
    cluster.kill(leader)
    assert await request(cluster, follower, "PUT", "/files/b", b"three") == (201, b"")
    assert await request(cluster, other, "GET", "/files/a") == (200, b"one, two")
    assert await request(cluster, other, "GET", "/files/b") == (200, b"three")


def events(cluster: ProcessCluster, server_id: int, last_id: int, count: int, then: Callable[[], None]) -> list[int]:
    """Return the ids of the next changes that a watch of one server sends. Call ``then`` after the first."""
    connection = HTTPConnection("127.0.0.1", cluster.port(server_id) + 100, timeout=60)
    try:
        connection.request("GET", "/watch?prefix=w/", headers={"Last-Event-ID": str(last_id)})
        response = connection.getresponse()
        found: list[int] = []
        while len(found) < count and (line := response.readline()):
            if line.startswith(b"data: "):
                found.append(json.loads(line[6:])["version"])
                if len(found) == 1:
                    then()
        return found
    finally:
        connection.close()


async def test_a_watch_goes_on_with_another_server(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    leader = await cluster.start()
    other = next(server_id for server_id in cluster.ids if server_id != leader)
    async with connected(cluster.port(other)) as client:
        first, second = await client.write("w/a", b""), await client.write("w/b", b"")
        seen = await trio.to_thread.run_sync(events, cluster, leader, first - 1, 99, lambda: cluster.kill(leader))
        assert seen in ([first], [first, second])
        third = await client.write("w/c", b"")
        rest = await trio.to_thread.run_sync(events, cluster, other, seen[-1], 3 - len(seen), lambda: None)
    assert seen + rest == [first, second, third]


@pytest.mark.slow
async def test_the_api_does_what_its_description_says(five: ProcessCluster, tmp_path: Path) -> None:
    """Schemathesis sends valid and invalid requests to every route in /openapi.json."""
    url = f"http://127.0.0.1:{five.port(1) + 100}/openapi.json"
    options = ["--max-examples=5", "--generation-deterministic", "--no-color"]
    command = [sys.executable, "-P", "-m", "schemathesis.cli", f"--config-file={SETTINGS}", "run", url, *options]
    run = await trio.run_process(
        command,
        capture_stdout=True,
        stderr=subprocess.STDOUT,
        check=False,
        cwd=tmp_path,  # It leaves a cache there.
        env={**os.environ, "COLUMNS": "120", "SCHEMATHESIS_HOOKS": str(HOOKS)},
    )
    assert run.returncode == 0, run.stdout.decode()
