"""Build the manual's site, and use its search box and sidebar.

The first build in a checkout installs Sphinx from the index that pip is configured to use.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page

from tests.runner import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.timeout(280)]

FIRST_RESULTS = {
    "queue": "docs/recipes.html",
    "rate limit": "docs/recipes.html#rate-limiter",
    "password": "docs/security.html",
    "pandas": "docs/recipes.html",
    "create if not exists": "docs/transactions.html#create-if-not-exists",
    "Work Queue": "docs/recipes.html#work-queue",
    "backup": "docs/backups.html",
}
READERS = {
    "docs/first-hour.html": "For new users",
    "docs/fs.html": "For command-line users",
    "docs/recipes.html": "For application developers",
    "docs/minio.html": "For S3 users",
    "docs/backups.html": "For operators",
    "docs/raft.html": "Extras",
    "docs/reference/jobs.html": "Reference",
    "docs/reference/commands.html": "Reference",
    "docs/development/glossary.html": "For contributors",
}


@pytest.fixture
def manual(browser: Browser, tmp_path: Path) -> Iterator[Page]:
    subprocess.run([ROOT / "tools/build_manual", tmp_path], check=True)
    with browser.new_page() as page:
        page.goto((tmp_path / "README.html").as_uri())
        yield page


def first_result(manual: Page, query: str) -> str | None:
    box = manual.get_by_placeholder("Search")
    box.fill(query)
    with manual.expect_navigation():
        box.press("Enter")
    return manual.locator("ul.search a").first.get_attribute("href")


def sidebar_heading(manual: Page, path: str) -> str | None:
    return manual.locator(f'.sidebar-tree .caption:has(+ ul a[href="{path}"])').text_content()


def test_readers_find_their_page_in_the_sidebar_and_by_searching(manual: Page) -> None:
    # Separate tests could run in separate workers, each of which would install Sphinx and build the site.
    assert {path: sidebar_heading(manual, path) for path in READERS} == READERS
    assert {query: first_result(manual, query) for query in FIRST_RESULTS} == FIRST_RESULTS

    manual.goto(manual.url.partition("search.html")[0] + "docs/protocol.html#status")
    manual.wait_for_url("**/docs/reference/protocol.html#status")
