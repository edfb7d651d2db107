"""A Chromium for all tests of this folder, and a cluster for those of a file. Each test uses files of its own."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from typing import Final

import pytest
import trio
from playwright.sync_api import Browser, ConsoleMessage, Page, expect, sync_playwright

from tests.support.browser import PATIENCE_SECONDS, Visit
from tests.support.clusters import ProcessCluster

PROGRAMS: Final = ("chromium-headless-shell", "chromium", "google-chrome")
"""The headless shell has the same engine as the browser, and needs a third less CPU time."""
UNWANTED_FEATURES: Final = (
    # Parts of Chromium's own window that are web pages. They would be loaded, unseen, for each test.
    "InitialWebUI,PreloadTopChromeWebUI,SpareRendererForSitePerProcess,WebUIReloadButton",
    "WebUIOmniboxAimPopup,WebUIOmniboxFullPopup,WebUIOmniboxPopup",
    # Playwright disables these, but our list replaces its list.
    "AimEnabled,AvoidCorsURLLoaderRestartOnRedirect,AvoidUnnecessaryBeforeUnloadCheckSync,DestroyProfileOnBrowserClose",
    "HttpsFirstBalancedModeAutoEnable,HttpsUpgrades,LensOverlay,MediaRouter,NetworkTimeServiceQuerying",
    "OptimizationHints,PaintHolding,PreconnectToSearch,SkipListAccountsWithoutGaiaCookies",
    "SuppressFullscreenFromUnfocusedView,ThirdPartyStoragePartitioning,Translate",
)
ARGUMENTS: Final = (
    f"--disable-features={','.join(UNWANTED_FEATURES)}",
    "--disable-gpu",  # Emulating one takes more time than drawing without it.
    "--disable-software-rasterizer",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-quic",
    "--accept-lang=en-US,en",  # Unlike any real browser, the headless shell would name no language.
    "--host-resolver-rules=MAP *.test 127.0.0.1",
)
"""Keep Chromium from looking for its maker's servers, and give this machine names that don't look like it."""


@pytest.fixture(scope="module")  # While Playwright is open, other tests in its thread could not run asyncio.
def browser() -> Iterator[Browser]:
    program = next(filter(None, map(shutil.which, PROGRAMS)), None)
    if program is None:
        pytest.skip("chromium isn't installed")
    expect.set_options(timeout=PATIENCE_SECONDS * 1000)
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program, args=ARGUMENTS)
        yield browser
        browser.close()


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


def pytest_configure() -> None:
    """Leave out Playwright's own checks for system libraries: the machine's Chromium has what it needs."""
    os.environ.setdefault("PLAYWRIGHT_SKIP_VALIDATE_HOST_REQUIREMENTS", "1")
