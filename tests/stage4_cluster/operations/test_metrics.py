"""What running servers export for Prometheus."""

from __future__ import annotations

import shutil

import pytest
import trio

from tests.support.clusters import RARE_ELECTIONS, MakeCluster, ProcessCluster, eventually
from tests.support.gateway import Web
from tests.support.line_client import change, connected
from tests.support.scraping import metrics_text, scrape


@pytest.mark.skipif(shutil.which("promtool") is None, reason="promtool isn't installed")
async def test_promtool_finds_no_fault(five: ProcessCluster) -> None:
    for server_id in (await five.leader(), await five.follower()):
        text = await metrics_text(five, server_id)
        check = await trio.run_process(
            ["promtool", "check", "metrics"], stdin=text.encode(), capture_stdout=True, capture_stderr=True, check=False
        )
        assert not check.stdout + check.stderr


async def test_responses_over_http_are_counted(five: ProcessCluster) -> None:
    web = Web(five.port(1) + 100, five.port(1))
    before = await scrape(five, 1)
    assert web("GET", "/files/nothing").status == 404
    assert web("NONSENSE", "/files/nothing").status == 501
    with web.connect() as watcher:
        watcher.sendall(b"GET /watch HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert b" 200 " in watcher.recv(1000)
        now = await scrape(five, 1)
    for name, labels in (
        ("quintet_http_responses_total", {"method": "GET", "code": "404"}),
        ("quintet_http_responses_total", {"method": "other", "code": "501"}),
        ("quintet_http_response_seconds_count", {"method": "other"}),
    ):
        earlier = before.get(name, {}).get(frozenset(labels.items()), 0)
        assert now.value(name, **labels) == earlier + 1
    assert now.value("quintet_http_requests_active") == before.value("quintet_http_requests_active") + 1
    assert now.value("quintet_web_process_resident_memory_bytes") > 0


async def test_metrics_follow_what_happens(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, request_timeout=1, **RARE_ELECTIONS)
    leader = await cluster.start()
    first, second = (server_id for server_id in cluster.ids if server_id != leader)
    before = await scrape(cluster, leader)
    async with connected(cluster.port(leader)) as client, connected(cluster.port(leader)) as watcher:
        assert await watcher.ask(b"watch\r\n") == b"WATCH 0\r\n"
        await client.write("a", b"12345")
        now = await scrape(cluster, leader)
        assert now.value("quintet_client_connections") == 2
        assert now.value("quintet_watches") == 1
        assert now.value("quintet_request_seconds_count", kind="changes") == 1
        assert now.value("quintet_peer_connected", server=str(first)) == 1
        assert now.value("quintet_memory_free_bytes") > 0
        assert 0 < now.value("quintet_disk_free_bytes") < now.value("quintet_disk_size_bytes")

        cluster.kill(first)
        for _ in range(5):
            await client.write("a", b"12345")
        now = await scrape(cluster, leader)
        assert now.value("quintet_server_lag_entries", server=str(first)) >= 5
        assert now.value("quintet_server_lag_entries", server=str(leader)) == 0
        # Without the follower, the leader's own disk counts.
        assert now.value("quintet_flush_seconds_count") > before.value("quintet_flush_seconds_count")
        assert now.value("quintet_flush_seconds_sum") > before.value("quintet_flush_seconds_sum")
        assert now.value("quintet_log_bytes") > before.value("quintet_log_bytes")
        assert now.value("quintet_peer_connected", server=str(first)) == 0

        cluster.kill(second)
        reply = await client.ask(change("write", "a", b"12345"))
        assert reply.startswith(b"ERR_INTERNAL outcome unknown")
        now = await scrape(cluster, leader)
        assert now.value("quintet_failed_requests_total", outcome="outcome_unknown") == 1

    async def has_stepped_down() -> bool:
        return (await scrape(cluster, leader)).value("quintet_has_leader") == 0

    await eventually("the server knows no leader", has_stepped_down)

    async def has_counted_an_election() -> bool:
        now = await scrape(cluster, leader)
        return now.value("quintet_elections_total") > before.value("quintet_elections_total")

    assert not await has_counted_an_election()
    await cluster.start(first)
    await eventually("the election is counted", has_counted_an_election)
