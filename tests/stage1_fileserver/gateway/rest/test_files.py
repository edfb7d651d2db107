"""``/files/<name>``: reading, writing and their conditions, as RFC 9110 has them."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timedelta
from email.utils import format_datetime
from urllib.parse import quote

import pytest

from fileserver.client import Client
from tests.support.gateway import MAX_FILE_BYTES, Web


@pytest.mark.full
def test_a_file_from_its_beginning_to_its_end(web: Web, path: str) -> None:
    assert web("GET", path).status == 404
    created = web("PUT", path, b"one")
    assert (created.status, created.body) == (201, b"")
    read = web("GET", path)
    assert (read.status, read.body, read.etag) == (200, b"one", created.etag)
    assert "expires-in" not in read.headers
    replaced = web("PUT", path, b"two!")
    assert replaced.status == 200
    assert replaced.etag not in (None, created.etag)
    looked = web("HEAD", path)
    assert (looked.status, looked.body, looked.etag) == (200, b"", replaced.etag)
    assert looked.headers["content-length"] == "4"
    assert web("DELETE", path).status == 204
    assert web("DELETE", path).status == web("HEAD", path).status == 404


def test_a_file_is_new_to_only_one_client(web: Web, path: str) -> None:
    for _ in range(5):
        with ThreadPoolExecutor(8) as clients:
            answers = [*clients.map(lambda number: web("PUT", path, b"%d" % number), range(8))]
        assert sorted(answer.status for answer in answers) == [200] * 7 + [201]
        assert len({answer.etag for answer in answers}) == 8
        assert web("DELETE", path).status == 204


def test_large_files_pass_unchanged(web: Web, path: str) -> None:
    content = bytes(range(256)) * (MAX_FILE_BYTES // 256)
    assert web("PUT", path, content).status == 201
    assert web("GET", path).body == content
    assert web("GET", path, Range="bytes=1000000-2000000").body == content[1000000:2000001]


def test_content_without_a_size(web: Web, path: str) -> None:
    chunks = [b"x" * 100_000] * 20
    assert web("PUT", path, iter(chunks)).status == 201
    assert web("POST", f"{path}?append", iter([b"the ", b"end"])).status == 200
    assert web("GET", path).body == b"".join(chunks) + b"the end"


@pytest.mark.parametrize("has_size", [True, False])
def test_a_file_that_is_too_large(web: Web, path: str, has_size: bool) -> None:
    content = bytes(MAX_FILE_BYTES + 1)
    answer = web("PUT", path, content if has_size else iter([content]))
    assert (answer.status, answer.headers["content-type"]) == (413, "application/problem+json")
    assert str(MAX_FILE_BYTES) in answer.json["detail"]
    assert web("PUT", path, b"x").status == 201
    assert web("POST", f"{path}?append", content[1:]).status == 413
    assert web("GET", path).body == b"x"


def test_refusals_come_before_the_content_is_sent(web: Web, path: str) -> None:
    with web.connect() as connection:
        head = f"PUT {path} HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\nContent-Length: "
        connection.sendall(f"{head}{MAX_FILE_BYTES + 1}\r\n\r\n".encode())
        assert connection.recv(1000).startswith(b"HTTP/1.1 413 ")
    with web.connect() as connection:
        connection.sendall(f"{head}2\r\n\r\n".encode())
        assert connection.recv(1000) == b"HTTP/1.1 100 Continue\r\n\r\n"
        connection.sendall(b"hi")
        assert connection.recv(1000).startswith(b"HTTP/1.1 201 ")


@pytest.mark.parametrize("size", [100, 1_000_000])
def test_a_client_that_disconnects_halfway_changes_nothing(web: Web, path: str, size: int) -> None:
    etag = web("PUT", path, b"before").etag
    with web.connect() as connection:
        connection.sendall(f"PUT {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {size}\r\n\r\n".encode())
        connection.sendall(b"x" * (size - 1))
    assert (web("PUT", f"{path}2", b"").status, web("GET", path).etag) == (201, etag)


# ------------------------------------------------------------------------------------ conditions


def test_reading_only_what_has_changed(web: Web, path: str) -> None:
    old = web("PUT", path, b"one").etag
    new = web("PUT", path, b"two").etag
    assert web("GET", path, If_None_Match=f'{old}, "x"').body == b"two"
    for tags in (new, f"{old}, {new}", f'W/{new}, "x"', "*", new.strip('"')):
        answer = web("GET", path, If_None_Match=tags)
        assert (answer.status, answer.body, answer.etag) == (304, b"", new), tags
    assert web("GET", path, If_Match=new).status == web("GET", path, If_Match="*").status == 200
    assert web("GET", path, If_Match=old).status == 412


@pytest.mark.parametrize("method", ["PUT", "POST", "PATCH", "DELETE"])
def test_changing_only_an_expected_version(web: Web, path: str, method: str) -> None:
    query = {"POST": "?append", "PATCH": "?expires_in=50"}.get(method, "")
    body = None if method in ("PATCH", "DELETE") else b"!"

    def change(**headers: str) -> int:
        answer = web(method, path + query, body, **headers)
        if answer.status == 412:
            assert answer.etag == web("HEAD", path).etag
        return answer.status

    may_create = method in ("PUT", "POST")
    assert change(If_Match='"1"') == change(If_Match="*") == (412 if may_create else 404)
    old = web("PUT", path, b"one").etag
    new = web("PUT", path, b"two").etag
    for headers in ({"If_Match": old}, {"If_Match": f"W/{old}"}, {"If_None_Match": "*"}, {"If_None_Match": new}):
        assert change(**headers) == 412, headers
    assert web("GET", path).body == b"two"
    assert change(If_Match=f"{old}, {new}", If_None_Match=old) in (200, 204)
    if method != "DELETE":
        assert change(If_Match="*") == 200
    if may_create:
        assert web("DELETE", path).status == 204
        assert change(If_None_Match="*") == 201


def test_malformed_conditions_are_refused(web: Web, path: str) -> None:
    """Ignoring them could overwrite somebody's work."""
    answer = web("PUT", path, b"x", If_Match='"1')
    assert answer.status == 400
    assert "If-Match" in answer.json["detail"] or "if-match" in answer.json["detail"]
    assert web("PUT", path, b"x", Content_Range="bytes 0-0/5").status == 400
    assert web("GET", path).status == 404


@pytest.mark.parametrize(
    ("wanted", "first", "end"),
    [("0-0", 0, 1), ("2-4", 2, 5), ("7-", 7, 10), ("7-99", 7, 10), ("-3", 7, 10), ("-99", 0, 10), ("0-", 0, 10)],
)
def test_ranges(web: Web, path: str, wanted: str, first: int, end: int) -> None:
    etag = web("PUT", path, b"0123456789").etag
    answer = web("GET", path, Range=f"bytes={wanted}", If_Range=etag)
    assert (answer.status, answer.body, answer.etag) == (206, b"0123456789"[first:end], etag)
    assert answer.headers["content-range"] == f"bytes {first}-{end - 1}/10"


def test_ranges_that_are_not_used(web: Web, path: str) -> None:
    web("PUT", path, b"0123456789")
    for wanted in ("bytes=4-2", "bytes=x", "lines=1-2", "bytes=0-1,4-5", f"bytes={'9' * 5000}-"):
        answer = web("GET", path, Range=wanted)
        assert (answer.status, len(answer.body)) == (200, 10), wanted
    assert web("GET", path, Range="bytes=0-1", If_Range='"0"').status == 200
    for wanted in ("bytes=10-", "bytes=-0"):
        answer = web("GET", path, Range=wanted)
        assert (answer.status, answer.headers["content-range"]) == (416, "bytes */10")


# -------------------------------------------------------------------------------- what else there is


def test_expiry(web: Web, path: str) -> None:
    web("PUT", path, b"x", Expires_In="100")
    assert web("GET", path).headers["expires-in"] in ("99", "100")
    etag = web("POST", f"{path}?append", b"y").etag
    assert web("GET", path).headers["expires-in"] in ("99", "100")
    assert web("PATCH", path, Expires_In="500").etag == etag
    assert web("GET", path, If_None_Match='"0"').headers["expires-in"] in ("499", "500")
    web("POST", f"{path}?append&expires_in=0", b"z")
    assert "expires-in" not in web("GET", path).headers
    web("PUT", f"{path}?expires_in=70", b"x")
    web("PUT", path, b"x")
    assert "expires-in" not in web("GET", path).headers
    for wrong in ("-1", "soon", "1.5", str(10**12 + 1), "9" * 50):
        assert web("PUT", path, b"y", Expires_In=wrong).status == 400
        assert web("PUT", f"{path}?expires_in={wrong}", b"y").status == 400
    assert web("PATCH", path).status == web("PATCH", path, b"content", Expires_In="5").status == 400
    assert web("GET", path).body == b"x"


def test_earlier_versions(web: Web, path: str) -> None:
    first = web("PUT", f"{path}?expires_in=50", b"one").etag.strip('"')
    web("POST", f"{path}?append", b", two")
    old = web("GET", f"{path}?version={first}")
    assert (old.body, old.etag) == (b"one", f'"{first}"')
    assert "expires-in" not in old.headers
    assert web("GET", f"{path}?version={first}", Range="bytes=1-").body == b"ne"
    assert web("HEAD", f"{path}?version={first}").headers["content-length"] == "3"
    assert web("GET", f"{path}2?version={first}").status == web("GET", f"{path}?version=0").status == 404


@pytest.mark.parametrize(
    ("in_url", "stored"),
    [
        ("a/b//c", "a/b//c"),
        ("a%2Fb", "a/b"),
        ("my%20file", "my%20file"),
        ("my%2520file", "my%2520file"),
        ("a%0Ab%0a", "a%0Ab%0A"),
        ("gr%C3%BC%C3%9Fe", "grüße"),
        ("%FF%00", "%FF%00"),
        ("a+b;c=d&e@f:g", "a+b;c=d&e@f:g"),
        ("a%3Fb%23c", "a?b#c"),
        ("100%25", "100%"),
        ("../a/./b", "../a/./b"),
        pytest.param("x" * 1022, "x" * 1022, id="longest path"),
        pytest.param("%20" * 1022, "%20" * 1022, id="longest name"),
    ],
)
def test_names(web: Web, in_url: str, stored: str) -> None:
    assert web("PUT", f"/files/n/{in_url}", in_url.encode()).status in (200, 201)
    assert web("GET", f"/files/n/{in_url}").body == in_url.encode()
    assert f"n/{stored}" in [file["name"] for file in web("GET", "/files?prefix=n/").json["files"]]


@pytest.mark.parametrize("name", ["", "x" * 1025, "%20" * 1025, "%FF" * 400], ids=len)
def test_impossible_names(web: Web, name: str) -> None:
    answer = web("PUT", f"/files/{name}", b"")
    assert (answer.status, "path" in answer.json["detail"]) == (400, True)


@pytest.mark.parametrize(
    ("content", "media_type"),
    [
        (b"<script>alert(1)</script>", "text/plain; charset=utf-8"),
        (b'<svg xmlns="http://www.w3.org/2000/svg"/>', "text/plain; charset=utf-8"),
        (b"", "text/plain; charset=utf-8"),
        (b"x" * 511 + "é".encode(), "text/plain; charset=utf-8"),
        (b"\x89PNG\r\n\x1a\n" + bytes(50), "image/png"),
        (b"\xff\xd8\xff\xe0" + bytes(50), "image/jpeg"),
        (b"GIF89a" + bytes(50), "image/gif"),
        (b"RIFF\x0a\x0b\x0c\x0dWEBPVP8 ", "image/webp"),
        (b"%PDF-1.4\n%\xe2\xe3\xcf\xd3", "application/octet-stream"),
        (b"\x7fELF\x02\x01\x01\0", "application/octet-stream"),
        (b"\xe9t\xe9", "application/octet-stream"),
    ],
)
def test_browsers_show_contents_without_running_them(web: Web, content: bytes, media_type: str) -> None:
    etag = web("PUT", "/files/type", content, Content_Type="text/html").etag
    assert etag is not None
    answers = web("GET", "/files/type"), web("HEAD", "/files/type"), web("GET", f"/log/{etag[1:-1]}")
    for answer in (*answers, *([web("GET", "/files/type", Range="bytes=0-1")] if content else [])):
        assert answer.headers["content-type"] == media_type
        assert answer.headers["x-content-type-options"] == "nosniff"
        assert answer.headers["content-security-policy"] == "sandbox; default-src 'none'"
        assert answer.headers["cache-control"] == "no-cache"


@pytest.mark.full
@pytest.mark.parametrize(
    ("sent", "served"),
    [
        ("application/json", "application/json"),
        ('text/csv; charset="latin-1"', 'text/csv; charset="latin-1"'),
        ("application/vnd.openxmlformats-officedocument.x", "application/vnd.openxmlformats-officedocument.x"),
        *(
            (each, "text/plain; charset=utf-8")
            for each in (
                *("application/x-www-form-urlencoded", "application/octet-stream", "text/plain", "nonsense"),
                *("TEXT/HTML", "image/svg+xml", "text/xml", "text/javascript", "text/css", "a/b; c=d, text/html"),
            )
        ),
    ],
)
def test_a_type_is_served_again_if_it_is_harmless(web: Web, sent: str, served: str) -> None:
    for content, conditions in ((b"x", {}), (b"x", {"If_Match": "*"}), (b"x" * 500_000, {})):
        web("PUT", "/files/typed", content, Content_Type=sent, **conditions)
        for method, headers in (("GET", {}), ("HEAD", {}), ("GET", {"Range": "bytes=0-0"})):
            assert web(method, "/files/typed", **headers).headers["content-type"] == served
    web("PUT", "/files/typed", b"\0")
    assert web("GET", "/files/typed").headers["content-type"] == "application/octet-stream"


def test_the_type_is_an_attribute(web: Web) -> None:
    with Client(f"127.0.0.1:{web.client_port}") as client:
        for sent, kept in (("text/html", {"content-type": "text/html"}), ("application/x-www-form-urlencoded", {})):
            web("PUT", "/files/attribute", b"x", Content_Type=sent)
            assert client.info("attribute").attributes == kept
        client.write("attribute", b"x", attributes={"content-type": "a/b;\r\nSet-Cookie: ü"})
    assert web("GET", "/files/attribute").headers["content-type"] == "text/plain; charset=utf-8"


def test_conditions_with_dates(web: Web, path: str) -> None:
    etag = web("PUT", path, b"one").etag
    date = web("GET", path).headers["last-modified"]
    modified = datetime.fromisoformat(web("GET", f"/files?prefix={path[7:]}").json["files"][0]["modified"])
    assert date == format_datetime(modified, usegmt=True) == web("HEAD", path).headers["last-modified"]
    earlier, later = (format_datetime(modified + timedelta(seconds=each), usegmt=True) for each in (-1, 1))
    for status, headers in (
        (304, {"If_Modified_Since": date}),
        (304, {"If_Modified_Since": modified.ctime()}),
        (304, {"If_Modified_Since": modified.strftime("%A, %d-%b-%y %H:%M:%S GMT")}),
        (200, {"If_Modified_Since": earlier}),
        (200, {"If_Modified_Since": f"{date}, {date}"}),
        (200, {"If_Modified_Since": "Sun, 99 Nov 2994 08:49:37 GMT"}),
        (200, {"If_Modified_Since": date, "If_None_Match": '"0"'}),
        (200, {"If_Unmodified_Since": date}),
        (200, {"If_Unmodified_Since": "yesterday"}),
        (412, {"If_Unmodified_Since": earlier, "If_None_Match": etag}),
        (200, {"If_Unmodified_Since": earlier, "If_Match": etag}),
        (206, {"Range": "bytes=1-", "If_Range": date}),
        (200, {"Range": "bytes=1-", "If_Range": earlier}),
        (200, {"Range": "bytes=1-", "If_Range": later}),
    ):
        assert web("GET", path, **headers).status == status, headers
    for method, query in (("PUT", ""), ("POST", "?append"), ("PATCH", "?expires_in=1"), ("DELETE", "")):
        assert web(method, path + query, If_Unmodified_Since=earlier).status == 412
    assert web("PUT", path, b"two", If_Unmodified_Since=date).status == 200
    assert web("PUT", f"{path}2", b"new", If_Unmodified_Since=earlier).status == 201


def test_methods(web: Web, path: str) -> None:
    allowed = "GET, HEAD, PUT, POST, PATCH, DELETE, MOVE, COPY, OPTIONS"
    answer = web("OPTIONS", path)
    assert (answer.status, answer.headers["allow"]) == (204, allowed)
    answer = web("LOCK", path)
    assert (answer.status, answer.headers["allow"]) == (405, allowed)
    assert web("POST", path, b"x").status == 400
    assert web("PUT", "/files").headers["allow"] == "GET, HEAD, DELETE, OPTIONS"
    assert web("HEAD", "/set?key=x&val=1").status == web("POST", "/set?key=x&val=1").status == 405


def test_misspelt_parameters_are_named(web: Web, path: str) -> None:
    answer = web("PUT", f"{path}?expire_in=5", b"x")
    assert (answer.status, "'expire_in'" in answer.json["detail"]) == (400, True)
    assert web("PUT", f"{path}?expires_in=5&expires_in=6", b"x").status == 400
    assert web("GET", path).status == 404


def test_an_etag_that_a_proxy_has_weakened_is_a_condition_too(web: Web, path: str) -> None:
    weak = f"W/{web('PUT', path, b'one').etag}"
    assert [web("PUT", path, b"two", If_Match=weak).status for _ in range(2)] == [200, 412]


@pytest.mark.parametrize("target", ["/files/missing", "/get?key=missing", "/log/999999999", "/nothing", "/set"])
def test_caches_may_not_keep_errors(web: Web, target: str) -> None:
    answer = web("GET", target)
    assert (answer.status >= 400, answer.headers["cache-control"]) == (True, "no-store")


@pytest.mark.parametrize(
    "name", [".", "..", "/.", "odd//a", "odd/../b", "odd/?#&+;=%", "odd/%2F\\", "*", "odd/\uffff", "odd/x" + "é" * 122]
)
def test_every_name_works_in_every_route(web: Web, name: str) -> None:
    quoted = quote(name, safe="")
    etag = web("PUT", f"/files/{quoted}", b"one").etag
    assert web("POST", f"/files/?append&name={quoted}", b"two", If_Match=etag or "").status == 200
    assert web("GET", f"/files/{quoted}").body == web("GET", f"/get?key={quoted}").body == b"onetwo"
    assert web("GET", f"/files?prefix={quoted}&limit=1").json["files"][0]["name"] == name
    assert name not in [file["name"] for file in web("GET", f"/files?after={quoted}").json["files"]]
    assert web("GET", f"/log?prefix={quoted}").json["changes"][-1]["name"] == name
    assert web("DELETE", f"/files/?name={quoted}").status == 204
