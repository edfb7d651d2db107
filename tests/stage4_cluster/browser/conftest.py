"""A Chromium for all tests of this folder, and a cluster for those of a file. Each test uses files of its own."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
import trio
from playwright.sync_api import Browser, ConsoleMessage, Page, expect

from fileserver import testing
from tests.support.browser import PATIENCE_SECONDS, Visit, chromium
from tests.support.clusters import ProcessCluster
from tests.support.net import turn_off_net
from tests.support.programs import invoke


@pytest.fixture(scope="module")  # While Playwright is open, other tests in its thread could not run asyncio.
def browser() -> Iterator[Browser]:
    expect.set_options(timeout=PATIENCE_SECONDS * 1000)
    with chromium() as browser:
        yield browser


@pytest.fixture(scope="module")
def _lasting_cluster(browser: Browser, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    cluster = ProcessCluster(
        tmp_path_factory.mktemp("browser") / "cluster", cluster="quintet", http_hosts=["files.test"]
    )
    yield cluster
    cluster.close()


@pytest.fixture
def cluster(_lasting_cluster: ProcessCluster) -> Iterator[ProcessCluster]:
    """Five running servers."""
    trio.run(_lasting_cluster.mend)
    yield _lasting_cluster
    _lasting_cluster.check_alive()
    _lasting_cluster.check_logs()


@pytest.fixture
def without_net(server: testing.Cluster) -> Iterator[None]:
    """For a file that has its own ``server``."""
    turn_off_net(server.servers[0])
    yield
    assert invoke("fs", "--servers", server.servers[0], "keep", "--net-days", "7").returncode == 0


@pytest.fixture
def visit(browser: Browser, cluster: ProcessCluster) -> Iterator[Visit]:
    """Open the page as a new visitor. At the end, nothing unexpected may have been logged in the console."""
    problems: list[str] = []
    contexts = []

    def open_page(
        path: str = "", server_id: int = 1, expected: tuple[str, ...] = (), client_name: str = "", **options: object
    ) -> Page:
        """``expected`` are parts of messages that belong to the test, such as the status of a refused request."""
        context = browser.new_context(**options)
        context.set_default_timeout(PATIENCE_SECONDS * 1000)
        contexts.append(context)
        page = context.new_page()

        def log(message: ConsoleMessage) -> None:
            if message.type in {"error", "warning"} and not any(part in message.text for part in expected):
                problems.append(f"{message.text} ({message.location})")

        page.on("console", log)
        page.on("pageerror", lambda error: problems.append(f"{error}\n{error.stack}"))
        page.goto(f"http://127.0.0.1:{cluster.port(server_id) + 100}/{path}")
        if client_name:
            page.get_by_role("button", name="Add your name").click()
            page.get_by_label("Name", exact=True).fill(client_name)
            page.keyboard.press("Enter")
            expect(page.get_by_role("button", name=f"Your name: {client_name}")).to_be_visible()
        return page

    yield open_page
    for context in contexts:
        context.close()
    assert not problems, "\n".join(problems)
