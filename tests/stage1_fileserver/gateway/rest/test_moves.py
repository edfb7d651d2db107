"""``MOVE``, ``COPY``, and deleting by prefix."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from urllib.parse import quote

import pytest

from fileserver.model.commands import TRANSACTION_COMMANDS_MAX
from tests.support.gateway import Web

LONG_AGO = "Sat, 01 Jan 2000 00:00:00 GMT"


def test_moving_a_file(web: Web, path: str) -> None:
    web("PUT", path, b"one", Content_Type="text/csv", Expires_In="600")
    (before,) = web("GET", f"/files?prefix={path[7:]}").json["files"]
    moved = web("MOVE", path, Destination=f"{path}%20b", Client_Name="anna")
    got = web("GET", f"{path}%20b")
    assert (moved.status, web("GET", path).status) == (201, 404)
    assert (got.body, got.etag, got.headers["content-type"]) == (b"one", moved.etag, "text/csv")
    (after,) = web("GET", f"/files?prefix={path[7:]}").json["files"]
    assert after["modified"] == before["modified"]
    assert after["expires_in"]
    changes = web("GET", f"/log?prefix={path[7:]}&client=anna").json["changes"]
    assert [(each["what"], each["path"]) for each in changes] == [("write", f"{path[7:]} b"), ("delete", path[7:])]


@pytest.mark.parametrize("method", ["MOVE", "COPY"])
def test_replacing_a_file(web: Web, path: str, method: str) -> None:
    target = f"{path}2"
    assert web(method, path, Destination=target).status == 404
    etag = web("PUT", path, b"new").etag
    web("PUT", target, b"old")
    for unmet in ({"Overwrite": "F"}, {"If_Match": '"0"'}, {"If_None_Match": "*"}, {"If_Unmodified_Since": LONG_AGO}):
        assert web(method, path, Destination=target, **unmet).status == 412
    assert web(method, path, Destination=path).status == 403
    assert (web("GET", path).body, web("GET", target).body) == (b"new", b"old")
    replaced = web(method, path, Destination=target, If_Match=etag, Overwrite="T")
    got = web("GET", target)
    assert (replaced.status, got.body, got.etag) == (204, b"new", replaced.etag)
    assert web("GET", path).status == (200 if method == "COPY" else 404)


@pytest.mark.parametrize("end", ["", "/"])
def test_only_one_of_several_gets_a_destination(web: Web, path: str, end: str) -> None:
    for number in range(8):
        web("PUT", f"{path}-{number}{end and f'/{number}'}", b"x")

    def move(number: int) -> int:
        return web("MOVE", f"{path}-{number}{end}", Destination=f"{path}-won{end}", Overwrite="F").status

    with ThreadPoolExecutor(8) as pool:
        assert sorted(pool.map(move, range(8))) == [201] + [412] * 7
    assert len(web.paths(f"{path[7:]}-")) == 8


def test_forms_of_the_destination(web: Web) -> None:
    web("PUT", "/files/original", b"x")
    for url in (
        f"http://127.0.0.1:{web.port}/files/forms/url",
        "http://localhost:1/files/forms/other-server",
        "/quintet/files/forms/files/proxy",
        "/files/?name=forms/../query",
        "/files/forms//%2520%3F",
    ):
        assert web("COPY", "/files/original", Destination=url).status == 201
    assert web.paths("forms/") == ["../query", "/%20?", "files/proxy", "other-server", "url"]
    for url in (
        *("", "x", "/x", "files/x", "/files/", "/files/x?y", "/files/x#y", "/files/?path=x", f"/files/{'x' * 1025}"),
        *("http://other.example/files/x", "http://127.0.0.1:7/files/x", "http://[/files/x"),
    ):
        assert web("MOVE", "/files/original", Destination=url).status == 400, url
    assert web("MOVE", "/files/original").status == 400
    assert web("MOVE", "/files/original", Destination="/files/x", Overwrite="no").status == 400
    assert web("GET", "/files/original").status == 200


def test_moving_a_folder(web: Web) -> None:
    web.write("mv/a/", "mv/a/1", "mv/a/sub/2", "mv/a2", "mv/c/3")
    moved = web("MOVE", "/files/mv/a/", Destination="/files/mv/b%20b", Overwrite="F")
    assert (moved.status, moved.headers["file-count"]) == (201, "3")
    assert web("MOVE", "/files/mv/a/", Destination="/files/mv/c/").status == 404
    for status, headers in ((412, {"Overwrite": "F"}), (400, {"If_Match": '"1"'})):
        assert web("MOVE", "/files/mv/b%20b/", Destination="/files/mv/c/", **headers).status == status
    assert web("COPY", "/files/mv/b%20b/", Destination="/files/mv/d/").status == 400
    assert web("MOVE", "/files/mv/b%20b/", Destination=f"/files/{'x' * 1020}/").status == 400
    assert web.paths("mv/") == ["a2", "b b/", "b b/1", "b b/sub/2", "c/3"]
    assert web("MOVE", "/files/mv/b%20b/", Destination="/files/mv/c/").status == 204
    assert web.paths("mv/") == ["a2", "c/", "c/1", "c/3", "c/sub/2"]


def test_deleting_by_prefix(web: Web) -> None:
    web.write("rm/a/", "rm/a/1", "rm/a/sub/2", "rm/a2")
    for query in ("", "?prefix=", "?prefix=rm/&limit=1", f"?prefix=rm/{'x' * 1024}"):
        assert web("DELETE", f"/files{query}").status == 400
    assert web("DELETE", "/files?prefix=rm/", If_Match='"1"').status == 400
    for count in "30":
        deleted = web("DELETE", "/files?prefix=rm/a/")
        assert (deleted.status, deleted.headers["file-count"]) == (204, count)
    assert web.paths("rm/") == ["a2"]


@pytest.mark.parametrize("prefix", ["1%", "1%2", "1%20", "1%25", "1 ", "1%C2"])
def test_deleting_by_a_prefix_that_ends_like_an_escape(web: Web, prefix: str, request: pytest.FixtureRequest) -> None:
    folder = f"escapes/{request.node.callspec.id.encode().hex()}/"
    paths = sorted(["1", "1 x", "1%", "1%20x", "1%2520x", "1%2x", "1%C2x", "1\xa0"])
    web.write(*(folder + each for each in paths))
    assert web("DELETE", f"/files?prefix={quote(folder + prefix)}*").status == 204
    assert web.paths(folder) == [each for each in paths if not each.startswith(prefix)]


def test_too_many_files_are_not_deleted_in_part(web: Web) -> None:
    web.write(*(f"limit/1%x{number}" for number in range(TRANSACTION_COMMANDS_MAX + 1)))
    refused = web("DELETE", "/files?prefix=limit/1%25*")
    assert (refused.status, refused.json["code"]) == (400, "too_many_files")
    assert web("DELETE", "/files?prefix=limit/").headers["file-count"] == str(TRANSACTION_COMMANDS_MAX + 1)


@pytest.mark.parametrize("method", ["MOVE", "COPY"])
def test_a_file_does_not_replace_a_folder(web: Web, path: str, method: str) -> None:
    web("PUT", f"{path}/a%20b", b"order")
    refusal = web(method, f"{path}/a%20b", Destination="/files/done/")
    assert refusal.status == 400
    assert b"/files/done/a%20b" in refusal.body
    assert web("GET", f"{path}/a%20b").body == b"order"
