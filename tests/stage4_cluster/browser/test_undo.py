"""The page's Undo buttons take back certain changes, and leave everybody else's alone."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Locator, Page, Route, expect

from fileserver import testing
from fileserver.client import Client
from tests.support.browser import PATIENCE_SECONDS, PHONE, button, choose


@pytest.fixture(scope="module")
def server() -> Iterator[testing.Cluster]:
    with testing.cluster(history_bytes=1 << 20) as cluster:
        yield cluster


@pytest.fixture
def client(server: testing.Cluster) -> Iterator[Client]:
    """Has the same name as the page, so that only versions tell their changes apart."""
    with Client(server.servers, name="127.0.0.1") as client:
        yield client


@pytest.fixture
def page(browser: Browser, server: testing.Cluster) -> Iterator[Page]:
    errors: list[str] = []
    with browser.new_page(base_url=server.url()) as page:
        page.set_default_timeout(PATIENCE_SECONDS * 1000)
        page.on("pageerror", lambda error: errors.append(str(error)))
        yield page
    assert not errors


def notices(page: Page) -> Locator:
    return page.locator("#notices")


def answer(page: Page, name: str) -> None:
    button(page.get_by_role("dialog"), name).click()


def texts(client: Client, folder: str) -> dict[str, str]:
    return {each.path.removeprefix(folder): client.read(each.path).text for each in client.list(folder)}


def test_a_change_in_the_feed_is_undone_with_both_halves_of_its_rename(page: Page, client: Client) -> None:
    written = client.write("here/a", "content")
    client.rename("here/a", "there/b")
    client.write("there/later", "stays")
    page.set_viewport_size(PHONE)
    page.goto("/#/changes")
    row = page.get_by_role("row", name="moved here/a to there/b")
    expect(row.get_by_text(f"version {written + 1}")).to_be_visible()
    row.get_by_role("button").click()
    answer(page, "Undo")
    expect(notices(page)).to_contain_text(f"Undid version {written + 1} in 2 files")
    assert (texts(client, "here/"), texts(client, "there/")) == ({"a": "content"}, {"later": "stays"})
    button(notices(page), "Undo").click()
    expect(notices(page)).to_contain_text("applies again")
    assert (texts(client, "here/"), texts(client, "there/")) == ({}, {"b": "content", "later": "stays"})


def test_the_history_asks_before_an_undo_deletes_a_file(page: Page, client: Client) -> None:
    version = client.write("created", "x")
    page.goto("/#/file/created?history")
    expect(page.get_by_role("list", name="Versions")).to_contain_text(f"version {version}")
    button(page, "Undo this change").click()
    expect(page.get_by_role("dialog")).to_contain_text("This deletes created")
    answer(page, "Cancel")
    assert client.exists("created")
    button(page, "Undo this change").click()
    answer(page, "Undo and delete")
    expect(notices(page)).to_contain_text(f"Undid version {version}")
    assert not client.exists("created")


def test_files_in_the_way_are_named_and_can_be_skipped(page: Page, client: Client) -> None:
    for text in ("good", "bad"):
        with client.transaction() as transaction:
            transaction.write("pair/a", text)
            transaction.write("pair/b", text)
    client.write("pair/b", "later")
    page.goto("/#/file/pair/a?history")
    for choice in ("Cancel", "Skip it and undo the rest"):
        assert texts(client, "pair/") == {"a": "bad", "b": "later"}
        button(page, "Undo this change").click()
        answer(page, "Undo")
        expect(page.get_by_role("dialog", name="1 file is in the way")).to_contain_text("pair/b")
        answer(page, choice)
    expect(notices(page)).to_contain_text("Skipped pair/b")
    assert texts(client, "pair/") == {"a": "good", "b": "later"}


def test_undoing_a_deletion_in_batches_leaves_the_changes_between_them_alone(page: Page, client: Client) -> None:
    for part in "ab":
        with client.transaction() as transaction:
            for number in range(251):
                transaction.write(f"many/{part}{number}", "x")
    batches = []

    def interfere(route: Route) -> None:
        batches.append(route)
        if len(batches) == 2:
            client.delete("many/b99")
            client.write("many/upload", "new")
        route.continue_()

    page.route("**/transaction", interfere)
    page.goto("/#/files/many/")
    choose(page, "Delete all files")
    answer(page, "Delete")
    button(notices(page), "Undo").click()
    expect(notices(page)).to_contain_text("Undid the deletion of 501 files")
    assert (len(client.list("many/")), client.exists("many/b99"), client.exists("many/upload")) == (502, False, True)


def test_undoing_a_move_leaves_newer_files_where_they_are(page: Page, client: Client) -> None:
    for name in "ab":
        client.write(f"work/old/{name}", name)
    page.goto("/#/files/work/old/")
    choose(page, "Rename")
    page.get_by_label("New name").fill("new")
    answer(page, "Rename")
    expect(notices(page)).to_contain_text("Renamed old to new")
    client.write("work/new/upload", "later")
    button(notices(page), "Undo").click()
    expect(page).to_have_url(re.compile("work/old/$"))
    assert texts(client, "work/") == {"old/a": "a", "old/b": "b", "new/upload": "later"}


def test_undoing_a_revert_keeps_later_work(page: Page, client: Client) -> None:
    client.keep("shop/")
    good = client.write("shop/prices", "old")
    client.write("shop/prices", "new")
    page.goto(f"/#/past/shop/?{good}")
    button(page, "Revert the folder to this").click()
    expect(page.get_by_role("dialog")).to_contain_text("discards everybody's later changes")
    answer(page, "Revert")
    expect(notices(page)).to_contain_text("Reverted 1 file")
    client.write("shop/order", "3 apples")
    button(notices(page), "Undo").click()
    expect(notices(page)).to_contain_text("The revert is undone")
    assert texts(client, "shop/") == {"prices": "new", "order": "3 apples"}


def test_a_file_that_was_deleted_twice_comes_back_as_it_was_last(page: Page, client: Client) -> None:
    client.write("twice/stays", "x")
    for name, text in (("other", "only"), ("a", "first"), ("a", "second"), ("last", "only")):
        client.write(f"twice/{name}", text)
        client.delete(f"twice/{name}")
    page.goto("/#/files/twice/")
    page.get_by_role("button", name="Undo a deletion").click()
    answer(page, "Undo")
    expect(notices(page)).to_contain_text("Undid the deletion of 3 files")
    assert texts(client, "twice/") == {"stays": "x", "other": "only", "a": "second", "last": "only"}


@pytest.mark.usefixtures("without_net")
def test_a_change_that_only_a_rule_has_kept_is_undone(page: Page, client: Client) -> None:
    client.keep("ancient/")
    for text in ("good", "bad"):
        client.write("ancient/a", text)
    for _ in range(12):
        with client.transaction() as transaction:
            for number in range(250):
                transaction.write(f"filler/{number}", bytes(1000))
    page.goto("/#/file/ancient/a?history")
    button(page, "Undo this change").click()
    answer(page, "Undo")
    expect(notices(page)).to_contain_text("Changes outside ancient/ are no longer known")
    assert client.read("ancient/a").text == "good"


@pytest.mark.usefixtures("without_net")
def test_only_a_deletion_without_versioning_is_called_final(page: Page, client: Client) -> None:
    client.keep("mixed/kept/")
    for name in ("kept/a", "kept/b", "plain"):
        client.write(f"mixed/{name}", "x")
    page.goto("/#/file/mixed/plain")
    button(page, "Delete").click()
    expect(page.get_by_role("dialog")).to_contain_text("Versioning is off for this file, so this may be final")
    answer(page, "Cancel")
    page.goto("/#/file/mixed/kept/a")
    expect(page.get_by_role("article")).to_contain_text("kept/a")
    button(page, "Delete").click()
    expect(notices(page)).to_contain_text("Deleted mixed/kept/a")
    choose(page, "Delete this folder")
    expect(page.get_by_role("dialog")).to_contain_text("1 file")
    expect(page.get_by_role("dialog")).not_to_contain_text("final")
    answer(page, "Cancel")
    page.goto("/#/files/mixed/")
    expect(page.get_by_role("row", name="plain")).to_be_visible()
    choose(page, "Delete all files")
    expect(page.get_by_role("dialog")).to_contain_text("Versioning is off for 1 of them, so this may be final")


@pytest.mark.usefixtures("without_net")
def test_the_undo_in_a_notice_offers_the_files_that_the_history_still_has(page: Page, client: Client) -> None:
    photos = {f"large/{number}": bytes([number]) * (300 << 10) for number in range(6)}
    for name, content in photos.items():
        client.write(name, content)
    page.goto("/#/files/large/")
    choose(page, "Delete all files")
    answer(page, "Delete")
    wait_until_forgotten(page, "large/")
    button(notices(page), "Undo").click()
    offer = page.get_by_role("dialog", name="Only a part can be undone")
    expect(offer).to_contain_text("whose earlier state is no longer kept")
    assert not client.list("large/")
    offer.get_by_role("button", name="Undo").click()
    expect(notices(page)).to_contain_text("No longer kept: large/0")
    back = {each.path: client.read(each.path).content for each in client.list("large/")}
    assert back
    assert back.items() < photos.items()
    expect(notices(page)).to_contain_text(f"Undid the deletion of {len(back)} file")


def wait_until_forgotten(page: Page, folder: str) -> None:
    """Wait until the history has dropped the content of a deleted file in a folder."""
    target = f"/undo?prefix={folder}&since=1&only_deletes=true&skip_unknown=true&dry_run=true"
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not page.request.post(target).json().get("unknown", {}).get("files"):
        assert time.monotonic() < deadline
        page.wait_for_timeout(100)


def preview(page: Page, **fields: str) -> Locator:
    page.goto("/#/changes")
    for label, text in fields.items():
        page.get_by_label(label, exact=True).fill(text)
    button(page, "Undo these changes").click()
    return page.get_by_role("dialog", name="Undo these changes?")


def test_filtered_changes_are_undone_as_previewed(page: Page, client: Client, server: testing.Cluster) -> None:
    for name in ("deleted", "replaced", "corrected"):
        client.write(f"team/{name}", "good")
    with Client(server.servers, name="script") as script:
        script.delete("team/deleted")
        for name in ("team/replaced", "team/corrected", "team/created", "teams/other"):
            script.write(name, "bad")
        client.write("team/corrected", "better")
        dialog = preview(page, User="script", Folder="team")
        effects = ["back 1 fileteam/deleted", "versionteam/replaced", "createdteam/created", "team/corrected: it was"]
        expect(dialog.get_by_role("listitem")).to_contain_text(effects)
        expect(dialog).not_to_contain_text("final")
        expect(page.get_by_text("4 changes, newest first")).to_be_visible()
        script.write("team/unseen", "later")
    answer(page, "Undo 3 files")
    expect(notices(page)).to_contain_text("Undid the changes to 3 files. Skipped team/corrected")
    assert texts(client, "team/") == {"deleted": "good", "replaced": "good", "corrected": "better", "unseen": "later"}
    assert client.exists("teams/other")


def test_a_period_without_changes_offers_no_undo(page: Page, client: Client) -> None:
    client.write("quiet/a", "x")
    dialog = preview(page, Folder="quiet/", From="2020-01-01T00:00", Until="2020-01-02T00:00")
    expect(dialog).to_contain_text("There is nothing that can be undone")
    expect(dialog.get_by_role("button")).to_have_text(["Close"])


@pytest.mark.usefixtures("without_net")
def test_half_an_undo_spares_the_copies_of_lost_files(page: Page, client: Client, server: testing.Cluster) -> None:
    photos = {number: bytes([number]) * (300 << 10) for number in range(6)}
    for number, content in photos.items():
        client.write(f"moved/old/{number}", content)
    with Client(server.servers, name="mover") as mover:
        for number, content in photos.items():
            mover.write(f"moved/new/{number}", content)
        for number in photos:
            mover.delete(f"moved/old/{number}")
    wait_until_forgotten(page, "moved/")
    dialog = preview(page, User="mover", Folder="moved/")
    expect(dialog).to_contain_text("Skips 6 files")
    expect(dialog).to_contain_text("moved/new/0: it may be the only copy")
    dialog.get_by_role("button", name="Undo").click()
    expect(notices(page)).to_contain_text("Skipped moved/new/0")
    assert len(client.list("moved/new/")) == 6
    assert client.exists("moved/old/5")


def split_inverse(route: Route) -> None:
    """Answer an undo of two transactions as the server does if its user has changed another file between them."""
    response = route.fetch()
    body = response.json()
    if response.ok:
        (whole,) = body["undo"]
        assert whole["since"] != whole["until"]
        body["undo"] = [whole | {"since": whole[end], "until": whole[end]} for end in ("until", "since")]
    route.fulfill(response=response, json=body)


@pytest.mark.parametrize("obstacle", ["taken", "purged"])
def test_an_undo_in_several_steps_spares_only_copies(
    page: Page, client: Client, server: testing.Cluster, obstacle: str
) -> None:
    names = [f"{number:03}" for number in range(260)]  # Two changes for each don't fit into one transaction.
    old, new = f"{obstacle}/old/", f"{obstacle}/new/"
    client.keep(new)
    with client.transaction() as transaction:
        for name in names:
            transaction.write(old + name, name)
    with Client(server.servers, name="mover") as mover:
        for name in names:
            copy = mover.write(new + name, name)
        with mover.transaction() as transaction:
            for name in names:
                transaction.delete(old + name)
    expect(preview(page, User="mover", Folder=obstacle)).to_be_visible()
    page.route("**/undo?*", split_inverse)
    answer(page, "Undo 520 files")
    expect(notices(page)).to_contain_text("Undid the changes to 520 files")
    page.unroute("**/undo?*")
    if obstacle == "taken":
        client.write(f"{new}259", "another file")
    else:
        assert page.request.delete(f"/versions/{new}259?version={copy}").ok
    button(notices(page), "Undo").click()
    question = page.get_by_role("dialog")
    expect(question).to_contain_text("only copy")
    question.get_by_role("button", name=re.compile("undo", re.IGNORECASE)).click()
    expect(notices(page)).to_contain_text("The changes apply again")
    assert texts(client, old).get("259") == "259"
    assert client.read(f"{new}258").text == "258"
    expect(notices(page)).to_contain_text("Skipped")


def test_a_file_in_the_way_does_not_keep_others_from_moving_back(page: Page, client: Client) -> None:
    for name in "ab":
        client.write(f"sorting/{name}", name)
    page.goto("/#/files/sorting/")
    for name in "ab":
        page.get_by_label(f"Select {name}", exact=True).check()
    button(page, "Move").click()
    page.get_by_label("To the folder").fill("sorting/done/")
    answer(page, "Move")
    expect(notices(page)).to_contain_text("Moved 2 items")
    client.write("sorting/b", "another file")
    button(notices(page), "Undo").click()
    page.get_by_role("dialog").get_by_role("button", name="Skip").click()
    expect(notices(page)).to_contain_text("Moved 1 item back")
    assert texts(client, "sorting/") == {"a": "a", "b": "another file", "done/b": "b"}


@pytest.mark.usefixtures("without_net")
def test_undoing_a_deletion_offers_the_files_that_the_history_still_has(page: Page, client: Client) -> None:
    for number in range(6):
        client.write(f"partly/{number}", bytes([number]) * (300 << 10))
    for number in range(6):
        client.delete(f"partly/{number}")
    wait_until_forgotten(page, "partly/")
    page.goto("/#/files/partly/")
    button(page, "Undo a deletion").click()
    answer(page, "Undo")
    page.get_by_role("dialog", name="Only a part can be undone").get_by_role("button", name="Undo").click()
    expect(notices(page)).to_contain_text("No longer kept: partly/0")
    assert client.exists("partly/5")


def test_the_preview_says_that_a_file_will_expire(page: Page, client: Client, server: testing.Cluster) -> None:
    client.write("fleeting/a", "good")
    with Client(server.servers, name="cache") as cache:
        cache.write("fleeting/a", "bad", expires_in_seconds=1000)
    expect(preview(page, User="cache", Folder="fleeting")).to_contain_text("1 file will expire")


def wait_for_next_second(client: Client, path: str) -> None:
    """Wait until the cluster dates its changes in a later second than it does now. The page shows no finer times."""
    seconds: set[int] = set()
    while len(seconds) < 2:
        client.write(path, "")
        seconds.add(client.info(path).modified.second)
        time.sleep(0.05)


@pytest.mark.parametrize(("skew_seconds", "typed"), [(60, "/{}"), (-60, "s3://{}")])
def test_exactly_the_listed_overwrites_are_undone_whatever_the_browsers_clock_says(
    page: Page, client: Client, server: testing.Cluster, skew_seconds: int, typed: str
) -> None:
    folder = f"skew{skew_seconds}/"
    client.keep(folder)
    with Client(server.servers, name="app") as app:
        for number in range(200):
            app.write(f"{folder}{number:03}", "good")
        wait_for_next_second(client, "clock")
        first = app.write(f"{folder}000", "bad")
        for number in range(1, 200):
            app.write(f"{folder}{number:03}", "bad")
    page.add_init_script(f"{{ const now = Date.now; Date.now = () => now() + {skew_seconds * 1000}; }}")
    page.goto("/#/changes")
    page.get_by_label("User", exact=True).fill("app")
    page.get_by_label("Folder", exact=True).fill(typed.format(folder.rstrip("/")))
    expect(page.get_by_text("400 changes, newest first")).to_be_visible()
    page.get_by_role("searchbox").fill("/000")
    shown = page.get_by_role("row", name=f"version {first}").locator("time").get_attribute("title") or ""
    page.get_by_role("searchbox").fill("")
    start = time.strptime(shown.replace("Sept", "Sep"), "%d %b %Y, %H:%M:%S")
    page.get_by_label("From", exact=True).fill(time.strftime("%Y-%m-%dT%H:%M:%S", start).removesuffix(":00"))
    expect(page.get_by_text("200 changes, newest first")).to_be_visible()
    button(page, "Undo these changes").click()
    answer(page, "Undo 200 files")
    expect(notices(page)).to_contain_text("Undid the changes to 200 files")
    assert [*texts(client, folder).values()] == ["good"] * 200


@pytest.mark.usefixtures("without_net")
def test_a_list_says_if_it_is_incomplete_and_versioning_completes_it(page: Page, client: Client) -> None:
    client.keep("rolled/kept/")
    for name in ("kept/a", "plain"):
        client.write(f"rolled/{name}", "x")
    for _ in range(12):
        with client.transaction() as transaction:
            for number in range(250):
                transaction.write(f"filler/{number}", bytes(1000))
    page.goto("/#/changes")
    page.get_by_label("Folder", exact=True).fill("rolled")
    expect(page.get_by_text("This list is incomplete")).to_be_visible()
    expect(page.get_by_role("row")).to_contain_text(["rolled/kept/a"])
    page.get_by_label("Folder", exact=True).fill("rolled/kept/a")
    expect(page.get_by_text("1 change, newest first")).to_be_visible()


@pytest.mark.parametrize("has_versioning", [False, True])
def test_a_rename_a_move_and_a_deletion_are_undone_in_turn(page: Page, client: Client, has_versioning: bool) -> None:
    folder = f"turns-{has_versioning}/"
    if has_versioning:
        client.keep(folder)
    first = client.write(f"{folder}a.txt", "content")
    page.goto(f"/#/file/{folder}a.txt")
    panel = page.get_by_role("article")
    button(panel, "Rename").click()
    page.get_by_label("New name").fill("a2.txt")
    answer(page, "Rename")
    expect(panel).to_contain_text("a2.txt")
    button(panel, "Move").click()
    page.get_by_label("To the folder").fill(f"{folder}sub/")
    answer(page, "Move")
    expect(page).to_have_url(re.compile("sub/a2.txt$"))
    client.delete(f"{folder}sub/a2.txt")
    page.goto("/#/changes")
    for verb, version in ("deleted", first + 5), ("moved", first + 3), ("renamed", first + 1):
        row = page.get_by_role("row", name=re.compile(rf"{verb} .* version {version}\b"))
        row.get_by_role("button").click()
        answer(page, "Undo")
        expect(notices(page)).to_contain_text(f"Undid version {version} in")
    assert texts(client, folder) == {"a.txt": "content"}


@pytest.mark.parametrize(("view", "action"), [("files", "Undo a deletion"), ("past", "Undo all deletions")])
def test_a_renamed_file_is_not_offered_as_deleted(page: Page, client: Client, view: str, action: str) -> None:
    folder = f"offer-{view}/"
    client.keep(folder)
    for name in "abc":
        client.write(folder + name, name)
    client.delete(folder + "a")
    client.rename(folder + "b", folder + "renamed")
    client.delete(folder + "c")
    page.goto(f"/#/{view}/{folder}")
    button(page, action).click()
    expect(page.get_by_role("dialog")).to_contain_text("2 files")
    answer(page, "Undo")
    expect(notices(page)).to_have_text("Undid the deletion of 2 files")
    assert texts(client, folder) == {"a": "a", "renamed": "b", "c": "c"}


def test_the_editor_and_the_history_follow_a_rename(page: Page, client: Client, server: testing.Cluster) -> None:
    client.write("drafts/old.txt", "text")
    page.goto("/#/file/drafts/old.txt?edit")
    field = page.get_by_role("article").get_by_role("textbox")
    expect(field).to_have_value("text")
    field.fill("edited")
    with Client(server.servers, name="carla") as carla:
        carla.rename("drafts/old.txt", "drafts/new.txt")
    for _ in range(2):
        expect(page.get_by_text("carla has renamed this file to drafts/new.txt")).to_be_visible()
        page.reload()
    expect(page.get_by_text("Saving changes it there")).to_be_visible()
    button(page, "Save").click()
    expect(page).to_have_url(re.compile("drafts/new.txt$"))
    assert texts(client, "drafts/") == {"new.txt": "edited"}
    page.goto("/#/file/drafts/new.txt?history")
    page.get_by_role("article").get_by_role("link", name="drafts/old.txt").click()
    expect(page.get_by_role("list", name="Versions").get_by_role("button")).to_contain_text(["carla renamed", "wrote"])


def test_undoing_all_deletions_takes_few_log_entries_even_if_files_are_in_the_way(page: Page, client: Client) -> None:
    client.keep("heap/")
    for start in range(0, 2000, 1000):
        with client.transaction() as transaction:
            for number in range(start, start + 1000):
                transaction.write(f"heap/{number:04}", "x")
    client.delete_all("heap/")
    client.write("heap/0500", "exists again")
    client.write("heap/1000", "deleted twice")
    client.delete("heap/1000")
    page.goto("/#/past/heap/")
    button(page, "Undo all deletions").click()
    expect(page.get_by_role("dialog")).to_contain_text("1,999 files")
    client.write("heap/1500", "in the way")
    before = client.status()["commit_index"]
    answer(page, "Undo")
    expect(notices(page)).to_have_text("Undid the deletion of 1,998 files. Skipped heap/1500")
    assert client.status()["commit_index"] - before <= 20
    found = {each.path: each.text for each in client.read_all("heap/")}
    assert len(found) == 2000
    assert [found[f"heap/{name}"] for name in ("0500", "1000", "1500")] == [
        "exists again",
        "deleted twice",
        "in the way",
    ]
