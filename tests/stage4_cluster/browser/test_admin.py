"""What the page shows to admins, and what it doesn't offer to readers."""

from __future__ import annotations

import json
import re
import signal
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
import trio
from playwright.sync_api import Browser, Locator, Page, expect

from tests.support.aged_cluster import REFILLED, RESTARTED, SERVERS, UPGRADED, AgedCluster
from tests.support.clusters import ROOT, Mount
from tests.support.incidents import (
    fill_disk_with_kept_versions,
    flood_over_s3,
    leave_small_disk,
    mount_with_lock,
    restart,
)

pytestmark = [pytest.mark.slow, pytest.mark.timeout(280)]
MARKUP = "<img/src=x>"


@pytest.fixture
def aged(browser: Browser, lasting_aged_cluster: AgedCluster) -> AgedCluster:
    return lasting_aged_cluster


@contextmanager
def signed_in(
    browser: Browser, aged: AgedCluster, server: int, user: str, token: str, scheme: str = "https"
) -> Iterator[Page]:
    with browser.new_context(ignore_https_errors=True) as context:
        page = context.new_page()
        page.goto(f"{scheme}://127.0.0.1:{aged.port(server) + 100}/#/files/")
        page.get_by_label("User").fill(user)
        page.get_by_label("Token").fill(token)
        page.keyboard.press("Enter")
        expect(page.get_by_role("link", name="shop/")).to_be_visible()
        yield page
        assert page.page_errors() == []


def rows_of(page: Page, table: str) -> Locator:
    return page.get_by_role("region", name=table, exact=True).locator("tbody tr")


def test_one_client_floods_a_follower_over_s3(browser: Browser, aged: AgedCluster) -> None:
    follower = trio.run(aged.follower)
    elsewhere = next(each for each in SERVERS.values() if each != follower)
    with flood_over_s3(aged, follower), signed_in(browser, aged, elsewhere, "root", aged.token) as page:
        page.get_by_role("link", name="Admin").click()
        expect(rows_of(page, "Clients").first).to_contain_text(f"crawler127.0.0.1s3{follower}")
        expect(rows_of(page, "Busiest folders").first).to_contain_text("shop/")


def test_a_hung_mount_holds_a_lock(browser: Browser, aged: AgedCluster, tmp_path: Path) -> None:
    with (
        signed_in(browser, aged, UPGRADED, "root", aged.token) as page,
        mount_with_lock(aged, REFILLED, tmp_path / "mount") as mount,
    ):
        page.get_by_role("link", name="Admin").click()
        expect(rows_of(page, "Locks")).to_contain_text(["shop/orders.dbtill127.0.0.1exclusive"])
        mount.process.send_signal(signal.SIGSTOP)
        expect(rows_of(page, "Locks")).to_have_count(0)  # The lease has run out.


def problems_on(page: Page) -> Locator:
    page.get_by_role("link", name="Overview", exact=True).click()
    return page.get_by_role("region", name="Problems")


def test_backups_have_stopped(browser: Browser, aged: AgedCluster) -> None:
    """One server expects a backup every second."""
    aged.fs(UPGRADED, "backup last-backup")
    aged.config_file.write_text(json.dumps(json.loads(aged.config_file.read_text()) | {"backup_age_max": 1}))
    trio.run(restart, aged, RESTARTED)
    with signed_in(browser, aged, UPGRADED, "root", aged.token) as page:
        expect(problems_on(page)).to_contain_text("is more than 1 second old")
    aged.configure(1, 2, 3)
    trio.run(restart, aged, RESTARTED)


def test_kept_versions_fill_the_disk(browser: Browser, mount: Mount, aged: AgedCluster, tmp_path: Path) -> None:
    trio.run(fill_disk_with_kept_versions, aged, mount, tmp_path / "small")
    with signed_in(browser, aged, UPGRADED, "root", aged.token) as page:
        expect(problems_on(page)).to_contain_text(f"disk of server {RESTARTED} is full, and kept versions take more")
    aged.fs(UPGRADED, "purge shop/catalogue")
    aged.fs(UPGRADED, "health --wait 50s")
    trio.run(leave_small_disk, aged)


def test_one_server_was_left_on_the_old_release(browser: Browser, previous_release: Path, tmp_path: Path) -> None:
    with closing(AgedCluster(tmp_path)) as aged:
        trio.run(aged.age_until_upgrade, previous_release)
        aged.checkout = ROOT
        for server in (UPGRADED, RESTARTED):
            trio.run(restart, aged, server)
        with signed_in(browser, aged, UPGRADED, "root", aged.token, "http") as page:
            expect(problems_on(page)).to_contain_text(f"an older release runs on server {REFILLED}.")


def test_users_and_quotas_are_shown_as_text(browser: Browser, aged: AgedCluster) -> None:
    with aged.client(UPGRADED) as root:
        root.users.add(MARKUP, write=[f"{MARKUP}*"], requests_per_second=50)
        root.users.set_quota(f"{MARKUP}*", bytes_max=2048)
        root.write(f"{MARKUP}/a", b"12345")
    with signed_in(browser, aged, UPGRADED, "root", aged.token) as page:
        page.get_by_role("link", name="Admin").click()
        users = page.get_by_role("region", name="Users").get_by_role("listitem")
        expect(users.first).to_contain_text(re.compile(rf"{MARKUP}write {MARKUP}\*Token set .* 50 requests/s"))
        expect(users.filter(has_text="root")).to_contain_text(re.compile(r"set .*\b20\d\d\b"))
        expect(rows_of(page, "Quotas")).to_have_text([re.compile(rf"{MARKUP}\*5 bytes of 2.0 .*B1")])
        expect(page.locator("main img")).to_have_count(0)


def test_a_reader_sees_sizes_and_is_offered_no_changes(browser: Browser, aged: AgedCluster) -> None:
    with aged.client(UPGRADED) as root:
        token = root.users.add("anna", read=["shop/", "team/report*"], write=["anna/"])
        for name in ("anna/notes", "team/report", "team/secret/plans"):
            root.write(name, b"12345")
        with signed_in(browser, aged, UPGRADED, "anna", token) as page:
            expect(page.get_by_role("row").filter(has_text="team/")).to_contain_text("5 bytes")
            root.write("team/reports/old", b"123")
            # The page waits 100 times as long as its last request took, which can be a second on a busy machine.
            expect(page.get_by_role("row").filter(has_text="team/")).to_contain_text("8 bytes", timeout=90_000)
            expect(page.get_by_role("link", name="Admin")).to_have_count(0)
            with page.expect_response(re.compile(r"/admin(\?|$)")) as answer:
                page.evaluate("location.hash = '#/admin'")
            assert answer.value.status == 403
            for folder, name, offers in (("team", "report", 0), ("anna", "notes", 1)):
                page.evaluate(f"location.hash = '#/file/{folder}/{name}'")
                expect(page.get_by_role("heading", name=name)).to_be_visible()
                panel = page.get_by_role("article")
                expect(panel.get_by_role("button", name="Download")).to_be_visible()
                expect(panel.get_by_role("link", name="Edit")).to_have_count(offers)
                expect(panel.get_by_role("button", name="Delete")).to_have_count(offers)
                expect(page.get_by_role("button", name="Upload", exact=True)).to_have_count(offers)
                page.get_by_label(f"Select {name}", exact=True).check()
                expect(page.get_by_role("group", name="Selection").get_by_text("Delete")).to_be_visible(
                    visible=bool(offers)
                )
