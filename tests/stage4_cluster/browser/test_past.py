"""Kept versions, deleted files, earlier states and rules on the web page."""

from __future__ import annotations

import json
import re
import socket
from collections.abc import Iterator
from datetime import datetime
from urllib.request import Request, urlopen
from zoneinfo import ZoneInfo

import pytest
from playwright.sync_api import Browser, Locator, Page, expect

from fileserver import testing
from fileserver.client import Client
from tests.support.browser import PATIENCE_SECONDS, button

ZONE = "Asia/Kolkata"


@pytest.fixture(scope="module")
def server() -> Iterator[testing.Cluster]:
    with testing.cluster(history_bytes=1 << 20) as cluster:
        yield cluster


@pytest.fixture
def page(browser: Browser) -> Iterator[Page]:
    errors: list[str] = []
    with browser.new_page(timezone_id=ZONE) as page:
        page.set_default_timeout(PATIENCE_SECONDS * 1000)
        page.on("pageerror", lambda error: errors.append(str(error)))
        yield page
    assert not errors


def http(server: testing.Cluster, method: str, path: str, body: bytes | None = None, **headers: str) -> bytes:
    fields = {name.replace("_", "-"): value for name, value in headers.items()}
    with urlopen(Request(server.url() + path, body, fields, method=method)) as response:
        return response.read()


def names(page: Page, label: str) -> Locator:
    return page.get_by_role("grid", name=label, exact=True).get_by_role("link")


def test_restores_a_kept_version_that_the_history_has_lost(server: testing.Cluster, page: Page) -> None:
    http(server, "PUT", "/rules?prefix=old/")
    http(server, "PUT", "/files/old/a", b"first", Client_Name="anna", Content_Type="text/csv")
    http(server, "PUT", "/files/old/a", b"second", Client_Name="ben", Content_Type="text/markdown")
    with Client(server.servers) as client:
        for _ in range(12):
            with client.transaction() as transaction:
                for number in range(250):
                    transaction.write(f"filler/{number}", bytes(1000))
    page.goto(f"{server.url()}/#/file/old/a?history")
    versions = page.get_by_role("list", name="Versions").get_by_role("button")
    expect(versions).to_have_text([re.compile("ben wrote"), re.compile(r"\d\d:\d\danna wrote.*kept")])
    versions.last.click()
    button(page, "Revert to this version").click()
    expect(versions).to_have_count(3)
    with urlopen(f"{server.url()}/files/old/a") as response:
        assert (response.read(), response.headers.get_content_type()) == (b"first", "text/csv")
    page.get_by_role("link", name="Overview", exact=True).click()
    expect(page.get_by_text(re.compile(r"History .* · \d+ kept versions \d+ bytes"))).to_be_visible()


def test_adds_a_rule_and_restores_deleted_files(server: testing.Cluster, page: Page) -> None:
    for name in ("a", "b", "sub/c"):
        http(server, "PUT", f"/files/bin/{name}", b"12345")
    page.goto(f"{server.url()}/#/files/bin/")
    button(page, "History").click()
    button(page, "Set versioning").click()
    page.get_by_label("Days after").fill("30")
    button(page, "Save").click()
    expect(page.get_by_text("Versions in bin/ are kept for 30 days: 0 kept versions")).to_be_visible()

    page.get_by_role("link", name="Back to the present").click()
    expect(names(page, "Files")).to_have_count(3)
    http(server, "DELETE", "/files/bin/a")
    host, port = str(server.servers[0]).rsplit(":", 1)
    with socket.create_connection((host, int(port))) as line, line.makefile("rb") as replies:
        line.sendall(b"mark-deleted bin/a\r\nmark-deleted bin/never\r\n")  # S3 deletes what doesn't exist.
        assert [replies.readline()[:2] for _ in range(2)] == [b"OK", b"OK"]
    http(server, "DELETE", "/files?prefix=bin/")
    expect(page.get_by_text("This bucket is empty")).to_be_visible()

    button(page, "History").click()
    expect(names(page, "Earlier files")).to_have_text(["b", "sub/c", "a"])
    expect(page.get_by_text("3 kept versions, 15 bytes")).to_be_visible()
    button(page, "Undo the deletion of b").click()
    expect(names(page, "Earlier files")).to_have_text(["sub/c", "a"])
    button(page, "Undo all deletions").click()
    button(page, "Undo").click()
    expect(page.get_by_role("heading", name="No deleted files")).to_be_visible()
    assert [http(server, "GET", f"/files/bin/{name}") for name in ("a", "b", "sub/c")] == [b"12345"] * 3
    for answer, days in (("Cancel", 30), ("Save and remove", 3)):
        button(page, "Change versioning").click()
        page.get_by_label("Days after").fill("3")
        page.keyboard.press("Enter")
        expect(page.get_by_role("dialog")).to_contain_text("were kept for 30 days, and will be kept for 3 days")
        expect(page.get_by_role("dialog")).to_contain_text("Saving removes 0 kept versions")
        button(page, answer).click()
        expect(page.get_by_text(f"Versions in bin/ are kept for {days} days")).to_be_visible()
    button(page, "Change versioning").click()
    button(page, "Turn off").click()
    expect(page.get_by_text("Versioning was turned off. This bucket still has 3 kept versions")).to_be_visible()


def test_reverts_a_folder_to_an_earlier_state_and_undoes_that(server: testing.Cluster, page: Page) -> None:
    http(server, "PUT", "/rules?prefix=shop/")
    for name in ("prices", "images/logo"):
        http(server, "PUT", f"/files/shop/{name}", b"good")
    good = json.loads(http(server, "GET", "/versions/shop/images/logo"))["versions"][0]["modified"]
    http(server, "DELETE", "/files?prefix=shop/")
    http(server, "PUT", "/files/shop/ransom", b"pay")
    page.goto(f"{server.url()}/#/past/shop/")
    page.get_by_role("link", name="At an earlier time").click()
    expect(names(page, "Earlier files")).to_have_text(["ransom"])
    page.get_by_label("Time", exact=True).fill("2020-05-04T09:00")
    expect(button(page, "Revert the folder to this")).to_have_count(0)
    button(page, "Show").click()
    expect(page.get_by_text("This folder is completely known from")).to_be_visible()
    assert page.url.endswith("?2020-05-04T03:30:00.999Z")

    page.goto(f"{server.url()}/#/past/shop/?{good}")
    expect(names(page, "Earlier files")).to_have_text(["images/", "prices"])
    local = datetime.fromisoformat(good).astimezone(ZoneInfo(ZONE))
    expect(page.get_by_label("Time", exact=True)).to_have_value(re.compile(f"^{local:%Y-%m-%dT%H:%M}"))
    page.set_viewport_size({"width": 400, "height": 780})
    expect(button(page, "Show")).to_be_in_viewport(ratio=1)
    button(page, "Revert the folder to this").click()
    button(page.get_by_role("dialog"), "Revert").click()
    expect(names(page, "Files")).to_have_text(["images/", "prices"])
    button(page, "Undo").click()
    expect(names(page, "Files")).to_have_text(["ransom"])


def test_reverts_the_known_part_of_a_folder(server: testing.Cluster, page: Page) -> None:
    http(server, "PUT", "/rules?prefix=part/&versions=1")
    for name in ("busy", "quiet"):
        http(server, "PUT", f"/files/part/{name}", b"good")
    good = json.loads(http(server, "GET", "/versions/part/quiet"))["versions"][0]["version"]
    for name in ("busy", "busy", "quiet"):
        http(server, "PUT", f"/files/part/{name}", b"bad")
    page.goto(f"{server.url()}/#/past/part/?{good}")
    expect(names(page, "Earlier files")).to_have_text(["quiet"])
    button(page, "Revert the folder to this").click()
    expect(page.get_by_role("dialog")).to_contain_text("Not known at that time: part/busy.")
    button(page.get_by_role("dialog"), "Revert").click()
    expect(names(page, "Files")).to_have_text(["busy", "quiet"])
    assert [http(server, "GET", f"/files/part/{name}") for name in ("busy", "quiet")] == [b"bad", b"good"]


def test_a_revert_that_only_skips_files_does_not_claim_success(server: testing.Cluster, page: Page) -> None:
    http(server, "PUT", "/rules?prefix=skipped/&versions=1")
    for name in ("busy", "quiet"):
        http(server, "PUT", f"/files/skipped/{name}", b"good")
    good = json.loads(http(server, "GET", "/versions/skipped/quiet"))["versions"][0]["version"]
    for _ in range(2):
        http(server, "PUT", "/files/skipped/busy", b"bad")
    page.goto(f"{server.url()}/#/past/skipped/?{good}")
    button(page, "Revert the folder to this").click()
    button(page.get_by_role("dialog"), "Revert").click()
    expect(page.locator("#notices")).to_contain_text("Nothing was changed")


def test_locks_a_rule_after_asking(server: testing.Cluster, page: Page) -> None:
    http(server, "PUT", "/files/vault/a", b"12345")
    page.goto(f"{server.url()}/#/files/vault/")
    button(page, "History").click()
    for answer in ("Cancel", "Save and protect"):
        button(page, "Set versioning").click()
        page.get_by_label("Protect the versions, so").check()
        button(page, "Save").click()
        expect(page.get_by_role("dialog")).to_contain_text("needs a number of days")
        page.get_by_label("Days after").fill("30")
        button(page, "Save").click()
        button(page.get_by_role("dialog", name="Protect the versions?"), answer).click()
    expect(page.get_by_text("They are protected for 30 days")).to_be_visible()
    button(page, "Change versioning").click()
    expect(button(page, "Turn off")).to_have_count(0)
    page.get_by_label("Days after").fill("3")
    button(page, "Save").click()
    expect(page.get_by_text("can only be lengthened")).to_be_visible()
