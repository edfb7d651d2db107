"""The web page of a cluster with users."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest
import trio
from playwright.sync_api import expect

from fileserver.client import Client
from fileserver.server.directory.operator_token import read_operator_token
from tests.support.browser import Visit, held_request, sign_in
from tests.support.clusters import ProcessCluster


@pytest.fixture
def token(cluster: ProcessCluster) -> Iterator[str]:
    """The token of anna, who may read what begins with ``conf/``. At the end, there are no users again."""
    operator = read_operator_token(cluster.place(1))
    assert operator is not None
    with Client(f"127.0.0.1:{cluster.port(1)}", auth=("operator", operator)) as admin:
        admin.write("conf/app", "on")
        admin.write("secret", "hidden")
        admin.users.add("root", admin=[""])
        token = admin.users.add("anna", read=["conf/"])
        admin.users.remove("anyone")
        yield token
        admin.users.remove_all()


def test_signing_in_and_out(cluster: ProcessCluster, visit: Visit, token: str) -> None:
    page = visit("#/files/", expected=("401",))
    form = page.get_by_role("main", name="Sign in to Quintet")
    expect(form).to_contain_text("This cluster shows its files only to its users.")
    expect(page.get_by_role("navigation")).to_have_count(0)
    expect(page.get_by_role("dialog")).to_have_count(0)
    form.get_by_label("User").fill("anna")
    form.get_by_label("Token").fill("wrong")
    page.keyboard.press("Enter")
    expect(form).to_contain_text("There is no such user, or the token is wrong.")
    form.get_by_label("Token").fill(token)
    page.keyboard.press("Enter")
    expect(page.get_by_role("link", name="conf/")).to_be_visible()
    expect(page.get_by_text("secret")).to_have_count(0)
    page.reload()
    expect(page.get_by_role("link", name="conf/")).to_be_visible()
    page.get_by_role("button", name="anna").click()
    page.get_by_role("button", name="Sign out").click()
    expect(form).to_contain_text("This cluster shows its files only to its users.")


def test_a_token_can_be_corrected_while_a_wrong_one_is_being_checked(visit: Visit, token: str) -> None:
    page = visit("#/files/", expected=("401",))
    with held_request(page, "POST", "**/session"):
        sign_in(page, "anna", "wrong")
        sign_in(page, "anna", token)
    expect(page.get_by_role("link", name="conf/")).to_be_visible()


def test_an_open_dialog_outlasts_a_sign_in(visit: Visit, token: str) -> None:
    page = visit("#/files/", expected=("401",))
    page.get_by_label("User").fill("anna")
    page.get_by_label("Token").fill(token)
    page.keyboard.press("Enter")
    expect(page.get_by_role("link", name="conf/")).to_be_visible()
    page.keyboard.press("?")
    page.context.clear_cookies()
    page.evaluate("location.hash = '#/files/conf/'")
    page.get_by_label("Token").fill(token)
    page.keyboard.press("Enter")
    page.get_by_role("dialog", name="Keyboard").get_by_role("button", name="Done").click()
    expect(page.get_by_role("link", name="app", exact=True)).to_be_visible()


def test_signing_out_removes_the_drafts_of_every_tab(cluster: ProcessCluster, visit: Visit, token: str) -> None:
    with Client(f"127.0.0.1:{cluster.port(1)}", auth=("operator", read_operator_token(cluster.place(1)))) as admin:
        admin.users.change("anna", write=["conf/"])
    editor = visit("#/file/conf/app?edit", expected=("401",))
    editor.get_by_label("User").fill("anna")
    editor.get_by_label("Token").fill(token)
    with editor.expect_response(lambda response: "/files/conf" in response.url and response.ok) as read:
        editor.keyboard.press("Enter")
    assert read.value.headers["cache-control"] == "no-store"
    editor.get_by_label("Text").fill("private")
    until_stored = "() => JSON.stringify(localStorage).includes('private')"
    editor.wait_for_function(until_stored)
    other = editor.context.new_page()
    other.goto(editor.url.partition("#")[0])
    other.get_by_role("button", name="anna").click()
    expect(other.get_by_role("dialog")).to_contain_text("discards your unsaved text for conf/app")
    with editor.expect_event("load"), other.expect_event("load"):
        other.get_by_role("button", name="Sign out").click()
    for page in (editor, other):
        expect(page.get_by_label("Token")).to_be_visible()
        assert "conf" not in page.url + page.evaluate("JSON.stringify([localStorage, sessionStorage])")


@pytest.mark.slow
def test_the_user_stays_signed_in_with_a_server_on_another_host(
    cluster: ProcessCluster, visit: Visit, token: str
) -> None:
    page = visit("livez", expected=("Failed to load resource", "ERR_", "Cross-Origin-Opener-Policy"))
    page.goto(f"http://files.test:{cluster.port(1) + 100}/#/file/conf/app")  # The others are at 127.0.0.1.
    page.get_by_label("User").fill("anna")
    page.get_by_label("Token").fill(token)
    page.keyboard.press("Enter")
    expect(page.get_by_label("Content", exact=True)).to_have_text("on")
    expect(page.locator("#connection")).to_have_text("Connected to server 1")
    cluster.pause(1)
    try:
        with Client(
            f"127.0.0.1:{cluster.port(2)}", auth=("operator", read_operator_token(cluster.place(2)) or "")
        ) as admin:
            admin.write("conf/app", "off")
        expect(page.get_by_label("Content", exact=True)).to_have_text("off")
    finally:
        cluster.resume(1)


@contextmanager
def other_program(port: int) -> Iterator[list[tuple[str, Message]]]:
    """Run a web server that is ready and asks every page to sign in. Yield the paths and headers that it receives."""
    received = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            received.append((self.path, self.headers))
            self.answer(200 if self.path == "/readyz" else 401)

        def do_OPTIONS(self) -> None:
            self.answer(200)

        def answer(self, status: int) -> None:
            self.send_response(status)
            self.send_header("Access-Control-Allow-Origin", self.headers["Origin"])
            self.send_header("Access-Control-Allow-Credentials", "true")
            self.send_header("Access-Control-Allow-Headers", "Authorization, Page-Share, X-Forwarded-For")
            self.end_headers()
            self.wfile.write(b"{}")

        def log_message(self, *_: object) -> None:
            """Log nothing."""

    with ThreadingHTTPServer(("127.0.0.1", port), Handler) as program:
        thread = Thread(target=program.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield received
        finally:
            program.shutdown()
            thread.join()


@pytest.mark.slow
def test_a_failover_on_the_internet_signs_in_only_to_the_cluster(
    cluster: ProcessCluster, visit: Visit, token: str
) -> None:
    through_proxy = {"X-Forwarded-For": "203.0.113.7"}
    page = visit("#/file/conf/app", expected=("Failed to load resource", "ERR_"), extra_http_headers=through_proxy)
    sign_in(page, "anna", token)
    expect(page.locator("#connection")).to_have_text("Connected to server 1")
    guess = page.request.get(f"http://127.0.0.1:{cluster.port(3) + 100}/status?id_ends_with=00000000")
    assert (guess.status, "cluster_id" in guess.json()) == (401, False)
    trio.run(cluster.stop, 2)
    with other_program(cluster.port(2) + 100) as received:
        cluster.pause(1)
        try:
            expect(page.locator("#connection")).to_have_text(re.compile("Connected to server [345]"))
            with Client(
                f"127.0.0.1:{cluster.port(3)}", auth=("operator", read_operator_token(cluster.place(3)) or "")
            ) as admin:
                admin.write("conf/app", "off")
            expect(page.get_by_label("Content", exact=True)).to_have_text("off")
        finally:
            cluster.resume(1)
    assert any(path.startswith("/status") for path, _ in received)
    assert [name for _, headers in received for name in ("Authorization", "Page-Share") if name in headers] == []


@pytest.mark.full
def test_the_views_ask_a_signed_out_visitor_to_sign_in(visit: Visit, token: str) -> None:
    page = visit("#/files/", expected=("401", "403"))
    page.get_by_role("button", name="Continue without signing in").click()
    for view in ("files/", "changes", "admin", "past/conf/", "file/conf/app?edit"):
        page.evaluate(f"location.hash = '#/{view}'")
        expect(page.get_by_role("main")).to_contain_text("You need to sign in first.")
        expect(page.get_by_role("button", name="Upload", exact=True)).to_have_count(0)
    expect(page.get_by_role("button", name="Add your name")).to_have_count(0)
    page.get_by_role("button", name="Sign in").click()
    page.get_by_label("User").fill("anna")
    page.get_by_label("Token").fill(token)
    page.get_by_role("button", name="Sign in").click()
    expect(page.get_by_label("Content", exact=True)).to_have_text("on")  # A reader gets no editor.
    expect(page.get_by_role("button", name="Sign in")).to_have_count(0)


@pytest.mark.full
def test_share_is_offered_once_the_user_has_a_key(cluster: ProcessCluster, visit: Visit, token: str) -> None:
    page = visit("#/file/conf/app", expected=("401",))
    page.get_by_label("User").fill("anna")
    page.get_by_label("Token").fill(token)
    page.keyboard.press("Enter")
    expect(page.get_by_role("article").get_by_role("button", name="Download")).to_be_visible()
    expect(page.get_by_role("button", name="Share")).to_have_count(0)
    operator = ("operator", read_operator_token(cluster.place(1)) or "")
    with Client(f"127.0.0.1:{cluster.port(1)}", auth=operator) as admin:
        admin.users.new_key("anna")
    page.reload()
    page.get_by_role("button", name="Share").click()
    page.get_by_label("Public S3 address").fill("http://files.test")  # This cluster has no S3 port.
    page.get_by_role("button", name="Create link").click()
    assert "Credential=anna" in page.get_by_role("textbox", name="Link", exact=True).input_value()
