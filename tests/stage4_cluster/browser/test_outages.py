"""Every view says when the cluster can't serve, and none of them looks empty then."""

import pytest
from playwright.sync_api import expect

from fileserver import testing
from fileserver.client import Client

pytestmark = pytest.mark.slow
VIEWS = ("overview", "changes", "admin", "past/notes/", "bucket/notes/", "file/notes/today", "files/", "files/notes/")


def test_every_view_reports_an_outage_until_it_ends(browser):
    with testing.cluster(3) as cluster, browser.new_page() as page:
        with Client(cluster.servers) as client:
            client.write("notes/today", "call the bank")
        banner, connection = page.get_by_role("status", name="State of the cluster"), page.locator("#connection")
        page.goto(f"{cluster.url()}/#/files/nothing/")
        expect(page.get_by_text("There is no such bucket")).to_be_visible()
        expect(connection).to_have_text("Connected to server 1")

        cluster.kill(3)
        expect(banner).to_contain_text("Server 3 is down. All files are available.")
        expect(connection).to_have_text("Connected to server 1")

        cluster.kill(2)
        expect(page.get_by_role("heading", name="The files can't be listed")).to_be_visible()
        page.reload()
        for view in VIEWS:
            page.goto(f"{cluster.url()}/#/{view}")
            expect(banner).to_contain_text("Too many servers are down")
            expect(connection).to_have_text("Unavailable")
            for claim in (
                "No files",
                "No buckets",
                "is empty",
                "No changes",
                "No deleted files",
                "no users",
                "no such",
            ):
                expect(page.get_by_role("main")).not_to_contain_text(claim)

        cluster.restart(2, 3)
        expect(page.get_by_role("link", name="today")).to_be_visible()
        expect(banner).not_to_be_visible()

        cluster.kill(1, 2, 3)
        expect(banner).to_contain_text("The cluster can't be reached")
        expect(page.get_by_text("This list may be out of date")).to_be_visible()
        banner.get_by_role("link", name="Details").click()
        expect(page.get_by_role("heading", level=1)).to_have_text("The cluster can't be reached")
        assert page.page_errors() == []


def test_a_save_without_a_majority_says_that_it_waits(browser):
    with testing.cluster(3) as cluster, browser.new_page() as page, Client(cluster.servers) as client:
        client.write("notes/today", "old")
        page.goto(f"{cluster.url()}/#/file/notes/today?edit")
        page.get_by_label("Text").fill("new")
        cluster.kill(2, 3)
        page.keyboard.press("Control+s")
        expect(page.get_by_text("Waiting for the servers").or_(page.get_by_text("Not saved yet"))).to_be_visible()

        cluster.restart(2, 3)
        expect(page.get_by_role("status", name="State of the cluster")).not_to_be_visible()
        page.keyboard.press("Control+s")
        expect(page.get_by_role("button", name="Done")).to_be_enabled()
        for text in ("Waiting for the servers", "Not saved yet"):
            expect(page.get_by_text(text)).to_have_count(0)
        assert client.read("notes/today").text == "new"
