"""The page offers nothing that a user's permissions rule out."""

import json
import re
from contextlib import contextmanager
from http import HTTPStatus

import pytest
from playwright.sync_api import expect

from fileserver import testing
from fileserver.client import Client
from tests.support.browser import button, choose, manage, sign_in


@pytest.fixture(scope="module")
def server():
    with testing.cluster(audit_log=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def operator(server):
    with Client(server.servers, auth=server.operator(server.address())) as client:
        client.users.add("root", admin=[""])
        client.users.remove("anyone")
        client.keep("photos/", days=7)
        for name in ("photos/cat", "photos/old", "other/a"):
            client.write(name, "1")
        client.delete("photos/old")
        yield client


@contextmanager
def signed_in(browser, server, user, token):
    """Yield a user's page. No request may be denied."""
    with browser.new_page(base_url=server.url()) as page:
        denied = []
        page.on("response", lambda response: response.status == HTTPStatus.FORBIDDEN and denied.append(response.url))
        page.goto("/#/files/")
        with page.expect_response(lambda response: response.url.endswith("/rights") and response.ok):
            sign_in(page, user, token)
        yield page
        assert (denied, page.page_errors()) == ([], [])
    events = map(json.loads, next(server.directory.rglob("audit.log")).read_text().splitlines())
    assert [it for it in events if (it["event"], it["user"]) == ("denied", user)] == []


def expect_tools(page, buttons, items=()):
    """Expect exactly these buttons above the list, and these items in their menu."""
    expect(page.locator(".tools").get_by_role("button")).to_have_text(buttons)
    if items:
        button(page, "More").click()
        expect(page.get_by_role("menuitem")).to_have_text(items)
        page.keyboard.press("Escape")


def expect_no_settings_to_change(page):
    page.goto("/#/bucket/photos/")
    expect(page.get_by_role("button", name="Copy the endpoint")).to_be_visible()
    expect(page.get_by_role("main").get_by_role("button")).to_have_text(["Copy"] * 3)


def expect_no_revert(page, folder):
    page.goto(f"/#/past/{folder}")
    page.get_by_role("link", name="At an earlier time").click()
    expect(button(page, "Show")).to_be_visible()
    expect(page.locator(".summary")).not_to_have_text("Loading…")
    expect(page.get_by_role("button", name="Revert")).to_have_count(0)


def test_a_reader_is_offered_no_change(browser, server, operator):
    with signed_in(browser, server, "reader", operator.users.add("reader", read=["photos/"])) as page:
        expect_tools(page, ["History", "More"], ["Download as a zip file"])
        page.get_by_role("link", name="photos/").click()
        page.get_by_label("Select cat").check()
        expect_tools(page, ["", "Download"])
        page.get_by_role("link", name="cat").click()
        expect(page.get_by_role("article").locator(".actions > *")).to_have_text(["Download"])
        expect_no_settings_to_change(page)
        expect_no_revert(page, "photos/")
        page.goto("/#/changes")
        expect(page.get_by_role("row", name="photos/cat")).to_be_visible()
        expect(page.get_by_role("button", name=re.compile("Undo"))).to_have_count(0)


def test_a_user_with_one_bucket_can_change_only_its_files(browser, server, operator):
    token = operator.users.add("app", write=["photos/"])
    operator.users.new_key("app")
    with signed_in(browser, server, "app", token) as page:
        expect_tools(page, ["Undo a deletion", "History", "More"], ["Download as a zip file"])
        button(page, "Undo a deletion").click()
        button(page.get_by_role("dialog"), "Undo").click()
        expect(page.locator("#notices")).to_contain_text("Undid the deletion")
        page.get_by_label("Select photos/").check()
        expect_tools(page, ["", "Download"])

        page.get_by_role("link", name="photos/").click()
        items = ["Upload folder", "New folder", "New file", "Download as a zip file", "Delete all files"]
        expect_tools(page, ["Upload", "Undo a deletion", "History", "More"], items)
        page.get_by_role("link", name="cat").click()
        button(page.get_by_role("article"), "Move").click()
        page.get_by_label("To the folder").fill("")
        page.keyboard.press("Enter")
        expect(page.get_by_role("dialog")).to_contain_text("You may only write to paths that start with photos/")
        button(page, "Cancel").click()
        button(page, "Share").click()
        button(page, "Create link").click()
        button(page.get_by_role("dialog", name="Your link"), "Close").click()
        expect_no_settings_to_change(page)
        expect_no_revert(page, "")


def test_a_writer_can_create_and_delete_their_own_bucket(browser, server, operator):
    with signed_in(browser, server, "shop", operator.users.add("shop", write=["shop/"])) as page:
        button(page, "New bucket").click()
        page.keyboard.type("shop\n")
        expect(page.get_by_text("This bucket is empty")).to_be_visible()
        choose(page, "Delete this bucket")
        button(page.get_by_role("dialog"), "Delete").click()
        expect(page.get_by_text("Deleted the bucket shop")).to_be_visible()


@pytest.mark.parametrize(("view", "action"), [("files", "Undo a deletion"), ("past", "Undo all deletions")])
def test_only_the_deletions_of_writable_files_are_offered(browser, server, operator, view, action):
    folder = f"team-{view}/"
    token = operator.users.add(f"member-{view}", read=[folder], write=[f"{folder}own/"])
    operator.keep(folder, days=7)
    for name in ("own/a", "foreign", "own/b"):
        operator.write(folder + name, "1")
        operator.delete(folder + name)
    with signed_in(browser, server, f"member-{view}", token) as page:
        page.goto(f"/#/{view}/{folder}")
        expect(page.get_by_role("main")).to_contain_text(folder.rstrip("/"))
        button(page, action).click()
        expect(page.get_by_role("dialog")).to_contain_text("2 files")
        button(page.get_by_role("dialog"), "Undo").click()
        expect(page.locator("#notices")).to_have_text("Undid the deletion of 2 files")
    assert [each.path for each in operator.list(folder)] == [f"{folder}own/a", f"{folder}own/b"]


def test_a_buckets_admin_is_offered_only_what_they_can_grant(browser, server, operator):
    operator.users.add("viewer", read=["photos/"])
    token = operator.users.add("curator", admin=["photos/"], read=["other/"])
    with signed_in(browser, server, "curator", token) as page:
        page.goto("/#/bucket/photos/")
        manage(page, "viewer", "Permissions")
        button(page, "Add a permission").click()
        place = page.get_by_label("Bucket or folder").last
        place.click()
        expect(page.get_by_role("listbox").get_by_role("option")).to_have_text(["photos/"])
        place.fill("All files")
        button(page, "Save").click()
        expect(page.get_by_role("alert")).to_contain_text("only grant access within photos/")


def test_a_forbidden_folder_is_asked_for_again_only_when_the_rights_change(browser, server, operator):
    token = operator.users.add("guest", read=["photos/"])
    with browser.new_page(base_url=server.url()) as page:
        page.clock.install()
        page.goto("/#/files/photos/")
        sign_in(page, "guest", token)
        expect(page.get_by_role("link", name="cat")).to_be_visible()
        page.goto("/#/files/other/")
        expect(page.get_by_role("heading", name="The files can't be listed")).to_be_visible()
        expect(button(page, "History")).to_have_count(0)
        listings = []
        page.on("request", lambda request: "prefix=other" in request.url and listings.append(request.url))
        with page.expect_response("**/rights"):
            page.clock.run_for(4000)
        assert listings == []
        operator.users.change("guest", read=["photos/", "other/"])
        expect(page.get_by_role("link", name="a", exact=True)).to_be_visible()
