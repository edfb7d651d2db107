"""The gateway reads large content from the server's files, and asks the server for whatever isn't there."""

from __future__ import annotations

import json
import os
from http.client import HTTPConnection, HTTPResponse, IncompleteRead

import pytest

from tests.support.clusters import MakeCluster, ProcessCluster, eventually, noise
from tests.support.line_client import change, connected
from tests.support.net import turn_off_net
from tests.support.scraping import scrape

MIB = 1 << 20
HEAD, BODY, TAIL = noise(1, 1000), noise(2, 13 * MIB + 5), noise(3, 70_000)
CONTENT = HEAD + BODY + TAIL
HTTP, S3 = (100, "/files/shop/x"), (300, "/shop/x")


async def with_file(make_cluster: MakeCluster, servers: int = 1) -> ProcessCluster:
    """Return a cluster with a file that has small content at both ends, and caches nothing."""
    cluster = make_cluster(servers, content_memory_bytes=0, history_bytes=0)
    config = json.loads(cluster.config_file.read_text())
    config["servers"][0]["s3"] = f"127.0.0.1:{cluster.port(1) + S3[0]}"
    cluster.config_file.write_text(json.dumps(config))
    await cluster.start()
    turn_off_net(f"127.0.0.1:{cluster.port(1)}")
    async with connected(cluster.port(1)) as client:
        for part in (HEAD, BODY, TAIL):
            assert (await client.ask(change("append", "shop/x", part))).startswith(b"OK")
    return cluster


def get(cluster: ProcessCluster, api: tuple[int, str], **headers: str) -> HTTPResponse:
    connection = HTTPConnection("127.0.0.1", cluster.port(1) + api[0], timeout=30)
    connection.request("GET", api[1], headers=headers | {"Connection": "close"})
    return connection.getresponse()


async def test_whole_files_and_ranges_bypass_the_server(make_cluster: MakeCluster) -> None:
    cluster = await with_file(make_cluster)
    for api in (HTTP, S3):
        before = (await scrape(cluster, 1)).value("quintet_content_read_bytes_total")
        assert get(cluster, api).read() == CONTENT
        assert (await scrape(cluster, 1)).value("quintet_content_read_bytes_total") - before < len(CONTENT) // 2
        for first, last in ((1, 3 * MIB), (999, 4 * MIB + 999), (4 * MIB + 1000, len(CONTENT) - 2), (200_001, 9 * MIB)):
            assert get(cluster, api, Range=f"bytes={first}-{last}").read() == CONTENT[first : last + 1]


async def test_the_server_reads_no_part_of_a_large_range(make_cluster: MakeCluster) -> None:
    cluster = await with_file(make_cluster)
    before = (await scrape(cluster, 1)).value("quintet_content_read_bytes_total")
    assert get(cluster, S3, Range=f"bytes={2 * MIB}-{3 * MIB - 1}").read() == CONTENT[2 * MIB : 3 * MIB]
    assert (await scrape(cluster, 1)).value("quintet_content_read_bytes_total") == before


@pytest.mark.parametrize("is_deleted", [False, True], ids=["", "deleted meanwhile"])
async def test_damage_is_never_served_and_gets_repaired(make_cluster: MakeCluster, *, is_deleted: bool) -> None:
    """Without a history, only the open download can still name a deleted file."""
    cluster = await with_file(make_cluster, 1 if is_deleted else 3)
    *_, third, last = sorted((cluster.place(1) / "content").glob("*.blob"))
    intact = third.read_bytes()
    if not is_deleted:
        third.write_bytes(intact[:3_000_000] + b"damaged!" + intact[3_000_008:])
        last.unlink()
    response = get(cluster, S3)
    beginning = response.read(MIB)
    if is_deleted:
        async with connected(cluster.port(1)) as client:
            await client.delete("shop/x")
    assert beginning + response.read() == CONTENT

    async def has_settled() -> bool:
        return not third.exists() if is_deleted else last.exists() and third.read_bytes() == intact

    await eventually("the files are repaired or removed", has_settled)


@pytest.mark.parametrize("api", [HTTP, S3], ids=["HTTP", "S3"])
async def test_damage_behind_a_slow_client_is_never_served(make_cluster: MakeCluster, api: tuple[int, str]) -> None:
    """What waits in the socket was checked, and must not change with the file. No other server has a copy."""
    cluster = await with_file(make_cluster)
    response = get(cluster, api)
    beginning = response.read(MIB)
    for path in (cluster.place(1) / "content").glob("*.blob"):
        with path.open("r+b") as file:
            file.write(bytes(path.stat().st_size // 2))
    with pytest.raises((IncompleteRead, ConnectionError)) as cut:
        response.read()
    assert CONTENT.startswith(beginning + getattr(cut.value, "partial", b""))
    assert get(cluster, api, Range=f"bytes={5 * MIB}-{9 * MIB}").status >= 500


@pytest.mark.linux("posix_fadvise")
async def test_content_that_is_not_cached_is_read_as_well(make_cluster: MakeCluster) -> None:
    cluster = await with_file(make_cluster)
    assert get(cluster, S3).read() == CONTENT
    for path in (cluster.place(1) / "content").glob("*.blob"):
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), MIB + 8192, 0, os.POSIX_FADV_DONTNEED)
    assert get(cluster, S3).read() == CONTENT


@pytest.mark.parametrize("read_bytes", [MIB, len(CONTENT)], ids=["abandoned", "complete"])
async def test_a_download_holds_nothing_after_its_end(make_cluster: MakeCluster, read_bytes: int) -> None:
    cluster = await with_file(make_cluster)
    with get(cluster, S3) as response:
        assert response.read(read_bytes) == CONTENT[:read_bytes]
    async with connected(cluster.port(1)) as client:
        await client.delete("shop/x")

    async def is_free() -> bool:
        return not any((cluster.place(1) / "content").glob("*.blob"))

    await eventually("the files are removed", is_free)
