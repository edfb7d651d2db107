"""The page while the servers of the cluster change."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio
from playwright.sync_api import Response, expect

from tests.support.browser import Visit
from tests.support.clusters import ProcessCluster, eventually
from tests.support.line_client import connected
from tests.support.operations.members import change, pairs, voters_are


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ProcessCluster]:
    """A cluster that begins with two servers."""
    cluster = ProcessCluster(tmp_path / "cluster", nodes=2)
    trio.run(cluster.start)
    yield cluster
    cluster.check_alive()
    cluster.close()


@pytest.mark.slow
def test_the_page_outlives_the_servers_that_there_were_when_it_was_opened(
    cluster: ProcessCluster, visit: Visit
) -> None:
    trio.run(write, cluster, 1, "before\n")
    page = visit("#/file/notes?edit", expected=("Failed to load resource", "ERR_"))
    text = page.get_by_label("Text")
    text.fill("written while they were there\n")
    with page.expect_response(lambda response: names_servers(response, 1, 2, 3, 4)):
        trio.run(add_servers, cluster)
    trio.run(remove_servers, cluster)
    expect(page.locator("#connection")).to_have_text(re.compile("Connected to server [34]"))
    page.keyboard.press("Control+s")
    expect(page.get_by_text("Saved notes")).to_be_visible()
    page.keyboard.press("Escape")
    content = page.get_by_label("Content", exact=True)
    expect(content).to_have_text("written while they were there\n")
    trio.run(write, cluster, 3, "live again\n")
    expect(content).to_have_text("live again\n")
    page.get_by_role("link", name="Overview", exact=True).click()
    expect(page.get_by_role("row")).to_have_count(3)


async def write(cluster: ProcessCluster, server: int, text: str) -> None:
    async with connected(cluster.port(server)) as client:
        await client.write("notes", text.encode())


def names_servers(response: Response, *expected: int) -> bool:
    """Say whether this response tells the page that the cluster has exactly these servers."""
    return response.url.endswith("/cluster") and [server["id"] for server in response.json()["servers"]] == [*expected]


async def add_servers(cluster: ProcessCluster) -> None:
    """Add servers 3 and 4, which the configuration doesn't name."""
    change(cluster, (1, 2), "add", *pairs(cluster, 3, 4))
    cluster.launch(3, 4)
    await eventually("all four vote", voters_are(cluster, 1, 1, 2, 3, 4))


async def remove_servers(cluster: ProcessCluster) -> None:
    """Remove servers 1 and 2, with which the cluster began."""
    cluster.expect_end(1)
    cluster.expect_end(2)
    change(cluster, (3, 4), "remove", "1", "2")
    assert [await cluster.exit_status(server) for server in (1, 2)] == [0, 0]
