"""``/files``, ``/log`` and the address bar's commands."""

from __future__ import annotations

import socket
from itertools import count
from unittest.mock import ANY
from urllib.parse import quote

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.support.effort import examples
from tests.support.gateway import Answer, Web

pytestmark = pytest.mark.full


def names(answer: Answer) -> list[str]:
    return [file["name"] for file in answer.json["files"]]


def test_a_file_in_a_list(web: Web) -> None:
    version = int((web("PUT", "/files/one/%C3%BC", b"12345", Expires_In="60").etag or "").strip('"'))
    web("PUT", "/files/one/x", b"")
    other, file = web("GET", "/files?prefix=one/").json["files"]
    assert (other["name"], other["expires_in"]) == ("one/x", None)
    assert file.pop("expires_in") in (59, 60)
    assert file.pop("modified").endswith("Z")
    fate = {
        "protected_until": None,
        "protected_while_current": False,
        "legal_hold": False,
        "lifecycle_deletes_at": None,
    }
    assert file == {"name": "one/ü", "path": "one/ü", "version": version, "size": 5, **fate}
    assert web("GET", "/files?prefix=nothing/").json == {"files": [], "version": ANY, "next": None}


def test_folders_that_outgrow_their_buffer_are_all_listed(web: Web) -> None:
    folders = [f"wide/{number:03}{'ü' * 480}/" for number in range(600)]
    web.write(*folders)
    assert web("GET", "/files?prefix=wide/&delimiter=/").json["folders"] == folders


def test_pages(web: Web) -> None:
    every = [f"pages/{number:02}" for number in range(10)]
    for name in every:
        web("PUT", f"/files/{name}", b"")
    found, after = [], ""
    while True:
        answer = web("GET", f"/files?prefix=pages/&limit=4&after={after}")
        found.append(names(answer))
        after = answer.json["next"]
        if after is None:
            break
    assert found == [every[:4], every[4:8], every[8:]]
    assert names(web("GET", "/files?prefix=pages/&after=pages/05x")) == every[6:]
    assert web("GET", "/files?prefix=pages/&limit=10").json["next"] is None
    assert web("GET", "/files?prefix=pages/&limit=0").json["files"] == []
    assert names(web("GET", "/files?prefix=pages/&after=a&limit=")) == every
    assert names(web("GET", "/files?prefix=pages/&after=q")) == []
    assert web("GET", "/files?limit=-1").status == web("GET", "/files?limit=x").status == 400


PATHS = st.lists(st.sampled_from(["%", "2", "0", "25", "%20", " ", "/", "\n", "!", "..", "é", "\xa0"]), max_size=4).map(
    "".join
)
FOLDERS = count()


@settings(max_examples=examples(60), deadline=None)
@given(st.sets(PATHS, min_size=3, max_size=12), st.integers(0, 3), st.sampled_from(["", "/"]), st.integers(1, 3))
def test_pages_have_each_entry_once(web: Web, ends: set[str], prefix_length: int, delimiter: str, limit: int) -> None:
    folder = f"any/{next(FOLDERS)}/"
    paths, prefix = (
        [folder + each for each in ends],
        folder + max(ends, key=lambda end: (len(end), end))[:prefix_length],
    )
    web.write(*paths)
    selected = [path for path in paths if path.startswith(prefix)]
    folders = {path[:end] for path in selected if delimiter and (end := path.find("/", len(prefix)) + 1)}
    files = {path for path in selected if not path.startswith(tuple(folders))}
    found_files, found_folders, after = [], [], ""
    while after is not None:
        page = web(
            "GET", f"/files?prefix={quote(prefix)}&delimiter={delimiter}&limit={limit}&after={quote(after)}"
        ).json
        found_files += [file["path"] for file in page["files"]]
        found_folders += page["folders"] if delimiter else []
        after = page["next"]
        assert after is None or len(page["files"]) + len(page.get("folders", ())) == limit
    assert (found_files, found_folders) == (sorted(files), sorted(folders))
    assert [change["path"] for change in web("GET", f"/log?prefix={quote(prefix)}").json["changes"]] == selected


def test_paths_that_begin_with_white_space(web: Web) -> None:
    web.write("\0", " a", "!")
    assert names(web("GET", "/files?limit=3")) == ["%00", "%20a", "!"]
    for after in ("%20a", "%2520a"):  # A program may pass `next` without encoding it.
        assert names(web("GET", f"/files?limit=1&after={after}")) == ["!"]
    assert web("GET", "/files?delimiter=-").status == 400


def test_names_and_prefixes_of_any_length(web: Web) -> None:
    """Together they have to fit into a line of the protocol."""
    long = "long/" + "%20" * 1018
    for end in "ab":
        web("PUT", f"/files/{long}{end}", b"")
    assert names(web("GET", f"/files?prefix={long}&after={long}a")) == [f"{long}b"]
    assert names(web("GET", f"/files?prefix={long}b&limit=1")) == [f"{long}b"]
    assert names(web("GET", f"/files?prefix={long * 2}")) == []
    assert names(web("GET", f"/files?prefix=long/&after={long}{long}")) == []


def test_a_long_list_is_complete(web: Web) -> None:
    """It arrives in pieces that end within lines."""
    every = [f"many/{number:04}-{'x' * 200}" for number in range(700)]
    with socket.create_connection(("127.0.0.1", web.client_port)) as client:
        client.sendall(b"".join(f"write {name} 0\r\n\r\n".encode() for name in every) + b"quit\r\n")
        while client.recv(65536):
            pass
    answer = web("GET", "/files?prefix=many/")
    assert names(answer) == every
    changes = web("GET", "/log?prefix=many/").json["changes"]
    assert [change["name"] for change in changes] == every


def test_who_made_a_change(web: Web, path: str) -> None:
    written = web("PUT", path, b"one", Client_Name="anna")
    appended = web("POST", f"{path}?append", b"two", Client_Name="Zo%C3%AB%20M")
    web("DELETE", path)
    name = path.removeprefix("/files/")
    changes = web("GET", f"/log?prefix={name}").json["changes"]
    first, second, third = (change.pop("version") for change in changes)
    assert (written.etag, appended.etag) == (f'"{first}"', f'"{second}"')
    assert third > second
    assert [change.pop("age") < 20 for change in changes] == [True] * 3
    dates = [change.pop("date") for change in changes]
    assert dates == sorted(dates)
    assert changes == [
        {"what": "write", "name": name, "path": name, "size": 3, "client": "anna"},
        {"what": "append", "name": name, "path": name, "size": 3, "client": "Zoë%20M"},
        {"what": "delete", "name": name, "path": name, "size": 0, "client": "127.0.0.1"},
    ]
    by_anna = web("GET", f"/log?from={first}&to={third}&client=anna").json["changes"]
    assert [change["version"] for change in by_anna] == [first]
    assert web("GET", f"/log/{second}").body == b"two"
    assert web("GET", f"/log/{third}").body == b""
    assert web("GET", f"/log/{first + 1000000}").status == 404
    assert web("PUT", path, b"", Client_Name="x" * 65).status == web("PUT", path, b"", Client_Name="").status == 400


def test_commands_for_the_address_bar(web: Web) -> None:
    assert web("GET", "/set?key=bar/a+b&val=1%0A%FF").body == b"set value"
    got = web("GET", "/get?key=bar/a+b")
    assert (got.body, got.headers["content-type"]) == (b"1\n\xff", "text/plain; charset=utf-8")
    assert got.headers["x-content-type-options"] == "nosniff"
    assert web("GET", "/files/bar/a%20b").body == got.body
    assert web("GET", "/set?key=bar/a+b&val=").status == 200
    assert web("GET", "/get?key=bar/a+b").body == b""
    assert web("GET", "/delete?key=bar/a+b").body == b"deleted"
    assert web("GET", "/get?key=bar/a+b").status == web("GET", "/delete?key=bar/a+b").status == 404
    for incomplete in ("/set?key=x", "/set?val=x", "/get", "/delete?key="):
        assert web("GET", incomplete).status == 400


def test_other_paths(web: Web) -> None:
    answer = web("GET", "/file/x")
    assert (answer.status, "/file/x" in answer.json["detail"]) == (404, True)
