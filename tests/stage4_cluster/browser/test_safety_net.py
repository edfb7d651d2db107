"""The page with the safety net. The cluster has no history, so that nothing else can bring a file back."""

import re
from contextlib import contextmanager

import pytest
from playwright.sync_api import expect

from fileserver import testing
from fileserver.client import Client
from tests.support.browser import button, choose, sign_in
from tests.support.clusters import noise
from tests.support.gateway import alone, web_next_to
from tests.support.net import turn_off_net, write_more_than_fits
from tests.support.programs import invoke

FINAL = "may be final"
KEEPS = "for 7 days, as space permits"


@pytest.fixture(scope="module")
def server():
    with testing.cluster(history_bytes=0) as cluster:
        yield cluster


@pytest.fixture
def client(server):
    with Client(server.servers, name="anna") as connected:
        yield connected


@contextmanager
def opened(browser, url):
    with browser.new_page(base_url=url) as page:
        yield page
        assert page.page_errors() == []


@pytest.fixture
def page(browser, server):
    with opened(browser, server.url()) as page:
        yield page


def contents(client, folder):
    return {each.text_name: each.content for each in client.read_all(folder)}


def undo(page, outcome):
    button(page.locator("#notices"), "Undo").click()
    expect(page.locator("#notices")).to_contain_text(outcome)


def upload(page, **files):
    with page.expect_file_chooser() as chooser:
        button(page, "Upload").click()
    chooser.value.set_files([{"name": name, "mimeType": "text/plain", "buffer": it} for name, it in files.items()])


def test_a_large_file_is_deleted_without_a_question_and_comes_back(page, client):
    content = noise(1, 1 << 20) * 20
    client.write("large/video", content, expires_in_seconds=9000)
    page.goto("/#/file/large/video")
    button(page, "Delete").click()
    undo(page, "Undid the deletion of large/video")
    assert client.stat("large/video").expires_in_seconds > 8000
    assert client.read("large/video").content == content


def test_a_folder_of_several_batches_comes_back(page, client):
    for part in "ab":
        with client.transaction() as changes:
            for number in range(550):
                changes.write(f"whole/album/{part}/{number}", f"{part}{number}")
    client.write("whole/album/video", noise(2, 1 << 20) * 20)
    before = contents(client, "whole/")
    page.goto("/#/files/whole/album/")
    choose(page, "Delete this folder")
    expect(page.get_by_role("dialog")).to_contain_text(KEEPS)
    expect(page.get_by_role("dialog")).not_to_contain_text(FINAL)
    button(page.get_by_role("dialog"), "Delete").click()
    undo(page, "Undid the deletion of 1,101 files")
    assert contents(client, "whole/") == before


def test_undoing_an_upload_brings_back_what_it_replaced_and_leaves_the_new_files(page, client):
    before = {"uploads/a": b"old", "uploads/b": noise(3, 3 << 20)}
    for name, content in before.items():
        client.write(name, content)
    page.goto("/#/files/uploads/")
    upload(page, a=b"new", b=b"new", c=b"new")
    expect(page.get_by_role("dialog")).to_contain_text(f"The safety net keeps the replaced content {KEEPS}")
    button(page, "Replace").click()
    expect(page.locator("#notices")).to_contain_text("Replaced 2 files")
    undo(page, "Undid the replacement of 2 files")
    assert contents(client, "uploads/") == before | {"uploads/c": b"new"}


def test_a_files_versions_are_listed_and_reverted_without_a_question(page, client):
    client.write("versions/a", "first")
    client.delete("versions/a")
    client.write("versions/a", "second")
    page.goto("/#/file/versions/a?history")
    versions = page.get_by_role("list", name="Versions").get_by_role("button")
    expect(versions).to_contain_text(["anna wrote", "anna deleted", "anna wrote"])
    versions.last.click()
    button(page, "Revert to this version").click()
    expect(page.get_by_text("is as it was")).to_be_visible()
    assert client.read("versions/a").text == "first"
    undo(page, "The revert is undone")
    assert client.read("versions/a").text == "second"


def test_the_net_and_its_deleted_files_are_shown_and_brought_back(page, client):
    for name in "abc":
        client.write(f"shown/{name}", name)
        client.delete(f"shown/{name}")
    held = f"it holds {client.status()['safety_net']['versions']:,} versions with"
    page.goto("/#/overview")
    expect(page.get_by_text(KEEPS)).to_contain_text(held)
    page.goto("/#/past/shown/")
    expect(page.get_by_text(KEEPS)).to_contain_text("It reaches back to")
    button(page, "Undo the deletion of a").click()
    expect(page.get_by_text("2 deleted files")).to_be_visible()
    button(page, "Undo all deletions").click()
    button(page.get_by_role("dialog"), "Undo").click()
    expect(page.get_by_text("Undid the deletion of 2 files")).to_be_visible()

    client.delete("shown/b")
    page.goto("/#/files/shown/")
    button(page, "Undo a deletion").click()
    expect(page.get_by_role("dialog")).to_contain_text("by anna")
    button(page.get_by_role("dialog"), "Undo").click()
    expect(page.get_by_text("Undid the deletion of 1 file")).to_be_visible()
    assert len(contents(client, "shown/")) == 3


def test_only_the_files_that_the_net_leaves_out_are_called_final(page, client, server):
    assert invoke("fs", "--servers", server.servers[0], "keep", "preview/cache/", "--leave-out").returncode == 0
    client.write("preview/cache/a", "x")
    client.write("preview/b", "x")
    page.goto("/#/file/preview/b?history")
    button(page, "Undo this change").click()
    expect(page.get_by_role("dialog", name="Undo version")).not_to_contain_text(FINAL)
    button(page, "Cancel").click()
    page.goto("/#/changes")
    page.get_by_label("Folder", exact=True).fill("preview/")
    button(page, "Undo these changes").click()
    expect(page.get_by_role("dialog")).to_contain_text("Deletes 2 files")
    expect(page.get_by_role("dialog")).to_contain_text("Versioning is off for 1 file that this replaces or deletes")
    button(page, "Cancel").click()
    page.goto("/#/files/preview/")
    choose(page, "Delete all files")
    expect(page.get_by_role("dialog")).to_contain_text(f"Versioning is off for 1 of them, so this {FINAL}")
    expect(page.get_by_role("dialog")).not_to_contain_text(KEEPS)
    button(page, "Cancel").click()
    page.goto("/#/past/preview/cache/")
    expect(page.get_by_text("This folder is left out of the safety net.")).to_be_visible()


def test_overwriting_a_file_that_expires_soon_may_be_final(page, client):
    client.write("short/soon", "x", expires_in_seconds=600)
    client.write("short/later", "x", expires_in_seconds=9000)
    page.goto("/#/files/short/")
    upload(page, soon=b"new", later=b"new")
    expect(page.get_by_role("dialog")).to_contain_text(f"Versioning is off for short/soon, so this {FINAL}")


def test_the_files_of_a_deleted_bucket_come_back(page, client):
    client.write("doomed/a", "one")
    page.goto("/#/files/doomed/")
    expect(button(page, "Undo a deletion")).to_be_visible()
    choose(page, "Delete this bucket")
    expect(page.get_by_role("dialog")).to_contain_text("quintet-fs purge -r doomed/")
    expect(page.get_by_role("dialog")).not_to_contain_text("can't be undone")
    page.get_by_label("Type the bucket's name to confirm").fill("doomed")
    button(page, "Empty and delete").click()
    undo(page, "The files of doomed are back")
    assert contents(client, "doomed/") == {"doomed/a": b"one"}


def test_deleting_more_than_fits_may_be_final(browser):
    with alone() as port, web_next_to(port) as web, opened(browser, f"http://127.0.0.1:{web.port}") as page:
        with Client([f"127.0.0.1:{port}"]) as client:
            write_more_than_fits(client, "videos/")
            client.write("videos/note", "small files have a limit of their own")
        page.goto("/#/files/videos/")
        choose(page, "Delete all files")
        expect(page.get_by_role("dialog")).to_contain_text(f"Versioning is off for 150 of them, so this {FINAL}")


def test_a_user_sees_only_the_files_that_they_may_write(browser):
    with testing.cluster(history_bytes=0) as cluster, opened(browser, cluster.url()) as page:
        with Client(cluster.servers, auth=cluster.operator) as operator:
            for name in "docs/a", "docs/own/b":
                operator.write(name, "x")
                operator.delete(name)
            operator.users.add("root", admin=[""])
            token = operator.users.add("anna", read=["docs/"], write=["docs/own/"])
            operator.users.remove("anyone")
        page.goto("/#/past/docs/")
        sign_in(page, "anna", token)
        expect(page.get_by_role("grid", name="Earlier files").get_by_role("link")).to_have_text(["own/b"])
        expect(page.get_by_text(KEEPS)).to_be_visible()
        page.goto("/#/file/docs/a?history")
        expect(page.get_by_text("its history is no longer kept")).to_be_visible()


def expect_no_net(browser, cluster):
    with opened(browser, cluster.url()) as page, Client(cluster.servers) as client:
        client.write("plain/a", "x")
        page.goto("/#/overview")
        expect(page.get_by_text("unfinished uploads")).to_be_visible()
        expect(page.get_by_text("safety net")).to_have_count(0)
        page.goto("/#/file/plain/a")
        button(page, "Delete").click()
        expect(page.get_by_role("dialog")).to_contain_text(FINAL)
        button(page.get_by_role("dialog"), "Delete").click()
        expect(page.locator("#notices")).to_have_text("Deleted plain/a")
        page.goto("/#/past/plain/")
        expect(page.get_by_text("while versioning is on appear here")).to_be_visible()
        expect(page.get_by_text("safety net")).to_have_count(0)


def test_a_net_that_is_off_is_neither_shown_nor_promised(browser):
    with testing.cluster(history_bytes=0) as cluster:
        turn_off_net(cluster.servers[0])
        expect_no_net(browser, cluster)


def test_a_released_cluster_version_neither_shows_nor_promises_a_net(browser, released_only):
    with testing.cluster(history_bytes=0) as cluster:
        expect_no_net(browser, cluster)


@pytest.mark.parametrize("is_previewed", [False, True])
def test_without_the_net_a_large_undo_runs_in_steps(browser, is_previewed):
    with testing.cluster() as cluster, opened(browser, cluster.url()) as page, Client(cluster.servers) as client:
        turn_off_net(cluster.servers[0])
        with Client(cluster.servers, name="camera") as camera:
            for number in range(3):
                camera.write(f"films/{number}", noise(number, 1 << 20) * 9)
        before = contents(client, "films/")
        page.goto("/#/files/films/")
        choose(page, "Delete all files")
        button(page.get_by_role("dialog"), "Delete").click()
        expect(page.locator("#notices")).to_contain_text("Deleted 3 files")
        if is_previewed:
            page.goto("/#/changes")
            page.get_by_label("User", exact=True).fill("127.0.0.1")
            button(page, "Undo these changes").click()
        else:
            button(page.locator("#notices"), "Undo").click()
        expect(page.get_by_role("dialog")).to_contain_text("Continues with 2 files in further steps")
        expect(page.get_by_role("dialog")).not_to_contain_text("Skips")
        button(page, "Undo 3 files").click()
        expect(page.locator("#notices")).to_contain_text(re.compile("Undid the [a-z ]+ 3 files(Undo)?$"))
        assert contents(client, "films/") == before
