"""The page's sign-in stays with the page, and what a user has loaded stays with that user."""

import io
import wave
from base64 import urlsafe_b64decode
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest
from playwright.sync_api import expect

from fileserver import testing
from fileserver.client import Client
from tests.support.browser import PATIENCE_SECONDS, button, sign_in

PRIVATE = ("payroll", "salaries", "a million")


@pytest.fixture(scope="module")
def server():
    with testing.cluster() as cluster:
        yield cluster


@pytest.fixture
def operator(server):
    with Client(server.servers, auth=server.operator(server.address())) as client:
        client.write("payroll/salaries", "a million")
        client.write("lobby/menu", "soup")
        client.keep("payroll/", days=7)
        client.users.add("root", admin=[""])
        client.users.remove("anyone")
        yield client
        client.users.remove_all()


@pytest.fixture
def tokens(operator):
    anna = operator.users.add("anna", read=["lobby/"], write=["payroll/"])
    return {"anna": anna, "ben": operator.users.add("ben", read=["lobby/"])}


@pytest.fixture
def page(browser, server, tokens):
    """A tab in which anna reads a private file."""
    with browser.new_context(base_url=server.url()) as context:
        context.set_default_timeout(PATIENCE_SECONDS * 1000)
        page = context.new_page()
        page.goto("/#/file/payroll/salaries")
        sign_in(page, "anna", tokens["anna"])
        expect_content(page, "a million")
        yield page
        assert page.page_errors() == []


@pytest.fixture
def other_program():
    """The URL of another web server on the same host, and the headers of the requests that it has received."""
    received = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            received.append(self.headers)
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b"hello")

        def log_message(self, *_):
            """Log nothing."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as program:
        thread = Thread(target=program.serve_forever, args=(0.05,))
        thread.start()
        yield f"http://127.0.0.1:{program.server_port}/", received
        program.shutdown()
        thread.join()


def expect_content(page, text):
    expect(page.get_by_label("Content", exact=True)).to_have_text(text)


def assert_nothing_private(page):
    """Check the whole document, including its title and what is hidden."""
    assert [word for word in PRIVATE if word in page.content() + page.url] == []


def write_draft(page):
    page.get_by_role("link", name="Edit").click()
    page.get_by_label("Text").fill("a million more")
    page.wait_for_function("() => JSON.stringify(localStorage).includes('a million more')")


def test_another_port_receives_nothing_that_signs_in(page, server, tokens, other_program, browser):
    url, received = other_program
    page.reload()
    expect_content(page, "a million")
    page.evaluate("url => (location.href = url)", url)
    expect(page.get_by_text("hello")).to_be_visible()
    assert page.evaluate("localStorage.length") == 0
    headers = received[0]
    _, _, value = headers["Cookie"].partition("=")
    assert ";" not in value
    assert tokens["anna"].encode() not in urlsafe_b64decode(value) + headers.as_bytes()
    assert page.request.get("/files/payroll/salaries", headers={"Cookie": headers["Cookie"]}).status == 401
    page.go_back()
    expect_content(page, "a million")


def test_a_new_tab_downloads_plays_and_previews(page, operator):
    with wave.open(sound := io.BytesIO(), "wb") as recording:
        recording.setparams((1, 1, 8000, 0, "NONE", ""))
        recording.writeframes(bytes(16_000))
    operator.write("payroll/talk", sound.getvalue())
    operator.write("payroll/report", b"%PDF-1.4\n%%EOF\n")
    tab = page.context.new_page()
    tab.goto("/#/file/payroll/talk")
    expect(tab.locator("audio")).to_have_js_property("duration", 2)
    with tab.expect_download() as download:
        button(tab.get_by_role("article"), "Download").click()
    assert download.value.path().read_bytes() == sound.getvalue()
    with tab.expect_response(lambda response: "preview=pdf" in response.url) as preview:
        tab.goto("/#/file/payroll/report")
    assert preview.value.status == 200
    assert tab.locator("a[href*=page-share]").count() == 0

    tab.goto("/#/file/payroll/talk")
    expect(tab.locator("audio")).to_have_js_property("duration", 2)
    old_url = tab.locator("audio").get_attribute("src")
    sign_in(tab, "anna", operator.users.new_token("anna"))
    expect(tab.locator("audio")).not_to_have_attribute("src", old_url)
    expect(tab.locator("audio")).to_have_js_property("duration", 2)


@pytest.mark.parametrize("end", ["revocation", "expiry"])
def test_the_next_user_sees_nothing_in_any_tab(page, operator, tokens, end):
    other = page.context.new_page()
    other.goto("/#/changes")
    expect(other.get_by_role("row", name="payroll/salaries").first).to_be_visible()
    write_draft(page)
    button(page.get_by_role("article"), "Rename").click()
    if end == "revocation":
        operator.users.remove("anna")
    else:
        page.context.clear_cookies()
    for tab in (page, other):
        expect(tab.get_by_label("Token")).to_be_visible()
        assert_nothing_private(tab)
    with page.expect_event("load"), other.expect_event("load"):
        sign_in(page, "ben", tokens["ben"])
    for tab in (page, other):
        expect(tab.get_by_role("link", name="lobby/")).to_be_visible()
        assert_nothing_private(tab)
    assert "payroll" not in page.evaluate("JSON.stringify(localStorage)")


def test_the_same_user_continues_in_every_tab(page, operator):
    other = page.context.new_page()
    other.goto(page.url)
    expect_content(other, "a million")
    write_draft(page)
    token = operator.users.new_token("anna")
    expect(other.get_by_label("Token")).to_be_visible()
    expect(page.get_by_text("Unsaved text is discarded unless the same user signs in")).to_be_visible()
    sign_in(page, "anna", token)
    button(page, "Save").click()
    for tab in (page, other):
        expect_content(tab, "a million more")


def test_an_expiry_is_noticed_where_visitors_have_access(page, operator):
    operator.users.add("anyone", read=["lobby/"], has_token=False)
    write_draft(page)
    page.context.clear_cookies()
    with page.expect_event("load"):
        button(page, "Continue without signing in").click()
    expect(page.get_by_role("link", name="lobby/")).to_be_visible()
    assert_nothing_private(page)
    assert "payroll" not in page.evaluate("JSON.stringify(localStorage)")


def test_what_becomes_forbidden_is_no_longer_shown(page, operator):
    expect(page.get_by_role("group", name="Bucket")).to_contain_text("Versioning")
    operator.users.change("anna", read=["lobby/"], write=[])
    expect(page.get_by_role("article")).to_contain_text("permission")
    expect(page.get_by_role("heading", name="The files can't be listed")).to_be_visible()
    assert "a million" not in page.content()
    assert "versioning is off" not in page.content()
    page.goto("/#/past/payroll/")
    expect(page.locator(".summary")).not_to_have_text("Loading…")
    expect(page.get_by_text("Versioning is off")).to_be_hidden()
    page.goto("/#/changes")
    expect(page.get_by_role("row", name="lobby/menu").first).to_be_visible()
    assert_nothing_private(page)
