"""Paths, dates, folders, selections and uploads on the web page."""

from __future__ import annotations

import json
import re
import zipfile
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from urllib.parse import quote

import pytest
from playwright.sync_api import Browser, Download, Locator, Page, Route, expect

from fileserver import testing
from fileserver.client import Client
from tests.support.browser import PATIENCE_SECONDS, Visit, button, choose
from tests.support.clients.http import http
from tests.support.clusters import ProcessCluster
from tests.support.net import turn_off_net


def target(path: str) -> str:
    return f"/files/?name={quote(path, safe='')}"


def put(cluster: ProcessCluster, *paths: str) -> None:
    """Write files that contain their own paths, or nothing if they stand for folders."""
    for path in paths:
        http(cluster, "PUT", target(path), b"" if path.endswith("/") else path.encode())


def listed(cluster: ProcessCluster, prefix: str) -> list[dict]:
    return json.loads(http(cluster, "GET", f"/files?prefix={quote(prefix)}"))["files"]


def tree(cluster: ProcessCluster, folder: str) -> dict[str, str]:
    """Return the content of all files below a folder, by their relative paths."""
    paths = [each["path"] for each in listed(cluster, folder)]
    return {path.removeprefix(folder): http(cluster, "GET", target(path)).decode() for path in paths}


def names(page: Page) -> Locator:
    return page.get_by_role("grid", name="Files").get_by_role("link")


def select(page: Page, *shown: str) -> None:
    for name in shown:
        page.get_by_role("checkbox", name=f"Select {name}", exact=True).check()


def test_folders_come_first_and_numbers_count(cluster: ProcessCluster, visit: Visit) -> None:
    ordered = ["apple/", "apple-2/", "Zoo/", "a2", "A3", "a10", "b", "Éclair", "f"]
    put(cluster, *(f"order/{name}" for name in ordered if name != "A3"))
    page = visit("#/files/order/", locale="en-US")
    expect(names(page)).to_have_count(8)
    put(cluster, "order/A3")
    expect(names(page)).to_have_text(ordered)
    button(page, "Name ↓").click()
    expect(names(page)).to_have_text(ordered[2::-1] + ordered[:2:-1])


@pytest.mark.slow
def test_opening_a_folder_lists_nothing_below_it(cluster: ProcessCluster, visit: Visit) -> None:
    put(cluster, "lazy/top", "lazy/inner/a", "lazy/inner/deep/b")
    page = visit("#/overview")
    urls = []
    page.on("request", lambda request: urls.append(request.url))
    page.goto(page.url.partition("#")[0] + "#/files/lazy/")
    expect(names(page)).to_have_text(["inner/", "top"])
    put(cluster, "lazy/new/c")
    expect(names(page)).to_have_text(["inner/", "new/", "top"])
    http(cluster, "DELETE", "/files/lazy/inner/a")
    http(cluster, "DELETE", "/files/lazy/new/c")
    expect(names(page)).to_have_text(["inner/", "top"])
    lists = [url for url in urls if "/files?" in url]
    assert lists
    assert all("prefix=lazy%2F&delimiter=%2F" in url for url in lists), lists


@pytest.mark.slow
def test_every_path_is_reached_by_clicking(cluster: ProcessCluster, visit: Visit) -> None:
    paths = [
        "a b",
        "a%20b",
        "100%",
        "caf\u00e9",
        "cafe\u0301",
        "what?#&+",
        "..",
        "../up",
        "/x",
        "two\nlines",
        "l" * 1020,
    ]
    put(cluster, *(f"odd/{path}" for path in paths))
    page = visit()
    for path in paths:
        page.goto(page.url.partition("#")[0] + "#/files/odd/")
        shown = "odd/"
        for part in re.findall(r"[^/]*/|[^/]+", path):
            shown += part.replace("\n", "␊")
            page.get_by_role("grid").get_by_title(shown, exact=True).click()
        expect(page.get_by_label("Content", exact=True)).to_have_js_property("textContent", f"odd/{path}")
    page.goto(page.url.partition("#")[0] + "#/file/odd/../up")
    button(page, "Rename").click()
    page.get_by_label("New name").fill("a%20b c")
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", name="a%20b c")).to_be_visible()
    assert tree(cluster, "odd/../") == {"a%20b c": "odd/../up"}


@pytest.mark.slow
def test_dates_are_those_of_the_files(cluster: ProcessCluster, visit: Visit) -> None:
    put(cluster, "dates/a")
    modified = datetime.fromisoformat(listed(cluster, "dates/")[0]["modified"]).astimezone(UTC)
    page = visit("#/overview", timezone_id="UTC")
    page.clock.set_fixed_time(modified.replace(year=modified.year + 4))
    page.goto(page.url.partition("#")[0] + "#/files/dates/")
    day = re.compile(rf"{modified.day} {modified:%b}\w* {modified.year}")
    expect(page.get_by_role("row")).to_contain_text(day)
    http(cluster, "MOVE", "/files/dates/a", Destination="/files/dates/b")
    expect(page.get_by_role("row", name="Select b")).to_contain_text(day)
    page.clock.set_fixed_time(modified)
    names(page).click()
    expect(page.get_by_role("article")).to_contain_text(f"Today, {modified:%H:%M}")


@pytest.mark.slow
def test_an_empty_folder_stays_and_can_be_renamed(cluster: ProcessCluster, visit: Visit) -> None:
    page = visit("#/files/empty/")
    choose(page, "New folder")
    page.get_by_label("Name", exact=True).fill("my drafts")
    page.keyboard.press("Enter")
    expect(page).to_have_url(re.compile("/empty/my%20drafts/$"))
    expect(page.get_by_text("This folder is empty")).to_be_visible()
    choose(page, "Rename")
    page.keyboard.type("final")
    page.keyboard.press("Enter")
    expect(page).to_have_url(re.compile("/empty/final/$"))
    page.get_by_role("link", name="empty", exact=True).click()
    expect(names(page)).to_have_text(["final/"])
    assert tree(cluster, "empty/") == {"final/": ""}


def test_renaming_asks_before_it_replaces_a_file(cluster: ProcessCluster, visit: Visit) -> None:
    put(cluster, "rename/a.txt", "rename/b.txt")
    page = visit("#/files/rename/", expected=("412",))
    expect(names(page)).to_have_count(2)
    for answer in ("Skip it", "Replace"):
        assert tree(cluster, "rename/") == {"a.txt": "rename/a.txt", "b.txt": "rename/b.txt"}
        page.get_by_role("grid").press("F2")
        page.keyboard.type("b")  # The extension isn't selected.
        page.keyboard.press("Enter")
        button(page, answer).click()
    expect(names(page)).to_have_text(["b.txt"])
    assert tree(cluster, "rename/") == {"b.txt": "rename/a.txt"}


def test_a_database_moves_only_with_its_journal(cluster: ProcessCluster, visit: Visit) -> None:
    http(cluster, "PUT", target("sqlite/db"), b"SQLite format 3\0")
    put(cluster, "sqlite/db-wal")
    page = visit("#/files/sqlite/", expected=("409",))
    expect(names(page)).to_have_count(2)
    page.get_by_role("grid").press("F2")
    page.keyboard.type("other")
    page.keyboard.press("Enter")
    expect(page.get_by_text("this would separate the SQLite database sqlite/db from its journal")).to_be_visible()
    page.get_by_role("grid").press("Control+a")
    button(page, "Move").click()
    page.get_by_label("To the folder").fill("sqlite/to")
    button(page.get_by_role("dialog"), "Move").click()
    expect(page.get_by_text("Moved 2 items to sqlite/to/")).to_be_visible()
    assert list(tree(cluster, "sqlite/")) == ["to/db", "to/db-wal"]


@pytest.mark.slow
def test_a_selection_is_moved_and_moved_back(cluster: ProcessCluster, visit: Visit) -> None:
    put(cluster, "move/a/1", "move/a/empty/", "move/a2/1", "move/to/here/", "move/x", "move/y")
    before = tree(cluster, "move/")
    page = visit("#/files/move/")
    select(page, "a/", "x")
    button(page, "Move").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("To the folder").fill("move/a/inner")
    button(dialog, "Move").click()
    expect(dialog.get_by_role("alert")).to_have_text("A folder can't be moved into itself.")
    dialog.get_by_label("To the folder").fill("move")
    button(dialog, "to/").click()
    button(dialog, "here/").click()
    button(dialog, "Move").click()
    expect(page.get_by_text("Moved 2 items to move/to/here/")).to_be_visible()
    expect(names(page)).to_have_text(["a2/", "to/", "y"])
    assert list(tree(cluster, "move/to/here/")) == ["", "a/1", "a/empty/", "x"]
    button(page, "Undo").click()
    expect(page.get_by_text("Moved 2 items back")).to_be_visible()
    assert tree(cluster, "move/") == before


@pytest.mark.slow
def test_a_range_is_selected_and_deleted_with_the_keyboard(cluster: ProcessCluster, visit: Visit) -> None:
    put(cluster, "keys/d/1", "keys/d/2", "keys/a", "keys/b", "keys/c")
    page = visit("#/files/keys/")
    expect(names(page)).to_have_count(4)
    grid, selected = page.get_by_role("grid"), page.get_by_role("row", selected=True)
    grid.press("Control+a")
    expect(selected).to_have_count(4)
    grid.press("Escape")
    expect(selected).to_have_count(0)
    for key in ("Home", "Space", "ArrowDown", "ArrowDown", "Shift+Space"):
        grid.press(key)
    expect(page.get_by_text("3 selected")).to_be_visible()
    grid.press("Delete")
    expect(page.get_by_role("dialog")).to_contain_text("4 files")
    button(page.get_by_role("dialog"), "Delete").press("Enter")
    expect(page.get_by_text("Deleted 4 files")).to_be_visible()
    expect(names(page)).to_have_text(["c"])
    assert list(tree(cluster, "keys/")) == ["c"]


@pytest.mark.slow
def test_the_keyboard_stays_in_place_after_a_deletion(cluster: ProcessCluster, visit: Visit) -> None:
    put(cluster, *(f"twice/{name}" for name in "abcde"))
    page = visit("#/files/twice/")
    expect(names(page)).to_have_count(5)
    for key in ("Home", "ArrowDown", "ArrowDown", "Delete"):
        page.get_by_role("grid").press(key)
    expect(names(page)).to_have_count(4)
    page.keyboard.press("Delete")
    expect(names(page)).to_have_text(["a", "b", "e"])


@pytest.mark.slow
def test_a_folder_is_not_moved_onto_files_that_move_with_it(cluster: ProcessCluster, visit: Visit) -> None:
    put(cluster, "rise/a/a/x", "rise/a/x", "rise/x")
    page = visit("#/files/rise/a/")
    expect(names(page)).to_have_count(2)
    page.get_by_role("grid").press("Control+a")
    button(page, "Move").click()
    page.get_by_label("To the folder").fill("rise/")
    button(page.get_by_role("dialog"), "Move").click()
    expect(page.get_by_role("dialog")).to_contain_text("Move it separately")


def test_downloads_files_and_folders(cluster: ProcessCluster, visit: Visit) -> None:
    put(cluster, "get/my photos/a b", "get/my photos/inner/c", "get/my photos2/d", "get/notes.txt")
    page = visit("#/files/get/")
    select(page, "my photos/", "notes.txt")
    downloads: list[Download] = []
    page.on("download", lambda download: downloads.append(download))  # noqa: PLW0108
    with page.expect_download(lambda _: len(downloads) == 2):
        button(page, "Download").click()
    saved = {each.suggested_filename: each.path() for each in downloads}
    assert saved["notes.txt"].read_text() == "get/notes.txt"
    with zipfile.ZipFile(saved["my photos.zip"]) as archive:
        assert [archive.read(name) for name in archive.namelist()] == [b"get/my photos/a b", b"get/my photos/inner/c"]
    button(page, "Clear the selection").click()
    with page.expect_download() as whole:
        choose(page, "Download as a zip file")
    with zipfile.ZipFile(whole.value.path()) as archive:
        assert len(archive.namelist()) == 4


def choose_folder(page: Page, directory: Path) -> dict[str, str]:
    """Upload a folder of 31 files, and return their content by path."""
    files = {f"album/day {number % 3}/{number}%20.txt": str(number) for number in range(31)}
    for path, text in files.items():
        (directory / path).parent.mkdir(parents=True, exist_ok=True)
        (directory / path).write_text(text)
    with page.expect_file_chooser() as chooser:
        choose(page, "Upload folder")
    chooser.value.set_files(directory / "album")
    return files


@pytest.mark.slow
def test_uploads_a_folder_and_tries_failed_files_again(cluster: ProcessCluster, visit: Visit, tmp_path: Path) -> None:
    page = visit("#/files/up/", expected=("507",))
    page.route("**/*%2F7%2520.txt", lambda route: route.fulfill(status=507, json={"detail": "no space"}), times=1)
    files = choose_folder(page, tmp_path)
    uploads = page.get_by_role("region", name="Uploads")
    expect(uploads.get_by_role("status")).to_have_text("Uploaded 30 of 31 files")
    expect(uploads.get_by_role("listitem")).to_contain_text("up/album/day 1/7%20.txt No space.")
    with page.expect_response(lambda response: response.request.method == "PUT"):
        button(uploads, "Try again").click()
    assert tree(cluster, "up/") == files


@pytest.mark.slow
def test_many_uploads_cover_nothing_and_are_cancelled_at_once(
    cluster: ProcessCluster, visit: Visit, tmp_path: Path
) -> None:
    page = visit("#/files/cancel/", viewport={"width": 400, "height": 780})
    held: list[Route] = []
    page.route("**/files/cancel*", lambda route: held.append(route))  # noqa: PLW0108
    choose_folder(page, tmp_path)
    uploads = page.get_by_role("region", name="Uploads")
    expect(uploads).to_contain_text("Uploading 31 files")
    expect(uploads.get_by_role("progressbar")).to_have_count(1)
    view = page.get_by_role("main").bounding_box()
    assert view["y"] + view["height"] <= uploads.bounding_box()["y"] + 1
    button(uploads, "Cancel all").click()
    expect(uploads.get_by_role("status")).to_have_text("Cancelled. Uploaded 0 of 31 files")
    button(uploads, "Close").click()
    expect(uploads).to_be_hidden()
    assert len(held) <= 3, "those that were waiting never start"
    assert tree(cluster, "cancel/") == {}


@pytest.fixture
def forgetful() -> Iterator[testing.Cluster]:
    with testing.cluster(history_bytes=1 << 20) as cluster:
        turn_off_net(cluster.servers[0])
        yield cluster


@pytest.mark.slow
def test_restores_content_that_is_older_than_the_history(browser: Browser, forgetful: testing.Cluster) -> None:
    with Client(forgetful.servers) as client, browser.new_page() as page:
        client.write("old/replaced", b"ancient\n")
        client.write("old/deleted", b"also ancient\n")
        for _ in range(12):
            with client.transaction() as transaction:
                for number in range(250):
                    transaction.write(f"filler/{number}", bytes(1000))
        client.write("old/replaced", b"new\n")
        client.delete("old/deleted")
        page.set_default_timeout(PATIENCE_SECONDS * 1000)
        page.goto(f"{forgetful.url()}/#/file/old/replaced?history")
        expect(page.locator("del")).to_have_text("ancient")
        page.get_by_role("button", name="Before that").click()
        button(page, "Revert to this version").click()
        button(page, "Revert").click()
        expect(page.get_by_role("list", name="Versions").get_by_role("listitem")).to_have_count(3)
        button(page, "Undo a deletion").click()
        button(page.get_by_role("dialog"), "Undo").click()
        expect(names(page)).to_have_text(["deleted", "replaced"])
        assert client.read("old/replaced").content == b"ancient\n"
        assert client.read("old/deleted").content == b"also ancient\n"


@pytest.mark.slow
def test_a_private_file_stays_private(cluster: ProcessCluster, visit: Visit) -> None:
    private, name = {"mode": "0100600", "cache-control": "no-store"}, "private/secret"
    with Client([f"127.0.0.1:{cluster.port(1)}"]) as client, client.watch(name) as changes:

        def attributes_after_the_next_write() -> dict[str, str]:
            next(change for change in changes if change.what == "write")
            return dict(client.info(name).attributes)

        client.write(name, b"one", attributes={**private, "mtime": "1"})
        attributes_after_the_next_write()
        page = visit(f"#/file/{name}?edit", expected=("404",))
        page.get_by_label("Text").fill("two")
        button(page, "Save").click()
        assert attributes_after_the_next_write() == private
        expect(page.get_by_label("Content", exact=True)).to_have_text("two")
        button(page, "Delete").click()
        button(page, "Undo").click()
        assert attributes_after_the_next_write() == private

        put(cluster, "private/second")
        page = visit("#/files/private/")
        select(page, "secret", "second")
        button(page, "Delete").click()
        button(page.get_by_role("dialog"), "Delete").click()
        button(page, "Undo").click()
        assert attributes_after_the_next_write() == private

        page = visit(f"#/file/{name}?history")
        page.get_by_role("list", name="Versions").get_by_role("button").last.click()
        button(page, "Revert to this version").click()
        assert attributes_after_the_next_write() == {**private, "mtime": "1"}
