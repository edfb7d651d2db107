"""The page's main flows in Firefox and WebKit, with real clicks and keystrokes."""

from contextlib import ExitStack

import pytest

from fileserver import testing
from fileserver.client import Client
from tests.support.webdriver import CONTROL, ENTER, firefox, until, webkit

pytestmark = [pytest.mark.evidence, pytest.mark.timeout(300)]

FIELD = "dialog[open] input"
EXPOSE_FILE_CHOOSER = "HTMLInputElement.prototype.click = function () { document.body.append(this); }"
"""WebDriver can't operate the system's dialog, but it can fill a field that is in the document."""


@pytest.fixture(scope="module", params=[firefox, webkit])
def window(request, tmp_path_factory):
    with ExitStack() as stack:
        yield request.param(stack, tmp_path_factory.mktemp("home"))


@pytest.fixture
def cluster(request, window):
    with testing.cluster(getattr(request, "param", 1)) as running:
        yield running
        window.open("about:blank")


@pytest.fixture
def client(cluster):
    with Client(cluster.servers) as connected:
        yield connected


def test_creating_renaming_moving_and_deleting(window, cluster, client):
    client.write("shop/other", "")
    window.open(f"{cluster.url()}/#/files/shop/")
    window.click("More")
    window.click("New file")
    window.type(FIELD, f"old.txt{ENTER}")
    window.type("textarea", "hello")
    window.click("Save")
    window.expect("Saved shop/old.txt")
    window.click("Rename")
    window.type(FIELD, f"new{ENTER}")
    window.expect("Renamed old.txt to new.txt")

    window.open(f"{cluster.url()}/#/file/shop/new.txt")
    window.click("Move")
    window.type(FIELD, f"archive{ENTER}")
    window.expect("Moved new.txt")

    window.open(f"{cluster.url()}/#/file/shop/archive/new.txt")
    window.click("Delete")
    window.click("Undo")
    window.expect("Undid the deletion of shop/archive/new.txt")
    assert client.read("shop/archive/new.txt").content == b"hello"


def test_a_draft_is_reloaded_merged_and_saved_in_the_files_format(window, cluster, client):
    original = "café crème\r\n".encode() + b"\xe9\r\nend\r\n"
    client.write("menu", original)
    window.open(f"{cluster.url()}/#/file/menu?edit")
    window.type("textarea", "hot ")
    window.expect("Discard")
    window.send("Refresh")
    window.expect("Discard")
    client.append("menu", b"theirs\r\n")
    window.expect("has changed this file")
    window.type("textarea", "s", holding=CONTROL)
    window.click("Combine both")
    window.click("Save")
    window.expect("Saved menu")
    assert client.read("menu").content == b"hot " + original + b"theirs\r\n"


def test_uploading_searching_and_restoring(window, cluster, client, tmp_path):
    upload = tmp_path / "holiday film"
    upload.write_bytes(bytes(range(256)) * 8192)
    window.open(f"{cluster.url()}/#/files/")
    window.run(EXPOSE_FILE_CHOOSER)
    window.click("Upload")
    window.send("ElementSendKeys", id=window.find("input[type=file]"), text=str(upload))
    (stored,) = until(client.list, window.text)
    window.send("ElementSendKeys", id=window.find("#search"), text="holi")
    window.expect("1 file found")

    client.write(stored.name, "a mistake")
    window.open(f"{cluster.url()}/#/file/holiday%20film?history")
    window.expect("a mistake")
    window.send("ElementClick", id=window.find("[aria-label=Versions] li:nth-child(2) button"))
    window.click("Revert to this version")
    until(lambda: client.read(stored.name).content == upload.read_bytes(), window.text)


@pytest.mark.parametrize("cluster", [3], indirect=True)
def test_a_user_signs_in_and_outlives_the_server(window, cluster, client):
    token = client.users.add("root", admin=[""])
    with Client(cluster.servers, auth=("root", token)) as admin:
        admin.users.remove("anyone")
        admin.write("first-news", "")
        window.open(f"{cluster.url()}/#/files/")
        window.type("#user", "root")
        window.click("Token")
        window.type("#token", token + ENTER)
        window.expect("first-news")
        window.click("Overview")
        window.expect("1 of 3 servers can fail")
        cluster.kill(1)
        window.expect("Server 1 is down")
        window.click("Changes")
        admin.write("later-news", "")
        window.expect("later-news")
