"""The overview shows the servers' problems to admins, and tells the others that there are some."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
import trio
from playwright.sync_api import Browser, expect

from fileserver.client import Client
from lab.torture.preload import Controls, build_library
from tests.support.browser import Visit
from tests.support.clusters import ProcessCluster
from tests.support.forks import NOT_FORKED

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster(browser: Browser, tmp_path: Path) -> Iterator[ProcessCluster]:
    """A server whose clock has jumped by an hour."""
    if (library := build_library(tmp_path)) is None:
        pytest.skip("gcc isn't installed")
    with (
        closing(Controls(library, tmp_path / "clock")) as clock,
        closing(ProcessCluster(tmp_path / "cluster", 1)) as cluster,
    ):
        cluster.variables = NOT_FORKED | clock.environment()
        trio.run(cluster.start)
        clock.set_clock(3600 * 10**6)
        yield cluster


def test_only_admins_see_a_wrong_clock(cluster: ProcessCluster, visit: Visit) -> None:
    with Client(f"127.0.0.1:{cluster.port(1)}", timeout_seconds=60) as client:
        root = client.users.add("root", admin=[""])
    with Client(f"127.0.0.1:{cluster.port(1)}", timeout_seconds=60, auth=("root", root)) as client:
        anna = client.users.add("anna", read=[""])
        client.users.remove("anyone")

    for user, token in (("root", root), ("anna", anna)):
        page = visit("#/files/", expected=("401",))
        page.get_by_label("User").fill(user)
        page.get_by_label("Token").fill(token)
        with page.expect_response("**/rights") as answer:
            page.keyboard.press("Enter")
        answer.value.finished()
        expect(page.get_by_role("dialog")).to_have_count(0)
        expect(page.get_by_role("button", name=user)).to_be_visible()
        page.get_by_role("link", name="Overview", exact=True).click()
        problems, title = page.get_by_role("region", name="Problems"), page.get_by_role("heading", level=1)
        if user == "root":
            expect(problems).to_contain_text("The clock of server 1 is 3,600 s ahead of the cluster's date. Check the")
        expect(title).to_have_text("Something needs attention")
        expect(problems).to_have_count(int(user == "root"))
        page.get_by_role("link", name="Buckets", exact=True).click()
        detail = "The clock of server 1" if user == "root" else "A server reports a problem"
        expect(page.locator("#banner")).to_contain_text(f"Something needs attention. {detail}")
