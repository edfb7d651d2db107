"""The page says only what has happened, and why."""

import re
from datetime import UTC, datetime, timedelta

import pytest
from playwright.sync_api import expect

from fileserver import testing
from fileserver.client import Client
from tests.support.browser import (
    PATIENCE_SECONDS,
    PHONE,
    button,
    choose,
    expect_notice,
    held_request,
    lose_next_response,
)
from tests.support.s3_clients import s3_client


@pytest.fixture(scope="module")
def server():
    with testing.cluster(http_hosts=["files.test"]) as cluster:
        yield cluster


@pytest.fixture
def anna(server):
    with Client(server.servers, name="anna") as client:
        yield client


@pytest.fixture
def s3(server):
    with s3_client(server.address(port="s3").port, "any", "thing") as client:
        yield client


@pytest.fixture
def page(browser, server):
    with browser.new_page(base_url=server.url(), timezone_id="UTC") as page:
        page.set_default_timeout(PATIENCE_SECONDS * 1000)
        yield page
        assert page.page_errors() == []


def notices(page):
    return page.locator("#notices")


def dialog(page):
    return page.get_by_role("dialog")


def names(client, folder):
    return [each.path.removeprefix(folder) for each in client.list(folder)]


def start_renaming(page, name):
    button(page, "Rename").click()
    page.get_by_label("New name").fill(name)


def upload(page, name, content):
    with page.expect_file_chooser() as chooser:
        button(page, "Upload").click()
    chooser.value.set_files({"name": name, "mimeType": "text/plain", "buffer": content})


# What didn't happen


def test_a_rename_is_not_undone_after_the_file_has_moved_again(page, anna):
    anna.write("twice/a", "x")
    page.goto("/#/file/twice/a")
    start_renaming(page, "b")
    page.keyboard.press("Enter")
    expect(notices(page)).to_contain_text("Renamed a to b")
    anna.rename("twice/b", "twice/old/b")
    button(notices(page), "Undo").click()
    question = page.get_by_role("dialog", name="1 file is in the way")
    expect(question).to_contain_text("twice/b: it was moved again by anna, to twice/old/b.")
    question.get_by_role("button", name="Skip").click()
    expect(notices(page)).to_have_text("Nothing was changed. Skipped twice/b")
    assert names(anna, "twice/") == ["old/b"]


def test_two_renames_are_undone_only_newest_first(page, anna):
    anna.write("chain/a", "x")
    anna.rename("chain/a", "chain/b")
    anna.rename("chain/b", "chain/c")
    page.goto("/#/changes")

    def undo(rename):
        page.get_by_role("row", name=f"renamed {rename}").get_by_role("button").click()
        button(dialog(page), "Undo").click()

    undo("chain/a to chain/b")
    button(page.get_by_role("dialog", name="1 file is in the way"), "Cancel").click()
    undo("chain/b to chain/c")
    expect(notices(page)).to_contain_text("Undid version")
    undo("chain/a to chain/b")
    expect(notices(page).get_by_text("Undid version")).to_have_count(2)
    assert names(anna, "chain/") == ["a"]


def test_a_file_that_has_moved_meanwhile_is_not_called_renamed(page, anna):
    for name in ("draft", "final"):
        anna.write(f"late/{name}", name)
    page.goto("/#/file/late/draft")
    start_renaming(page, "final")
    anna.rename("late/draft", "late/other")
    page.keyboard.press("Enter")
    expect(notices(page)).to_have_text("late/draft no longer exists. Somebody has moved or deleted it.")
    assert anna.read("late/final").text == "final"


def test_a_rename_whose_response_is_lost_is_reported(page, anna):
    anna.write("lost/a", "x")
    page.goto("/#/file/lost/a")
    lose_next_response(page, "MOVE", "**/files/**")
    start_renaming(page, "b")
    page.keyboard.press("Enter")
    expect(notices(page)).to_contain_text("Renamed a to b")


def test_files_that_have_moved_meanwhile_are_not_called_deleted(page, anna):
    for name in "abc":
        anna.write(f"doomed/{name}", name)
    page.goto("/#/file/doomed/a")
    with held_request(page, "POST", "**/transaction"):
        button(page, "Delete").click()
        anna.rename("doomed/a", "safe/a")
    expect(notices(page)).to_have_text("Not deleted: anna has moved doomed/a to safe/a.")

    page.goto("/#/files/doomed/")
    choose(page, "Delete all files")
    expect(dialog(page)).to_contain_text("2 files")
    anna.rename("doomed/b", "safe/b")
    button(dialog(page), "Delete").click()
    expect(notices(page)).to_contain_text("Deleted 1 file")
    expect(notices(page)).to_contain_text("Not deleted, because somebody has just moved or removed them: doomed/b")


def test_no_undo_promises_to_bring_back_a_file_of_a_purged_bucket(page, anna):
    anna.keep("purged/")
    anna.write("purged/a", "x")
    page.goto("/#/bucket/purged/")
    button(page, "Delete this bucket").click()
    page.get_by_label("Type the bucket's name").fill("purged")
    page.keyboard.press("Enter")
    expect(notices(page)).to_contain_text("Deleted the bucket")
    page.goto("/#/file/purged/a?history")
    expect(page.get_by_text("The file was removed. Its last content is no longer kept.")).to_be_visible()
    expect(button(page, "Undo this change")).to_have_count(0)

    anna.write("purged/new", "x")
    page.goto("/#/changes")
    page.get_by_role("row", name="deleted purged/a").get_by_role("button").click()
    expect(notices(page)).to_contain_text("This can't be undone")
    expect(dialog(page)).to_have_count(0)


# Reasons


def test_an_undo_says_why_it_skips_each_file(page, server, anna):
    with Client(server.servers, name="app") as app:
        for name in ("between", "later"):
            anna.write(f"mixed/{name}", "good")
            app.write(f"mixed/{name}", "bad")
            anna.write(f"mixed/{name}", "better")
        app.write("mixed/between", "bad again")
    page.goto("/#/changes")
    page.get_by_label("User", exact=True).fill("app")
    button(page, "Undo these changes").click()
    expect(dialog(page)).to_contain_text("mixed/between: it was changed by anna between two of the changes")
    expect(dialog(page)).to_contain_text("mixed/later: it was changed again by anna")


def test_a_slow_save_says_so_and_is_recognized_if_it_arrives_late(page, anna):
    anna.write("slow/a", "old")
    page.goto("/#/file/slow/a?edit")
    page.get_by_label("Text").fill("new")
    timeout = {"status": 504, "headers": {"Retry-After": "0.7"}, "json": {"detail": "outcome unknown"}}
    page.route(
        "**/files/**", lambda route: route.fulfill(**timeout) if route.request.method == "PUT" else route.fallback()
    )
    with expect_notice(page, "^Waiting for the servers…$"):
        page.keyboard.press("Control+s")
        expect(page.get_by_text("Saving…")).to_be_visible()
    expect(page.get_by_role("alert")).to_contain_text("Not saved yet, or not confirmed")
    anna.write("slow/a", "new")
    expect(notices(page)).to_have_text("Saved slow/a")
    expect(page.get_by_role("alert")).to_have_count(0)
    expect(button(page, "Done")).to_be_visible()


def test_a_draft_that_equals_the_file_is_not_called_unsaved(page, anna):
    anna.write("drafts/a", "old")
    page.goto("/#/file/drafts/a?edit")
    page.get_by_label("Text").fill("new")
    page.keyboard.press("Escape")
    expect(page.get_by_text("aren't saved yet")).to_be_visible()
    anna.write("drafts/a", "new")
    expect(page.get_by_label("Content", exact=True)).to_have_text("new")
    expect(page.get_by_text("aren't saved yet")).to_have_count(0)


def test_a_comparison_describes_the_other_version(page, anna):
    anna.keep("compared/")
    text, binary, _ = (anna.write("compared/a", each) for each in (b"one", bytes(3), b"three"))
    page.goto("/#/file/compared/a?history")
    expect(page.get_by_text(f"Version {binary} is binary data (3 bytes)")).to_be_visible()
    choice = page.get_by_label("Compare with").get_by_role("option").last
    expect(choice).to_have_text(re.compile(rf"version {text} by anna \(.*\d\d:\d\d:\d\d\)"))


def test_a_protected_bucket_without_files_says_when_it_can_be_deleted(page, s3):
    until = datetime.now(UTC).replace(microsecond=0) + timedelta(days=3)
    s3.create_bucket(Bucket="vault", ObjectLockEnabledForBucket=True)
    s3.put_object(Bucket="vault", Key="a", Body=b"x", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=until)
    s3.delete_object(Bucket="vault", Key="a")
    page.goto("/#/bucket/vault/")
    button(page, "Delete this bucket").click()
    expect(notices(page)).to_contain_text("protected versions of deleted files: vault/a")
    expect(notices(page)).to_contain_text(re.compile(rf"ends on {until.day} \w+ {until:%Y, %H:%M:%S}"))


def test_only_a_locked_bucket_with_files_advises_deleting_them(page, anna):
    anna.keep("locked/", days=30, lock=True)
    anna.write("locked/a", "x")
    page.goto("/#/bucket/locked/")
    button(page, "Delete this bucket").click()
    expect(page.get_by_role("alert")).to_contain_text("Delete its files, and try again 30 days later")
    button(notices(page), "Close").click()
    anna.rename("locked/a", "unlocked/a")
    button(page, "Delete this bucket").click()
    expect(page.get_by_role("alert")).to_contain_text("The protection ends on")
    expect(page.get_by_role("alert")).not_to_contain_text("Delete its files")


def test_a_quota_accounts_for_unfinished_uploads_and_explains_a_refusal(page, s3):
    s3.create_bucket(Bucket="parts")
    upload_id = s3.create_multipart_upload(Bucket="parts", Key="a")["UploadId"]
    s3.upload_part(Bucket="parts", Key="a", UploadId=upload_id, PartNumber=1, Body=bytes(2048))
    page.goto("/#/bucket/parts/")
    expect(page.get_by_text("Unfinished uploads use 2.0 KB")).to_be_visible()
    button(page, "Set quota").click()
    page.get_by_label("Maximum size").fill("1")
    page.get_by_label("Unit").select_option("KB")
    button(page, "Save").click()
    expect(page.get_by_text("The bucket already uses 2.0 KB")).to_be_visible()
    button(page, "Set the quota").click()
    expect(page.get_by_text("2.0 KB of 1.0 KB used, counting kept versions and unfinished uploads")).to_be_visible()
    page.goto("/#/files/parts/")
    upload(page, "b", b"x")
    expect(page.get_by_role("list", name="Failed uploads")).to_contain_text("The quota for such files is used up")


def test_a_new_bucket_names_the_quota_that_it_inherits(page, anna):
    anna.users.set_quota("team-", bytes_max=2048)
    page.goto("/#/files/")
    button(page, "New bucket").click()
    page.get_by_label("Name", exact=True).fill("team-red")
    expect(dialog(page)).to_contain_text("A quota applies to this name: 0 bytes of 2.0 KB used")
    page.get_by_label("Name", exact=True).fill("teams")
    expect(dialog(page)).not_to_contain_text("A quota applies")


def test_renaming_a_bucket_says_that_the_old_one_stays(page, anna):
    anna.keep("before/")
    anna.write("before/a", "x")
    page.goto("/#/files/before/")
    choose(page, "Rename")
    expect(dialog(page)).to_contain_text("it stays until you delete it")
    page.get_by_label("New name").fill("after")
    page.keyboard.press("Enter")
    button(page, "Move anyway").click()
    expect(notices(page)).to_contain_text("The old bucket stays, with settings or kept versions: before/")


# Ordinary use


def test_an_upload_is_repeated_if_the_server_is_busy(page, anna):
    anna.write("busy/", "")
    page.goto("/#/files/busy/")
    page.route("**/busy%2Fa", lambda route: route.fulfill(status=503, headers={"Retry-After": "0.1"}), times=2)
    upload(page, "a", b"content")
    expect(page.get_by_text("Uploaded 1 file")).to_be_visible()
    assert anna.read("busy/a").text == "content"


def test_the_address_of_a_share_link_does_not_change_public_urls(page, anna):
    anna.write("site/a", "x")
    page.goto("/#/bucket/site/")
    button(page, "Make public").click()
    button(dialog(page), "Make public").click()
    expect(button(page, "Make private")).to_be_visible()
    page.goto("/#/file/site/a")
    button(page, "Share").click()
    public_url = page.get_by_label("Public URL", exact=True).input_value()
    page.get_by_label("Public S3 address").fill("http://files.test")
    button(page, "Create link").click()
    button(dialog(page), "Close").click()
    button(page, "Share").click()
    expect(page.get_by_label("Public URL", exact=True)).to_have_value(public_url)


def test_a_phone_shows_the_folder_and_the_name_of_a_change(page, anna):
    anna.write("customers/2026/northern-region/invoice-for-the-third-quarter.pdf", "x")
    page.set_viewport_size(PHONE)
    page.goto("/#/changes")
    parts = page.get_by_role("link", name="customers/2026/").locator(".head, .tail")
    expect(parts).to_have_count(3)
    assert parts.evaluate_all("parts => parts.every((each) => each.scrollWidth <= each.clientWidth)")


def test_a_phone_lines_up_the_sizes_of_buckets_with_and_without_settings(page, anna):
    anna.keep("aa-versioned/")
    for bucket in ("aa-versioned", "aa-plain"):
        anna.write(f"{bucket}/a", "x")
    page.set_viewport_size(PHONE)
    page.goto("/#/files/")
    expect(page.get_by_role("row", name="aa-versioned/")).to_contain_text("Versioning")
    for column in (".size", ".changed"):
        edges = page.locator(f".row {column}").evaluate_all(
            "all => all.map((each) => each.getBoundingClientRect().right)"
        )
        assert len({*edges}) == 1
