"""The web page in a real browser, next to real servers."""

from __future__ import annotations

import hashlib
import json
import os
import re
from pathlib import Path
from typing import Any

import pytest
import trio
from playwright.sync_api import expect

from fileserver.client import Client
from fileserver.client.session import run
from fileserver.model.commands import NoteStandby, RetireStandby
from tests.support.browser import Visit, choose
from tests.support.clients.http import http
from tests.support.clusters import ROOT, ProcessCluster, noise
from tests.support.line_client import change, connected

PICTURE = ROOT / "docs" / "images" / "page.png"


def write(cluster: ProcessCluster, name: str, text: str, client: str = "ben") -> None:
    http(cluster, "PUT", f"/files/{name}", text.encode(), Client_Name=client)


def test_the_overview_shows_a_healthy_cluster(cluster: ProcessCluster, visit: Visit) -> None:
    page = visit("#/overview")
    expect(page.get_by_role("heading", level=1)).to_have_text("All is well")
    expect(page.get_by_text("2 of 5 servers can fail")).to_be_visible()
    leader = trio.run(cluster.leader)
    expect(page.get_by_role("row", name=f"Server {leader}")).to_contain_text("Leads")
    expect(page.get_by_role("row")).to_have_count(6)
    expect(page.get_by_text(re.compile(r"History \d.* · unfinished uploads 0 .* · log \d"))).to_be_visible()
    expect(page.locator(".hero").get_by_text("No backup yet")).to_be_visible()
    expect(page.locator(".chart time").nth(3)).to_have_text(re.compile(r"\d\d:\d\d:(00|15|30|45)"))


def test_the_overview_shows_a_stopped_standby_until_it_is_retired(cluster: ProcessCluster, visit: Visit) -> None:
    with Client([f"127.0.0.1:{cluster.port(1)}"]) as client:
        run(client.session.call_idempotent([NoteStandby(b"", b"far:8080", b"id", version=0, clock_us=1, date_us=1)]))
        page = visit("#/overview")
        expect(page.get_by_text(re.compile(r"Standby far:8080: .* behind"))).to_be_visible()
        expect(page.get_by_text("standby at far:8080 is more than 5 minutes behind").first).to_be_visible()
        expect(page.get_by_text("members remove far:8080").first).to_be_visible()
        run(client.session.call_idempotent([RetireStandby(b"", b"far:8080")]))
    expect(page.get_by_text("far:8080")).to_have_count(0)


def test_unsaved_text_survives_the_death_of_the_leader(cluster: ProcessCluster, visit: Visit) -> None:
    """The page came from the leader, so it has to go on with another server."""
    write(cluster, "survivor", "before\n")
    leader = trio.run(cluster.leader)
    page = visit("#/file/survivor?edit", leader, expected=("Failed to load resource", "ERR_"))
    text = page.get_by_label("Text")
    text.fill("written before the leader died\n")
    connection = page.locator("#connection")
    expect(connection).to_have_text(f"Connected to server {leader}")  # Only then does the page know the others.
    cluster.kill(leader)
    expect(connection).to_have_text(re.compile(f"Connected to server [^{leader}]"))
    expect(text).to_have_value("written before the leader died\n")
    page.keyboard.press("Control+s")
    expect(page.get_by_text("Saved survivor")).to_be_visible()
    assert http(cluster, "GET", "/files/survivor") == b"written before the leader died\n"
    write(cluster, "survivor", "live again\n")
    expect(text).to_have_value("live again\n")
    page.get_by_role("link", name="Overview", exact=True).click()
    expect(page.get_by_role("heading", level=1)).to_have_text(f"Server {leader} is down")


def test_two_people_edit_the_same_file(cluster: ProcessCluster, visit: Visit) -> None:
    write(cluster, "shared", "one\ntwo\nthree\nfour\n")
    anna = visit("#/file/shared?edit", expected=("412",), client_name="anna")
    ben = visit("#/file/shared?edit", 2, client_name="ben")
    anna.get_by_label("Text").fill("one\ntwo\nthree\nfour, says Anna\n")
    ben.get_by_label("Text").fill("one, says Ben\ntwo\nthree\nfour\n")
    ben.get_by_role("button", name="Save").click()
    expect(anna.get_by_text("ben has changed this file since you began.")).to_be_visible()
    anna.get_by_role("button", name="Save").click()
    expect(anna.get_by_text(re.compile("Theirs: version [0-9]+ by ben"))).to_be_visible()
    assert http(cluster, "GET", "/files/shared").startswith(b"one, says Ben"), "nothing is overwritten"
    anna.get_by_role("button", name="Combine both").click()
    expect(anna.get_by_label("Text")).to_have_value("one, says Ben\ntwo\nthree\nfour, says Anna\n")
    anna.get_by_role("button", name="Save").click()
    expect(ben.get_by_label("Content", exact=True)).to_have_text("one, says Ben\ntwo\nthree\nfour, says Anna\n")


@pytest.mark.slow
def test_the_editor_gets_all_of_a_text_that_was_shown_in_part(cluster: ProcessCluster, visit: Visit) -> None:
    content = (b"word " * 200 + b"\n") * 600
    http(cluster, "PUT", "/files/long", content)
    page = visit("#/file/long")
    expect(page.get_by_text("These are the first")).to_be_visible()
    page.get_by_role("link", name="Edit").click()
    expect(page.get_by_label("Text")).to_be_focused()
    page.keyboard.insert_text("new ")
    page.keyboard.press("Control+s")
    expect(page.get_by_text("Saved long")).to_be_visible()
    saved = http(cluster, "GET", "/files/long")
    assert (len(saved), saved == b"new " + content) == (len(content) + 4, True)


@pytest.mark.slow
def test_the_editor_warns_if_only_the_beginning_of_a_file_is_text(cluster: ProcessCluster, visit: Visit) -> None:
    http(cluster, "PUT", "/files/mixed", (b"word " * 200 + b"\n") * 600 + b"\0\n")
    page = visit("#/file/mixed")
    page.get_by_role("link", name="Edit").click()
    expect(page.get_by_text("This file isn't text. Saving replaces all of it.")).to_be_visible()


@pytest.mark.slow
def test_what_is_typed_during_a_save_stays_in_the_editor(cluster: ProcessCluster, visit: Visit) -> None:
    http(cluster, "PUT", "/files/slow", b"old")
    page, held = visit("#/file/slow?edit"), []
    expect(page.get_by_label("Text")).to_have_value("old")
    page.route("**/files/slow", lambda route: held.append(route) if route.request.method == "PUT" else route.fallback())
    page.get_by_label("Text").fill("first")
    page.keyboard.press("Control+s")
    while not held:
        page.wait_for_timeout(10)
    page.keyboard.type(" second")
    held.pop().continue_()
    expect(page.get_by_text("Saved slow")).to_be_visible()
    assert http(cluster, "GET", "/files/slow") == b"first"
    expect(page.get_by_label("Text")).to_have_value("first second")


def test_a_new_file_exists_once_it_is_saved(cluster: ProcessCluster, visit: Visit) -> None:
    page = visit("#/files/", expected=("404", "412"))
    choose(page, "New file")
    page.get_by_label("Name", exact=True).fill("new/first")
    page.get_by_role("button", name="Continue").click()
    expect(page.get_by_text("A new file: save it to create it.")).to_be_visible()
    page.get_by_label("Text").fill("hello\n")
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_text("Saved new/first")).to_be_visible()
    page.get_by_role("link", name="Edit").click()
    expect(page.get_by_label("Text")).to_have_value("hello\n")
    page.get_by_label("Text").fill("hello again\n")  # An untouched editor would follow the other write.
    write(cluster, "new/first", "something else\n")
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_text("Two people have changed this file")).to_be_visible()
    expect(page.get_by_text("Saved new/first")).to_be_hidden()


@pytest.mark.slow
def test_text_is_kept_when_the_page_is_reloaded(cluster: ProcessCluster, visit: Visit) -> None:
    write(cluster, "draft", "old\n")
    page = visit("#/file/draft?edit")
    page.get_by_label("Text").fill("not saved yet\n")
    page.reload()
    expect(page.get_by_label("Text")).to_have_value("not saved yet\n")
    page.get_by_role("link", name="Content").click()
    expect(page.get_by_text("aren't saved yet")).to_be_visible()


@pytest.mark.slow
def test_line_ends_stay_as_they_are(cluster: ProcessCluster, visit: Visit) -> None:
    write(cluster, "dos", "one\r\ntwo\r\n")
    page = visit("#/file/dos?edit")
    page.get_by_label("Text").fill("one\ntwo\nthree\n")
    page.keyboard.press("Control+s")
    expect(page.get_by_text("Saved dos")).to_be_visible()
    assert http(cluster, "GET", "/files/dos") == b"one\r\ntwo\r\nthree\r\n"


@pytest.mark.slow
def test_saving_keeps_the_expiry_and_it_can_be_changed_in_place(cluster: ProcessCluster, visit: Visit) -> None:
    http(cluster, "PUT", "/files/short", b"lived", Expires_In="5000")
    page = visit("#/file/short?edit")
    page.get_by_label("Text").fill("lived longer")
    page.keyboard.press("Control+s")
    page.get_by_role("button", name=re.compile(r"Expires in 1:2\d:\d\d")).click()
    page.get_by_label("From now, in").fill("3")
    page.get_by_label("Unit").select_option("days")
    page.get_by_role("button", name="Set").click()
    expect(page.get_by_role("button", name="Expires in 3 days")).to_be_visible()
    page.get_by_role("button", name="Expires in 3 days").click()
    page.get_by_role("button", name="Never").click()
    expect(page.get_by_role("button", name="Never expires")).to_be_visible()


@pytest.mark.slow
def test_a_ttl_is_rounded_to_the_nearest_day(cluster: ProcessCluster, visit: Visit) -> None:
    http(cluster, "PUT", "/files/days", b"", Expires_In=str(3 * 86400 - 60))
    expect(visit("#/file/days").get_by_role("button", name="Expires in 3 days")).to_be_visible()


@pytest.mark.slow
def test_uploads_20_megabytes(cluster: ProcessCluster, visit: Visit, tmp_path: Path) -> None:
    content = noise(1, 20 << 20)
    film = tmp_path / "holiday film.mov"
    film.write_bytes(content)
    page = visit("#/files/uploads/")
    page.evaluate(
        """() => {
            window.shown = [];
            const note = () => window.shown.push(document.querySelector("#uploads .state")?.textContent);
            new MutationObserver(note).observe(document.getElementById("uploads"), { subtree: true, childList: true });
        }"""
    )
    with page.expect_file_chooser() as chooser:
        page.get_by_role("button", name="Upload", exact=True).click()
    chooser.value.set_files(film)
    expect(page.get_by_role("row", name="holiday film.mov 20 MB")).to_be_visible()
    shown = page.evaluate("window.shown")
    assert any(re.fullmatch(r"[\d.]+ (KB|MB) of 20 MB", text) for text in shown), f"the progress was {shown}"
    stored = http(cluster, "GET", "/files/uploads/holiday%20film.mov")
    assert hashlib.sha256(stored).digest() == hashlib.sha256(content).digest()


@pytest.mark.slow
def test_dropped_files_ask_before_they_replace_others(cluster: ProcessCluster, visit: Visit) -> None:
    write(cluster, "dropped/a.txt", "old")
    page = visit("#/files/dropped/")
    expect(page.get_by_role("row", name="a.txt")).to_be_visible()
    page.evaluate(
        """() => {
            const dropped = new DataTransfer();
            for (const name of ["a.txt", "b.txt"]) dropped.items.add(new File(["new"], name));
            const event = new DragEvent("drop", { bubbles: true, cancelable: true, dataTransfer: dropped });
            document.querySelector(".files").dispatchEvent(event);
        }"""
    )
    page.get_by_role("button", name="Skip it").click()
    expect(page.get_by_role("row", name="b.txt")).to_be_visible()
    assert http(cluster, "GET", "/files/dropped/b.txt") == b"new"
    assert http(cluster, "GET", "/files/dropped/a.txt") == b"old"


def test_changes_appear_as_they_are_made(cluster: ProcessCluster, visit: Visit) -> None:
    page = visit("#/changes")
    write(cluster, "news/first", "hello", client="carla")
    expect(page.get_by_role("row", name="carla wrote news/first")).to_be_visible()
    http(cluster, "DELETE", "/files/news/first", Client_Name="J%C3%BCrgen")
    expect(page.get_by_role("row").first).to_contain_text("Jürgen deleted")
    page.get_by_role("searchbox").fill("carla")
    expect(page.get_by_role("row")).to_have_count(1)


@pytest.mark.slow
def test_a_flood_of_changes_is_shown_in_part_and_no_file_is_missed(cluster: ProcessCluster, visit: Visit) -> None:
    count = 4000

    async def write_many() -> None:
        async with connected(cluster.port(1)) as client:
            for number in range(count):
                await client.send(change("write", f"flood/{number:04}", b"x"))
            for _ in range(count):
                assert (await client.reply()).startswith(b"OK ")

    page = visit("#/changes")
    write(cluster, "flood/before", "x")
    expect(page.get_by_role("row", name="ben wrote flood/before")).to_be_visible()
    trio.run(write_many)
    expect(page.get_by_role("row", name=f"flood/{count - 1}")).to_be_visible()
    expect(page.get_by_text(re.compile("others came too fast to be shown"))).to_be_visible()
    page.get_by_role("link", name="Buckets", exact=True).click()
    page.get_by_role("searchbox", name="Search all files").fill("flood/0")
    expect(page.get_by_text("1,000 files found")).to_be_visible()


def test_restores_an_earlier_version_and_a_deleted_file(cluster: ProcessCluster, visit: Visit) -> None:
    write(cluster, "old-times", "first\n")
    write(cluster, "old-times", "second\n")
    page = visit("#/file/old-times?history")
    versions = page.get_by_role("list", name="Versions").get_by_role("button")
    expect(versions).to_have_count(2)
    expect(page.locator("ins")).to_have_text("second")
    versions.nth(1).click()
    expect(versions.nth(1)).to_be_focused()
    page.get_by_role("button", name="Revert to this version").click()
    expect(versions).to_have_count(3)
    page.locator("#notices").get_by_role("button", name="Close").click()
    assert http(cluster, "GET", "/files/old-times") == b"first\n"
    page.get_by_role("button", name="Delete", exact=True).click()
    page.get_by_role("button", name="Undo", exact=True).click()
    expect(page.get_by_text("Undid the deletion of old-times")).to_be_visible()
    expect(page.get_by_role("row", name="old-times")).to_be_visible()
    assert http(cluster, "GET", "/files/old-times") == b"first\n"


@pytest.mark.slow
def test_the_many_versions_of_a_busy_file_are_shown_in_parts(cluster: ProcessCluster, visit: Visit) -> None:
    async def write_often() -> None:
        async with connected(cluster.port(1)) as client:
            await client.send(b"".join(change("write", "counter", b"%d" % number) for number in range(250)))
            await client.replies(250)

    trio.run(write_often)
    page = visit("#/file/counter?history")
    versions = page.get_by_role("list", name="Versions").get_by_role("listitem")
    expect(versions).to_have_count(201)
    page.get_by_role("button", name="Show older versions").click()
    expect(versions).to_have_count(250)
    write(cluster, "counter", "another", client="carla")
    expect(versions).to_have_count(251)
    expect(versions.first).to_contain_text("carla wrote")


@pytest.mark.slow
def test_deleting_a_folder_leaves_similar_names_alone(cluster: ProcessCluster, visit: Visit) -> None:
    for name in ("test/a", "test/b/c", "test2/a", "test"):
        write(cluster, f"similar/{name}", "x")
    page = visit("#/files/similar/test/")
    choose(page, "Delete this folder")
    page.get_by_role("button", name="Delete", exact=True).click()
    expect(page.get_by_text("Deleted 2 files in similar/test/")).to_be_visible()
    left = http(cluster, "GET", "/files?prefix=similar/").decode()
    assert re.findall(r'"name": "([^"]*)"', left) == ["similar/test", "similar/test2/a"]


@pytest.mark.slow
def test_a_deleted_folder_is_restored_at_once_without_overwriting_newer_files(
    cluster: ProcessCluster, visit: Visit
) -> None:
    for name in ("trip/plan", "trip/photos/a", "trip/photos/b", "trip/old"):
        write(cluster, name, f"{name} before")
    http(cluster, "DELETE", "/files/trip/old", Client_Name="ben")
    page = visit("#/files/trip/", expected=("412",), client_name="anna")
    choose(page, "Delete all files")
    page.get_by_role("button", name="Delete", exact=True).click()
    page.get_by_role("button", name="Undo", exact=True).click()
    expect(page.get_by_text("Undid the deletion of 3 files")).to_be_visible()

    for name in ("plan", "photos/a", "photos/b"):
        http(cluster, "DELETE", f"/files/trip/{name}", Client_Name="carla")
    write(cluster, "trip/plan", "newer")
    page.goto(page.url.partition("#")[0] + "#/files/trip/")
    page.get_by_role("button", name="Undo a deletion").click()
    options = page.get_by_label("Which").get_by_role("option")
    expect(options).to_have_text([re.compile("2 files, deleted .* by carla"), re.compile("1 file, deleted .* by ben")])
    expect(page.get_by_role("dialog")).to_contain_text("trip/photos/b, trip/photos/a")
    write(cluster, "trip/photos/b", "newer")  # while the question is open
    page.get_by_role("button", name="Undo", exact=True).click()
    expect(page.get_by_text("Undid the deletion of 1 file")).to_be_visible()
    expect(page.get_by_text("Skipped trip/photos/b")).to_be_visible()
    contents = {"plan": b"newer", "photos/a": b"trip/photos/a before", "photos/b": b"newer"}
    assert {name: http(cluster, "GET", f"/files/trip/{name}") for name in contents} == contents


@pytest.mark.slow
def test_everything_works_with_the_keyboard(cluster: ProcessCluster, visit: Visit) -> None:
    page = visit("#/overview", expected=("404",))
    keyboard = page.keyboard
    keyboard.press("/")
    expect(page.get_by_role("searchbox")).to_be_focused()
    keyboard.press("Escape")
    page.get_by_role("searchbox").blur()
    keyboard.press("n")
    keyboard.type("keys/first.txt")
    keyboard.press("Enter")
    expect(page.get_by_label("Text")).to_be_focused()
    keyboard.type("typed")
    keyboard.press("Control+s")
    expect(page.get_by_text("Saved keys/first.txt")).to_be_visible()
    keyboard.press("Escape")
    expect(page.get_by_label("Content", exact=True)).to_have_text("typed")
    keyboard.press("/")
    keyboard.type("first KEYS")
    expect(page.get_by_text("1 file found")).to_be_visible()
    keyboard.press("Enter")
    keyboard.press("e")
    expect(page.get_by_label("Text")).to_be_focused()
    keyboard.type("well ")
    keyboard.press("Escape")
    expect(page.get_by_text("aren't saved yet")).to_be_visible()
    keyboard.press("Escape")
    expect(page.get_by_role("grid", name="Files")).to_be_focused()
    keyboard.press("Delete")
    page.get_by_role("dialog").get_by_role("button", name="Delete").press("Enter")  # The file has unsaved text.
    expect(page.get_by_text("Deleted keys/first.txt")).to_be_visible()


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"viewport": {"width": 400, "height": 780}, "color_scheme": "dark"}])
def test_every_view_fits_its_window(cluster: ProcessCluster, visit: Visit, options: dict[str, Any]) -> None:
    name = f"views/{'long-' * 30}end.txt"
    write(cluster, name, "a line that is too long for a phone " * 20)
    page = visit(**options)
    main = page.get_by_role("main")
    signs_of_content = {
        "#/overview": main.get_by_role("row", name="Server 5"),
        "#/files/": main.get_by_role("row", name="views"),
        "#/files/views/": main.get_by_role("row", name="end.txt"),
        f"#/file/{name}": main.get_by_label("Content", exact=True),
        f"#/file/{name}?history": main.get_by_role("list", name="Versions").get_by_role("button"),
        "#/admin": main.get_by_role("button", name="Add a user"),
        "#/changes": main.get_by_role("link", name="end.txt"),
        "#/bucket/views/": main.get_by_role("button", name="Set versioning"),
    }
    for address, sign in signs_of_content.items():
        page.goto(page.url.partition("#")[0] + address)
        expect(sign.first).to_be_visible()
        width = page.evaluate("document.documentElement.scrollWidth - innerWidth")
        assert width <= 0, f"{address} is {width} pixels too wide"


@pytest.mark.slow
def test_the_picture_in_the_readme(cluster: ProcessCluster, visit: Visit) -> None:
    """With UPDATE_PICTURE=1 in the environment, take a new one."""
    http(cluster, "PUT", "/rules?prefix=shop/&days=30&lock=true")
    prices = {"Violin strings": 18.5, "Rosin": 6.9, "Cello bow": 240, "Metronome": 32}
    for name in ("shop/images/logo.svg", "shop/opening-hours.txt", "shop/newsletter/2026-12.md", "shop/orders.csv"):
        write(cluster, name, "text\n" * 40, client="ben")
    write(cluster, "shop/prices.json", json.dumps(prices, indent=2) + "\n", client="ben")
    changed = {**prices, "Violin strings": 17.9, "Tuning fork": 9.5}
    write(cluster, "shop/prices.json", json.dumps(changed, indent=2) + "\n", client="carla")
    page = visit("#/file/shop/prices.json?history", client_name="anna", viewport={"width": 1100, "height": 560})
    expect(page.locator("ins").first).to_be_visible()
    expect(page.get_by_role("row")).to_have_count(5)
    expect(page.get_by_text("Protected for 30 days")).to_be_visible()
    expect(page.locator(".facts")).to_contain_text("Protected at least until")
    page.locator(":focus").blur()
    picture = page.screenshot()
    assert len(picture) < 150_000
    if os.environ.get("UPDATE_PICTURE"):
        PICTURE.write_bytes(picture)
    assert str(PICTURE.relative_to(ROOT)) in (ROOT / "README.md").read_text()


def test_names_and_contents_are_never_markup(cluster: ProcessCluster, visit: Visit) -> None:
    name = "<img/src=x/onerror=document.title='hacked'>"
    http(cluster, "PUT", "/files/%3Cimg%2Fsrc=x%2Fonerror=document.title=%27hacked%27%3E", name.encode())
    page = visit("#/files/")
    page.get_by_role("searchbox").fill("onerror")
    page.get_by_role("row", name=name).click()
    expect(page.get_by_label("Content", exact=True)).to_have_text(name)
    expect(page).not_to_have_title("hacked")
