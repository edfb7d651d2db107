"""Habits from Redis, kazoo and pathlib raise or warn if they would lose data or do nothing."""

import copy
import ctypes
import socketserver
import time
from array import array
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from io import BytesIO
from pathlib import PurePosixPath

import pytest

from fileserver.client import (
    BadRequestError,
    Client,
    File,
    LockHeldError,
    NotAppliedError,
    VersionError,
)
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full


@pytest.fixture(scope="module")
def servers():
    with server_without_raft() as server:
        yield server.servers


@pytest.fixture
def client(servers, make_client):
    with make_client(servers) as client:
        client.write("in/a", "order")
        yield client
        for file in client.list():
            client.delete(file.name, file.version)


@pytest.mark.parametrize("method", ["rename", "copy"])
def test_a_file_does_not_replace_a_folder(client, method):
    client.write("done/", "")
    for target in "done/", PurePosixPath("done/"):
        with pytest.raises(ValueError, match="such as 'done/a'"):
            getattr(client, method)("in/a", target)
        with pytest.raises(ValueError, match="such as 'done/a'"), client.transaction() as changes:
            getattr(changes, method)("in/a", target)
    getattr(client, method)("done/", "marker/")
    getattr(client, method)("in/a", PurePosixPath("done/a"))
    assert client.read("done/a").text == "order"


def check_buffers(client, refused, accepted):
    for content in refused:
        with pytest.raises(TypeError, match="content must be str or bytes"):
            client.write("a", content)
    for content in accepted:
        client.write("a", content)
        assert client.read("a").content == memoryview(content).tobytes()


def test_scalars_and_pointers_are_not_content(client):
    class Record(ctypes.Structure):
        _fields_ = (("Size", ctypes.c_int),)

    refused = [ctypes.c_int64(42), (ctypes.py_object * 1)("a"), (ctypes.c_char_p * 1)(), (ctypes.c_wchar_p * 1)()]
    check_buffers(client, refused, [array("d", [1]), Record(1), ctypes.create_string_buffer(3)])


def test_numpy_values(client):
    numpy = pytest.importorskip("numpy")
    scalars = [numpy.float64(1), numpy.bool_(1), numpy.array(1), numpy.datetime64("2020-01-01")]
    objects = [numpy.array(["a", None]), numpy.zeros(1, [("a", "O")])]
    check_buffers(client, scalars + objects, [numpy.eye(2), numpy.array([1j]), numpy.zeros(1, [("Open", "f8")])])


def test_a_lock_is_not_data(client):
    with client.lock("cart") as held:
        for change in (
            lambda: client.update("cart", bytes.upper),
            lambda: client.increment("cart"),
            lambda: client.write("cart", b"x"),
            lambda: client.write("cart", BytesIO(b"x"), keep_expiry=True),
            lambda: client.cas("cart", held.version, "x"),
            lambda: client.append("cart", "x"),
            lambda: client.rename("in/a", "cart"),
        ):
            with pytest.raises(BadRequestError, match="two different names"):
                change()
        with pytest.raises(BadRequestError, match="two different names"), client.transaction() as changes:
            changes.write("cart", "x")
        with pytest.raises(VersionError):
            client.cas("cart", 0, "x")
    client.write("cart", "x")


@pytest.mark.parametrize(
    ("call", "advice"),
    [
        (lambda client: client.write("in/a", written_buffer()), "seek"),
        (lambda client: client.write("in/a", client.stat("in/a").content), r"use read\(\)"),
        (lambda client: client.write("in/a", client.read_into("in/a", BytesIO()).text), r"use read\(\)"),
        (lambda client: client.update("in/a", bytes.upper, create=False, expires_in_seconds=5), "touch"),
        (lambda client: client.write("in/a", "", expires_in_seconds=True), "keep_expiry"),
        (lambda client: client.write("in/a", "", expires_in_seconds=timedelta()), "never"),
        (lambda client: client.touch("in/a", int(time.time()) + 60), "timestamp"),
        (lambda client: client.touch("in/a", int(time.time()) * 1000), "timestamp"),
        (lambda client: client.delete("in/a", True), "by keyword"),
        (lambda client: client.rename_all("in/", "done"), r"rename_all\('in/', 'done/'\)"),
    ],
)
def test_mistaken_calls_raise_and_change_nothing(client, call, advice):
    before = client.list()
    with pytest.raises((BadRequestError, TypeError, ValueError), match=advice):
        call(client)
    assert client.list() == before


def written_buffer():
    buffer = BytesIO()
    buffer.write(b"x")
    return buffer


def test_a_watch_without_content_does_not_report_it_as_empty(client):
    with client.watch("in/", with_content=False) as changes:
        client.write("in/a", "new")
        change = next(changes)
    with pytest.raises(ValueError, match="with_content=True"):
        client.write("in/b", change.content)


@pytest.mark.parametrize(("path", "target"), [("in/a", "."), ("in/", "in")])
def test_get_without_a_target_replaces_no_local_file(client, tmp_path, monkeypatch, path, target):
    monkeypatch.chdir(tmp_path)
    client.get(path)
    assert not client.get(path).transferred
    local = tmp_path / target / "a"
    local.write_text("local work")
    with pytest.raises(ValueError, match=f"pass {target} as the target"):
        client.get(path)
    assert local.read_text() == "local work"
    client.get(path, target)
    assert local.read_bytes() == client.read("in/a").content


def test_a_warning_points_at_the_caller(servers):
    with Client(servers) as client, pytest.warns(UserWarning, match="never served") as caught:
        client.write("a", "", attributes={"ContentType": "text/html"})
    assert caught[0].filename == __file__


def test_the_path_of_a_file_is_not_watched_as_a_folder(client):
    with pytest.raises(ValueError, match="is a file"), client.watch(PurePosixPath("in/a")):
        pass


def test_a_lock_without_a_block_is_reported(servers, caplog):
    with Client(servers) as client:
        client.lock("a")
    assert "never acquired" in caplog.text


def test_a_write_does_not_make_an_announcement_permanent(client):
    with client.announce("a", "idle"):
        with pytest.raises(BadRequestError, match=r"announce\(\) again"):
            client.write("a", b"busy")
        assert client.read("a").content == b"idle"
    assert not client.exists("a")
    client.write("a", "free again")


def test_a_generator_does_not_lead_after_its_term(client):
    def lead(term):
        yield term

    async def lead_async(term):
        yield term

    for function in lead, lead_async:
        with pytest.raises(TypeError, match="generator"):
            client.campaign("leader", "me", function)


def test_a_relative_key_of_a_mirror_is_reported(servers):
    with Client(servers) as client:
        client.write("app/port", "80")
        with client.mirror("app/") as mirror:
            for files in mirror, mirror.snapshot():
                with pytest.raises(ValueError, match="look up 'app/port'"):
                    files.get("port")
        client.delete("app/port")


def test_the_missing_content_of_stat_raises_even_in_a_copy(client):
    file = client.stat("in/a")
    assert {file, client.stat("in/a")} == {File(file.version, 5, 0)}
    with pytest.raises(ValueError, match=r"use read\(\)"):
        client.write("a", copy.copy(file).content)


@pytest.mark.parametrize("key", ["Content-Type", "ContentType", "content_type"])
def test_a_header_that_would_not_be_served_warns(client, key):
    with pytest.warns(UserWarning, match="spell it 'content-type'"):
        client.write("a", "", attributes={key: "text/html"})
    client.set_attributes("a", {key: "", "content-type": "text/html", "ContentOwner": "anna"})


@pytest.mark.parametrize("bound", ["since", "until"])
def test_a_timestamp_in_place_of_a_version_raises(client, bound):
    with pytest.raises(BadRequestError, match="Unix timestamp"):
        client.log(**{bound: int(time.time())})


def test_locking_data_with_an_expiry_warns(client, caplog):
    client.write("session", "cart", expires_in_seconds=600)
    client.write("held", "anna", expires_in_seconds=600, attributes={"quintet-lock": "1"})
    for name in "session", "held":
        with pytest.raises(LockHeldError), client.lock(name, wait_seconds=0.05):
            pass
    assert [message.split()[0] for message in caplog.messages if "isn't marked" in message] == ["session"]


def test_signing_in_at_a_web_server_names_the_wrong_port():
    class Web(socketserver.StreamRequestHandler):
        def handle(self):
            self.rfile.readline()
            self.wfile.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")

    with socketserver.TCPServer(("127.0.0.1", 0), Web) as web, ThreadPoolExecutor(1) as thread:
        thread.submit(web.serve_forever, 0.01)
        address = f"127.0.0.1:{web.server_address[1]}"
        try:
            with Client(address, auth=("anna", "secret")) as client, pytest.raises(NotAppliedError, match=address):
                client.write("a", "1")
        finally:
            web.shutdown()
