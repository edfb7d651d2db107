"""What the web page does to deadlines and locks."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Locator, Page, Route, expect

from fileserver import testing
from fileserver.client import Client
from tests.support.browser import PATIENCE_SECONDS, choose
from tests.support.gateway import Web


@pytest.fixture(scope="module")
def server() -> Iterator[testing.Cluster]:
    with testing.cluster() as cluster:
        yield cluster


@pytest.fixture
def client(server: testing.Cluster) -> Iterator[Client]:
    with Client(server.servers) as client:
        yield client


@pytest.fixture
def web(server: testing.Cluster) -> Web:
    return Web(int(server.url().rpartition(":")[2]), client_port=0)


@pytest.fixture
def page(browser: Browser, server: testing.Cluster) -> Iterator[Page]:
    errors: list[str] = []
    with browser.new_page(base_url=server.url()) as page:
        page.set_default_timeout(PATIENCE_SECONDS * 1000)
        page.on("pageerror", lambda error: errors.append(str(error)))
        yield page
    assert not errors


def press(within: Page | Locator, name: str) -> None:
    within.get_by_role("button", name=name, exact=True).click()


def expect_notice(page: Page, text: str) -> None:
    expect(page.locator("#notices")).to_contain_text(text)


def ttl(web: Web, name: str) -> int:
    answer = web("HEAD", f"/files/{name}")
    assert answer.status == 200
    return int(answer.headers.get("expires-in", 0))


def restore_oldest_version(page: Page, name: str) -> None:
    page.goto(f"/#/file/{name}?history")
    page.get_by_role("list", name="Versions").get_by_role("button").last.click()
    press(page, "Revert to this version")


def test_an_upload_respects_a_touch_during_its_question(page: Page, client: Client, web: Web) -> None:
    client.write("upload/a", "draft", expires_in_seconds=100)
    page.goto("/#/files/upload/")
    with page.expect_file_chooser() as chooser:
        page.get_by_role("button", name="Upload", exact=True).first.click()
    chooser.value.set_files({"name": "a", "mimeType": "text/plain", "buffer": b"final"})
    page.get_by_role("button", name="Replace").wait_for()
    client.touch("upload/a", 5000)
    with page.expect_response(lambda response: response.request.method == "PUT") as put:
        press(page, "Replace")
    assert put.value.ok
    assert ttl(web, "upload/a") > 4000


def test_saving_preserves_the_deadline(page: Page, client: Client, web: Web) -> None:
    def touch_first(route: Route) -> None:
        if route.request.method == "PUT":
            client.touch("edited", 5000)
        route.continue_()

    client.write("edited", "one", expires_in_seconds=100)
    page.goto("/#/file/edited?edit")
    page.get_by_label("Text").fill("two")
    page.route("**/files/edited", touch_first)
    press(page, "Save")
    expect_notice(page, "Saved edited")
    assert ttl(web, "edited") > 4000


def test_a_save_whose_response_is_lost_is_not_a_conflict(page: Page, client: Client) -> None:
    def lose_first_response(route: Route) -> None:
        if route.request.method == "PUT" and client.read("lost").content == b"one":
            assert route.fetch(post_data="two").ok
            client.write("lost", "three")
            route.abort()
        else:
            route.continue_()

    client.write("lost", "one")
    with page.expect_response("**/cluster"):
        page.goto("/#/file/lost?edit")
    page.get_by_label("Text").fill("two")
    page.route("**/files/lost", lose_first_response)
    with page.expect_response(lambda response: response.request.method == "PUT") as repeated:
        press(page, "Save")
    assert repeated.value.status == 200
    assert client.read("lost").content == b"three"


def test_restoring_a_version_leaves_the_deadline_alone(page: Page, client: Client, web: Web) -> None:
    client.write("reverted", "one")
    client.write("reverted", "two", expires_in_seconds=5000)
    restore_oldest_version(page, "reverted")
    expect_notice(page, "is as it was")
    assert ttl(web, "reverted") > 4000


@pytest.mark.usefixtures("without_net")
def test_a_restored_file_is_not_silently_permanent(page: Page, client: Client, web: Web) -> None:
    client.write("token", "secret", expires_in_seconds=100)
    client.write("token", "overwritten")  # The history records no TTL for an overwritten version.
    client.delete("token")
    restore_oldest_version(page, "token")
    expect_notice(page, "It has no expiry")
    press(page, "Set an expiry")
    with page.expect_response(lambda response: response.request.method == "PATCH"):
        press(page, "Set")
    assert ttl(web, "token") > 3000


def test_undoing_the_deletion_of_permanent_files_mentions_no_expiry(page: Page, client: Client) -> None:
    client.write("lasting/a", "x")
    page.goto("/#/file/lasting/a")
    press(page, "Delete")
    press(page, "Undo")
    expect(page.locator("#notices")).to_have_text("Undid the deletion of lasting/a")
    choose(page, "Delete all files")
    press(page.get_by_role("dialog"), "Delete")
    press(page, "Undo")
    expect(page.get_by_text("Undid the deletion of 1 file", exact=True)).to_be_visible()


def test_a_file_that_replaces_its_permanent_successor_is_not_silently_permanent(page: Page, client: Client) -> None:
    client.keep("reused*")
    client.write("reused", "secret", expires_in_seconds=100)
    client.delete("reused")
    client.write("reused", "successor")
    restore_oldest_version(page, "reused")
    expect_notice(page, "It has no expiry")


def test_locks_are_not_brought_back(page: Page, client: Client, web: Web) -> None:
    client.write("jobs/data", "x", expires_in_seconds=100)
    for name in ("jobs/lock", "single-lock"):
        client.write(name, "holder", expires_in_seconds=100, attributes={"quintet-lock": "1"})
    page.goto("/#/file/single-lock")
    press(page, "Delete")
    press(page.get_by_role("dialog"), "Delete")
    expect_notice(page, "Deleted single-lock")
    assert page.get_by_role("button", name="Undo", exact=True).count() == 0
    page.goto("/#/files/jobs/")
    choose(page, "Delete all files")
    press(page.get_by_role("dialog"), "Delete")
    expect_notice(page, "Not deleted, because they are held locks")
    client.delete("jobs/lock", client.stat("jobs/lock").version)
    press(page, "Undo")
    expect_notice(page, "Undid the deletion of 1 file")
    assert not client.exists("jobs/lock")
    assert ttl(web, "jobs/data") > 0
    restore_oldest_version(page, "jobs/lock")
    expect_notice(page, "A lock can't be reverted")
    assert not client.exists("jobs/lock")


def test_a_held_lock_is_not_replaced(page: Page, client: Client, web: Web) -> None:
    client.write("held", "data")
    client.delete("held")
    with client.lock("held"):
        restore_oldest_version(page, "held")
        expect_notice(page, "A lock can't be reverted or replaced")
        assert web("GET", "/files/held").body != b"data"


def test_a_folder_revert_and_its_undo_leave_deadlines_alone(page: Page, client: Client, web: Web) -> None:
    web("PUT", "/rules?prefix=shop/")
    client.write("shop/deleted", "x")
    good = client.write("shop/cart", "one")
    client.delete("shop/deleted")
    client.write("shop/cart", "two", expires_in_seconds=5000)
    with client.lock("shop/lock"):
        page.goto(f"/#/past/shop/?{good}")
        press(page, "Revert the folder to this")
        press(page.get_by_role("dialog"), "Revert")
        expect_notice(page, "Reverted 2 files. 1 file will expire")
        assert ttl(web, "shop/cart") > 4000
        assert client.exists("shop/lock")
    press(page, "Undo")
    expect_notice(page, "The revert is undone")
    assert ttl(web, "shop/cart") > 4000
    assert not client.exists("shop/lock")


def test_the_notice_says_whether_a_kept_file_got_an_expiry(page: Page, client: Client, web: Web) -> None:
    web("PUT", "/rules?prefix=kept/")
    client.write("kept/token", "x", expires_in_seconds=5000)
    client.delete("kept/token")
    page.goto("/#/past/kept/")
    press(page, "Undo the deletion of token")
    expect_notice(page, "Undid the deletion of kept/token")
    is_told = "no expiry" in page.locator("#notices").inner_text()
    is_permanent = ttl(web, "kept/token") == 0
    assert is_told == is_permanent
