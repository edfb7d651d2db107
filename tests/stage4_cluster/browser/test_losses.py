"""Without the safety net, the page says when a change may be final, and only then."""

import pytest
from playwright.sync_api import expect

from fileserver import testing
from fileserver.client import Client
from tests.support.browser import button, choose
from tests.support.net import turn_off_net


@pytest.fixture(scope="module")
def server():
    with testing.cluster(history_bytes=1 << 20) as cluster:
        turn_off_net(cluster.servers[0])
        yield cluster


@pytest.fixture
def client(server):
    with Client(server.servers) as connected:
        yield connected


@pytest.fixture
def page(browser, server):
    with browser.new_page(base_url=server.url()) as page:
        yield page
        assert page.page_errors() == []


FINAL = "may be final"


def revert_to_oldest(page, path):
    page.goto(f"/#/file/{path}?history")
    page.get_by_role("list", name="Versions").get_by_role("button").last.click()
    button(page, "Revert to this version").click()


def test_a_revert_without_versioning_asks_once(page, client):
    large = bytes(3 << 20)
    client.write("plain/a", "old")
    client.write("plain/a", large)
    revert_to_oldest(page, "plain/a")
    expect(page.get_by_role("dialog")).to_contain_text(FINAL)
    button(page, "Cancel").click()
    assert client.read("plain/a").content == large
    button(page, "Revert to this version").click()
    button(page, "Revert").click()
    expect(page.get_by_text("is as it was")).to_be_visible()
    assert client.read("plain/a").text == "old"


def test_the_code_of_a_loss_decides_whether_the_command_line_is_advised(page, client):
    def refuse_changes(route):
        problem = {"status": 400, "detail": "any words", "code": "undo_needs_copy", "would_lose": ["coded/a"]}
        if route.request.method == "GET":
            route.continue_()
        else:
            route.fulfill(status=400, content_type="application/problem+json", json=problem)

    client.keep("coded/")
    for text in ("old", "new"):
        client.write("coded/a", text)
    page.route("**/revert/coded*", refuse_changes)
    revert_to_oldest(page, "coded/a")
    expect(page.get_by_role("dialog")).to_contain_text("saves a copy first")


def test_a_revert_with_versioning_can_be_undone_even_after_an_outage(page, client):
    client.keep("kept/")
    for text in ("old", "new"):
        client.write("kept/a", text)
    revert_to_oldest(page, "kept/a")
    expect(page.get_by_text("is as it was")).to_be_visible()
    page.context.set_offline(True)
    button(page, "Undo").click()
    expect(page.get_by_role("alert").filter(has=button(page, "Try again"))).to_contain_text("No server can be reached")
    page.context.set_offline(False)
    expect(page.locator("#connection")).to_contain_text("Connected")
    button(page.locator("#notices"), "Try again").click()
    expect(page.get_by_text("The revert is undone")).to_be_visible()
    assert client.read("kept/a").text == "new"


@pytest.mark.parametrize("bucket", ["with-rule", "without-rule"])
def test_each_way_to_replace_a_file_says_whether_it_is_kept(page, client, bucket):
    def expect_verdict(within):
        is_final = bucket == "without-rule"
        expect(within.get_by_text(FINAL).filter(visible=True)).to_have_count(int(is_final))

    def expect_question(title):
        expect(page.get_by_role("dialog", name=title)).to_be_visible()
        expect_verdict(page.get_by_role("dialog"))
        button(page, "Cancel").click()

    client.keep("with-rule/")
    for name in ("a", "b", "from/same", "to/same"):
        version = client.write(f"{bucket}/{name}", "one\n")
    page.goto(f"/#/past/{bucket}/?{version}")
    if bucket == "with-rule":
        button(page, "Revert the folder to this").click()
        expect_question("Revert")

    page.goto(f"/#/files/{bucket}/from/")
    choose(page, "Rename")
    page.locator("input:focus").press_sequentially("to\n")
    expect_question("Replace 1 item?")

    page.goto(f"/#/file/{bucket}/a")
    with page.expect_file_chooser() as chooser:
        button(page, "Upload").click()
    chooser.value.set_files({"name": "a", "mimeType": "text/plain", "buffer": b"two"})
    expect_question("Replace 1 file?")
    button(page.get_by_role("article"), "Rename").click()
    page.locator("input:focus").press_sequentially("b\n")
    expect_question("Replace 1 file?")
    button(page, "Never expires").click()
    expect_question("When does this file expire?")
    page.get_by_role("link", name="History").click()
    button(page, "Undo this change").click()
    expect_question("Undo version")

    page.get_by_role("link", name="Edit").click()
    page.get_by_label("Text").fill("mine\n")
    expect_verdict(page)
    client.write(f"{bucket}/a", "theirs\n")
    button(page, "Compare").click()
    expect(button(page, "Keep mine")).to_be_visible()
    expect_verdict(page)


def test_a_first_rule_asks_before_it_removes_versions_that_an_ended_rule_has_left(page, client):
    client.keep("ended/")
    for number in range(5):
        client.write("ended/inner/a", str(number))
    assert page.request.delete("/rules?prefix=ended/").ok
    page.goto("/#/files/ended/inner/")
    button(page, "History").click()
    button(page, "Set versioning").click()
    page.get_by_label("Versions of each file").fill("1")
    button(page, "Save").click()
    expect(page.get_by_role("dialog", name="Remove versions for good?")).to_contain_text("removes 3 kept versions")
    button(page, "Save and remove").click()
    expect(page.locator("#notices")).to_contain_text("Versioning keeps versions")


def test_an_expiry_is_not_given_to_a_version_that_came_during_its_question(page, client):
    client.write("raced/a", "scratch")
    page.goto("/#/file/raced/a")
    button(page, "Never expires").click()
    expect(page.get_by_role("dialog")).to_be_visible()
    client.write("raced/a", "precious")
    button(page, "Set").click()
    expect(page.get_by_role("alert")).to_contain_text("Somebody else has changed the file")
    assert not client.stat("raced/a").expires_in_seconds


def test_deleting_a_kept_file_asks_if_it_has_unsaved_text(page, client):
    client.keep("drafts/")
    client.write("drafts/a", "saved")
    page.goto("/#/file/drafts/a?edit")
    page.get_by_label("Text").fill("unsaved")
    page.keyboard.press("Escape")
    expect(page.get_by_text("aren't saved yet")).to_be_visible()
    button(page, "Delete").click()
    expect(page.get_by_role("dialog")).to_contain_text("unsaved text for this file is discarded")
