"""Editing configuration on the web page."""

from __future__ import annotations

import gzip
from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Locator, Page, Route, expect

from fileserver import testing
from fileserver.client import Client

pytestmark = pytest.mark.full


@pytest.fixture(scope="module")
def server() -> Iterator[testing.Cluster]:
    with testing.cluster() as cluster:
        yield cluster


@pytest.fixture
def client(server: testing.Cluster) -> Iterator[Client]:
    with Client(server.servers) as client:
        yield client


@pytest.fixture(scope="module")
def page(browser: Browser, server: testing.Cluster) -> Iterator[Page]:
    with browser.new_page(base_url=server.url()) as page:
        yield page
        assert page.page_errors() == []


def edit(page: Page, name: str) -> Locator:
    page.goto(f"/#/file/{name}?edit")
    expect(page.get_by_role("heading", name=name)).to_be_visible()
    field = page.get_by_role("textbox", name="Text")
    expect(field).to_be_focused()
    return field


def expect_saved(page: Page) -> None:
    expect(page.get_by_role("button", name="Done")).to_be_enabled()


def save(page: Page) -> None:
    page.keyboard.press("Control+s")
    expect_saved(page)


def test_typing_continues_at_the_caret_after_a_save(page: Page, client: Client) -> None:
    client.write("caret", "last\n")
    edit(page, "caret")
    page.keyboard.type("first\n")
    save(page)
    expect(page.locator(".facts")).to_contain_text(f"version {client.read('caret').version}")
    page.keyboard.type("timeout = 5\n")
    expect(page.locator(".line-numbers")).to_have_text("1 2 3 4")
    save(page)
    assert client.read("caret").content == b"first\ntimeout = 5\nlast\n"


def test_a_save_during_a_save_follows_it(page: Page, client: Client) -> None:
    held: list[Route] = []
    edit(page, "twice")
    page.route("**/files/twice", lambda route: route.continue_() if held else held.append(route))
    page.keyboard.type("one")
    page.keyboard.press("Control+s")
    while not held:
        page.wait_for_timeout(10)
    page.keyboard.type(" two")
    page.keyboard.press("Control+s")
    held[0].continue_()
    expect_saved(page)
    page.unroute_all(behavior="wait")
    assert client.read("twice").content == b"one two"


@pytest.mark.parametrize(
    ("encoding", "bom", "ending", "word"),
    [
        ("utf-8", "", "\r", "😀"),
        ("utf-8", "\ufeff", "\r\n", "名"),
        ("utf-16-le", "\ufeff", "\r\n", "😀"),
        ("utf-16-be", "\ufeff", "\n", "名"),
        ("utf-16-le", "", "\n", "é"),
        ("utf-16-be", "", "\r\n", "é"),
        ("latin-1", "", "\n", "Grüße\xa0ÿ"),
        ("cp1252", "", "\r\n", "€"),
    ],
)
def test_saving_preserves_the_format(
    page: Page, client: Client, encoding: str, bom: str, ending: str, word: str
) -> None:
    name = f"{encoding}-{len(bom)}"
    client.write(name, f"{bom}old {word}{ending}end".encode(encoding))
    page.goto(f"/#/file/{name}")
    expect(page.get_by_label("Content", exact=True)).to_contain_text(f"old {word}")
    edit(page, name)
    page.keyboard.insert_text(f"new {word}\n")
    save(page)
    assert client.read(name).content == f"{bom}new {word}{ending}old {word}{ending}end".encode(encoding)


@pytest.mark.parametrize(
    "content",
    [
        "café 💩\n".encode() + b"\xe9\n",
        "café €".encode()[:-1],
        "café 名名名名".encode() + b"\xed\xb2\x80\xc0\x80\xf4\x90\x80\x80\xef\xbb\xbf",
        "\ufeffcafé".encode() + b"\xe9" * 9,
    ],
    ids=["stray", "truncated", "forbidden", "bom"],
)
def test_damaged_utf_8_keeps_its_encoding_and_its_bytes(page: Page, client: Client, content: bytes) -> None:
    name = f"damaged-{len(content)}"
    client.write(name, content)
    edit(page, name)
    expect(page.get_by_text("UTF-8 (damaged)")).to_be_visible()
    page.keyboard.insert_text("ü")
    save(page)
    assert client.read(name).content == content.replace(b"caf", "ücaf".encode())


def test_each_line_keeps_its_own_ending(page: Page, client: Client) -> None:
    client.write("mixed", b"a\nb\r\nc\rd\r\ne\r\nf\ng")
    edit(page, "mixed").fill("new\na\nb\nC\nd\nf\ng")
    save(page)
    assert client.read("mixed").content == b"new\r\na\nb\r\nC\rd\r\nf\ng"


def test_a_character_outside_the_encoding_is_refused(page: Page, client: Client) -> None:
    client.write("price", b"caf\xe9\n")
    edit(page, "price").fill("café\n3 €")
    page.keyboard.press("Control+s")
    expect(page.get_by_role("alert")).to_contain_text("Latin-1, which can't store the “€” on line 2")
    assert client.read("price").content == b"caf\xe9\n"


def test_a_merge_jumps_to_the_conflict_and_asks_about_markers(page: Page, client: Client) -> None:
    def stored(value: str) -> bytes:
        return text.replace("= 120", value).replace("\n", "\r\n").encode("utf-16")

    text = "".join(f"key = {number}\n" for number in range(1, 300))
    client.write("merged", stored("= 120"))
    field = edit(page, "merged")
    field.fill(text.replace("= 120", "= mine"))
    client.write("merged", stored("= theirs"))
    page.keyboard.press("Control+s")
    expect(page.get_by_role("button", name="Combine both")).to_be_visible()
    page.keyboard.type("timeout = 5\n")  # These keys are neither shortcuts nor an answer.
    page.get_by_role("button", name="Combine both").click()
    expect(field).to_have_js_property("selectionStart", text.index("key = 120"))
    expect(page.locator(".line-numbers")).to_contain_text("120 121 122 123 124")
    for line in (120, 121):
        page.keyboard.press("Control+s")
        page.get_by_role("button", name=f"Go to line {line}").click()
        expect(page.get_by_role("button", name="Discard")).to_be_enabled()
        assert client.read("merged").content == stored("= theirs")
        field.fill(text.replace("= 120", "= mine\n======="))
    field.fill(text.replace("= 120", "= both"))
    save(page)
    assert client.read("merged").content == stored("= both")


def test_breaking_json_needs_confirmation(page: Page, client: Client) -> None:
    client.write("flags", '\ufeff{"a": 1}')
    field = edit(page, "flags")
    field.fill('{"a": 1,}')
    page.keyboard.press("Control+s")
    expect(page.get_by_role("dialog")).to_contain_text("no longer parses")
    page.keyboard.press("Enter")
    expect(page.get_by_role("button", name="Discard")).to_be_enabled()
    assert client.read("flags").content.endswith(b"1}")
    page.keyboard.press("Control+s")
    page.get_by_role("button", name="Save anyway").click()
    expect_saved(page)
    assert client.read("flags").content.endswith(b"1,}")
    field.fill("it was already invalid")
    save(page)


def test_an_outdated_draft_is_merged(page: Page, client: Client) -> None:
    client.write("draft", b"\xe9\r\nb\r\nc\r\n")
    edit(page, "draft").fill("é\nb\nmine\n")
    page.goto("/livez")
    client.write("draft", b"\xe8\r\nb\r\nc\r\n")
    with page.expect_request_finished(lambda request: "draft?version=" in request.url):
        edit(page, "draft")
    page.get_by_role("button", name="Compare").click()
    page.get_by_role("button", name="Combine both").click()
    save(page)
    assert client.read("draft").content == b"\xe8\r\nb\r\nmine\r\n"


def test_the_focus_survives_saving_and_renaming(page: Page, client: Client) -> None:
    def rename(name: str) -> None:
        page.keyboard.press("F2")
        page.get_by_label("New name").fill(name)
        page.keyboard.press("Enter")
        expect(page.locator("[data-active] a")).to_have_text(name)

    client.write("focus/m", "")
    edit(page, "focus/a").fill("new")
    page.get_by_role("button", name="Save").click()
    expect(page.get_by_role("article")).to_be_focused()
    rename("x")
    expect(page.get_by_role("article")).to_be_focused()
    page.keyboard.press("Escape")
    expect(page.get_by_role("article")).to_have_count(0)
    rename("b")
    expect(page.get_by_role("grid")).to_be_focused()


def test_a_click_survives_the_read_that_follows_a_save(page: Page, client: Client) -> None:
    client.write("clicked", "old")
    edit(page, "clicked").fill("new")
    held: list[Route] = []
    is_holding = True

    def hold_reads(route: Route) -> None:
        if is_holding and route.request.method == "GET":
            held.append(route)
        else:
            route.fallback()

    page.route("**/files/clicked*", hold_reads)
    page.get_by_role("button", name="Save").click()
    page.get_by_role("link", name="Edit").hover()
    page.mouse.down()
    with page.expect_request(lambda request: "prefix=clicked" in request.url):  # The page has handled the read by then.
        is_holding = False
        for route in held:
            route.continue_()
    page.unroute("**/files/clicked*")
    page.mouse.up()
    expect(page.get_by_role("textbox", name="Text")).to_be_focused()


def test_searching_with_wildcards(page: Page, client: Client) -> None:
    for name in ("etc/a.json", "etc/b.js", "etc/c.json.bak", "etc/sub/D.JSON"):
        client.write(name, "")
    page.goto("/#/files/")
    for pattern, names in {
        "*.js": ["etc/b.js"],
        "*.json": ["etc/a.json", "etc/sub/D.JSON"],
        "sub ?.j*": ["etc/sub/D.JSON"],
        "etc/**/*.bak": ["etc/c.json.bak"],
    }.items():
        page.get_by_role("searchbox").fill(pattern)
        expect(page.get_by_role("grid").get_by_role("link")).to_have_text(names)


@pytest.mark.parametrize(
    ("name", "text", "indent"),
    [
        ("Makefile", "all:\n", "\t"),
        ("rules.mk", "SOURCES = a.c \\\n    b.c\nall:\n", "\t"),
        ("padded.tsv", "  1\tAnna\n  2", "\t"),
        ("tab.yml", "all:\n", "  "),
        ("tab.py", "if a:\n    b\n", "    "),
    ],
)
def test_tab_indents_like_the_file(page: Page, client: Client, name: str, text: str, indent: str) -> None:
    client.write(name, text)
    field = edit(page, name)
    page.keyboard.press("Control+End")
    page.keyboard.press("Tab")
    expect(field).to_be_focused()
    page.keyboard.type("one two\n")
    save(page)
    assert client.read(name).text == f"{text}{indent}one two\n"


def test_tab_shifts_the_selected_lines(page: Page, client: Client) -> None:
    client.write("shifted", "a\n\n  b\nc\n")
    field = edit(page, "shifted")
    field.evaluate("field => field.setSelectionRange(0, 7)")
    page.keyboard.press("Tab")
    expect(field).to_have_value("  a\n\n    b\nc\n")
    page.keyboard.press("Control+z")
    expect(field).to_have_value("a\n\n  b\nc\n")
    page.keyboard.press("Shift+Tab")
    expect(field).to_have_value("a\n\nb\nc\n")
    page.keyboard.press("Shift+Tab")
    expect(field).not_to_be_focused()


def test_shifting_many_lines_is_a_single_edit(page: Page, client: Client) -> None:
    client.write("many.yml", "a: 1\n" * 400)
    field = edit(page, "many.yml")
    field.evaluate("field => { field.edits = 0; field.addEventListener('input', () => field.edits++); }")
    page.keyboard.press("Control+a")
    page.keyboard.press("Tab")
    assert field.evaluate("field => field.edits") == 1
    save(page)
    assert client.read("many.yml").text == "  a: 1\n" * 400
    page.keyboard.press("Shift+Tab")
    expect(field).to_have_value("a: 1\n" * 400)


def test_tabs_share_a_draft(browser: Browser, server: testing.Cluster, client: Client) -> None:
    client.write("shared", "old")
    with browser.new_context(base_url=server.url()) as context:
        first = context.new_page()
        second = context.new_page()
        edit(second, "shared")
        edit(first, "shared").fill("draft")
        first.keyboard.press("Escape")
        second.wait_for_function("() => JSON.stringify(localStorage).includes('shared')")
        second.get_by_role("button", name="Done").click()  # This tab has no changes, and must not drop the draft.
        expect(second.get_by_role("link", name="Continue")).to_be_visible()
        field = edit(second, "shared")
        expect(field).to_have_value("draft")
        field.fill("finished")
        save(second)
        expect(first.get_by_label("Content", exact=True)).to_have_text("finished")
        expect(edit(first, "shared")).to_have_value("finished")


@pytest.mark.parametrize("leaving", ["reload", "escape", "discard"])
def test_a_forgotten_tab_spares_a_newer_draft(browser: Browser, server: testing.Cluster, leaving: str) -> None:
    with browser.new_context(base_url=server.url()) as context:
        forgotten = context.new_page()
        edit(forgotten, "forgotten").fill("early")
        forgotten.wait_for_function("() => localStorage.length > 0")
        active = context.new_page()
        edit(active, "forgotten").fill("later")
        active.goto("/livez")
        forgotten.wait_for_function("() => Object.values(localStorage)[0].includes('later')")
        if leaving == "reload":
            with forgotten.expect_event("dialog") as question:
                forgotten.evaluate("setTimeout(() => location.reload())")
            with forgotten.expect_event("load"):
                question.value.accept()
        elif leaving == "escape":
            forgotten.keyboard.press("Escape")
        else:
            forgotten.get_by_role("button", name="Discard").click()
        expect(edit(active, "forgotten")).to_have_value("later")
        if leaving == "escape":
            forgotten.get_by_role("button", name="Use this tab's text").click()
            expect(forgotten.get_by_role("textbox", name="Text")).to_have_value("early")


@pytest.mark.parametrize("closes_editor", [False, True])
def test_leaving_needs_confirmation_if_the_draft_is_not_stored(
    browser: Browser, server: testing.Cluster, closes_editor: bool
) -> None:
    with browser.new_page(base_url=server.url()) as page:
        page.add_init_script("Storage.prototype.setItem = () => { throw new Error('The quota is exceeded.'); }")
        edit(page, "unstored")
        page.keyboard.type("draft")
        if closes_editor:
            page.keyboard.press("Escape")
        with page.expect_event("dialog") as question:
            page.evaluate("setTimeout(() => location.reload())")
        assert question.value.type == "beforeunload"
        question.value.dismiss()


def test_saving_an_expired_file_says_that_it_is_now_permanent(page: Page, client: Client) -> None:
    client.write("session", "old", expires_in_seconds=1000)
    edit(page, "session").fill("new")
    client.touch("session", 1)
    expect(page.get_by_role("article")).to_contain_text("This file has expired since you began.")
    save(page)
    expect(page.locator("#notices")).to_contain_text("It has no expiry.")
    assert client.read("session").text == "new"


def test_an_expiry_is_named_even_if_the_history_reports_it_late(
    browser: Browser, server: testing.Cluster, client: Client
) -> None:
    client.write("late", "old", expires_in_seconds=1000)
    with browser.new_page(base_url=server.url()) as page:
        held: list[Route] = []
        page.route("**/watch?*", lambda route: held.append(route))  # noqa: PLW0108 - Playwright can't wrap a built-in
        with page.expect_request("**/watch?*"):
            edit(page, "late").fill("new")
        client.touch("late", 1)
        while client.list("late"):
            page.wait_for_timeout(50)
        page.keyboard.press("Control+s")
        expect(page.get_by_role("article")).to_contain_text("since you began. Saving creates it again")
        held.pop().continue_()
        expect(page.get_by_role("article")).to_contain_text("This file has expired since you began.")


def test_shortcuts_work_with_a_russian_layout(page: Page, client: Client) -> None:
    client.write("layout/a", "old")
    page.goto("/#/files/layout/")  # Opening a folder clears any earlier search.
    field = edit(page, "layout/a")
    field.fill("new")
    field.dispatch_event("keydown", {"key": "\N{CYRILLIC SMALL LETTER YERU}", "code": "KeyS", "ctrlKey": True})
    expect_saved(page)
    assert client.read("layout/a").text == "new"
    page.keyboard.press("Escape")
    expect(page.get_by_role("link", name="Edit")).to_be_visible()
    page.get_by_role("article").dispatch_event("keydown", {"key": "\N{CYRILLIC SMALL LETTER U}", "code": "KeyE"})
    expect(field).to_be_focused()
    grid = page.get_by_role("grid")
    expect(grid.get_by_role("link")).to_have_text(["a"])
    grid.dispatch_event("keydown", {"key": "\N{CYRILLIC SMALL LETTER EF}", "code": "KeyA", "ctrlKey": True})
    expect(grid.get_by_role("checkbox").last).to_be_checked()


@pytest.mark.parametrize(("mistake", "offset"), [("True", 0), ("'on'", 0), ("[1, 2,]", 6)])
def test_going_to_a_json_error_shows_it(page: Page, client: Client, mistake: str, offset: int) -> None:
    name = f"located-{len(mistake)}{mistake[1]}"
    start = '{\n"padding": "' + "x" * 1000 + '", "flag": '
    client.write(name, start + "true\n}")
    field = edit(page, name)
    field.fill(start + mistake + "\n}")
    page.keyboard.press("Control+s")
    page.get_by_role("button", name="Go to line 2").click()
    expect(field).to_have_js_property("selectionStart", len(start) + offset)
    hidden_pixels = field.evaluate("field => field.scrollWidth - field.clientWidth - field.scrollLeft")
    assert hidden_pixels < 50


def test_saving_unchanged_text_creates_no_version(page: Page, client: Client) -> None:
    edit(page, "habit")
    save(page)  # A new file is created even if it is empty.
    expect(page.locator("#notices")).to_contain_text("Saved habit")
    version = client.read("habit").version
    save(page)
    assert client.read("habit").version == version


def test_the_original_text_can_be_saved_over_a_newer_version(page: Page, client: Client) -> None:
    client.write("overtaken", "good")
    field = edit(page, "overtaken")
    field.fill("better")
    client.write("overtaken", "bad")
    expect(page.get_by_role("button", name="Compare")).to_be_visible()
    field.fill("good")
    page.keyboard.press("Control+s")
    page.get_by_role("button", name="Keep mine").click()
    expect(page.locator("#notices")).to_contain_text("Saved overtaken")
    assert client.read("overtaken").text == "good"


def test_selected_text_is_not_replaced_by_a_newer_version(page: Page, client: Client) -> None:
    """Otherwise the user's paste would replace an arbitrary part of the new text, and be saved without a conflict."""
    client.write("selected", "old\n")
    field = edit(page, "selected")
    page.keyboard.press("Control+a")
    client.write("selected", "a longer text\n")
    expect(page.get_by_role("button", name="Compare")).to_be_visible()
    page.keyboard.insert_text("pasted\n")
    expect(field).to_have_value("pasted\n")
    page.keyboard.press("Control+s")
    expect(page.get_by_text("Two people have changed this file")).to_be_visible()
    assert client.read("selected").text == "a longer text\n"
    page.get_by_role("button", name="Keep mine").click()
    expect_saved(page)
    assert client.read("selected").text == "pasted\n"


def test_a_draft_follows_a_rename_without_a_conflict(page: Page, client: Client) -> None:
    client.write("before", "old")
    edit(page, "before").fill("new")
    page.get_by_role("article").get_by_role("button", name="Rename").click()
    page.get_by_label("New name").fill("after")
    page.keyboard.press("Enter")
    expect(page.get_by_role("heading", name="after")).to_be_visible()
    page.get_by_role("link", name="Continue").click()
    expect(page.get_by_role("textbox", name="Text")).to_have_value("new")
    expect(page.get_by_role("button", name="Compare")).to_have_count(0)
    save(page)
    assert client.read("after").text == "new"


def test_searching_with_shell_patterns(page: Page, client: Client) -> None:
    for name in ("app.yml", "app.yaml", "log1", "logs", "my notes", "[id].js"):
        client.write(f"shell/{name}", "")
    page.goto("/#/files/")
    for pattern, names in {
        "shell/*.{yml,yaml}": ["app.yaml", "app.yml"],
        "log[0-9]": ["log1"],
        "log[!0-9]": ["logs"],
        "log[9-0]": [],
        "shell/**/app.yml": ["app.yml"],
        "/shell/*.yaml": ["app.yaml"],
        "/shell/log1": ["log1"],
        "my no*": ["my notes"],
        "shell/[id].*": ["[id].js"],
    }.items():
        page.get_by_role("searchbox").clear()
        page.get_by_role("searchbox").press_sequentially(pattern)
        expect(page.get_by_role("grid").get_by_role("link")).to_have_text([f"shell/{name}" for name in names])


def test_an_encoded_file_is_shown_as_it_is_stored(page: Page, client: Client) -> None:
    client.write("packed", gzip.compress(b"text"), attributes={"content-encoding": "gzip"})
    page.goto("/#/file/packed")
    expect(page.get_by_label("Content as numbers")).to_contain_text("1f 8b")
