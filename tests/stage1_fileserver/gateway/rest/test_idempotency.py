"""``Idempotency-Key``: a repeated request gets its first response, and changes nothing."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from functools import partial
from hashlib import sha256
from uuid import uuid4

import pytest

from fileserver.client.undo.batches import BATCH_FILES
from fileserver.model.keeping.kept import PURGED_AT_ONCE
from tests.support.gateway import MAX_FILE_BYTES, Answer, Web, alone, web_next_to

pytestmark = pytest.mark.full
LARGE = bytes(300_000)


@pytest.fixture(scope="module")
def web():
    with alone() as client_port, web_next_to(client_port) as web:
        assert web("PUT", "/rules?prefix=").status == 204
        yield web


@pytest.fixture
def keyed(web: Web):
    """Sends all requests with the same key."""
    return partial(web, Idempotency_Key=str(uuid4()))


def last_version(web: Web) -> int:
    return web("GET", "/files?limit=0").json["version"]


def essence(answer: Answer) -> tuple:
    return answer.status, {**answer.headers, "date": "", "connection": ""}, answer.body


CHANGES = {
    "create": (201, "PUT /files/{d}/new", b"x", {}),
    "replace": (200, "PUT /files/{d}/a", b"x", {"Content-Type": "text/html"}),
    "cas": (200, "PUT /files/{d}/a", b"x", {"If-Match": "{now}", "Expires-In": "keep"}),
    "large": (201, "PUT /files/{d}/new", LARGE, {}),
    "large-cas": (200, "PUT /files/{d}/a", LARGE, {"If-Match": "{now}"}),
    "chunked": (201, "PUT /files/{d}/new", [LARGE, LARGE], {"If-None-Match": "*"}),
    "append": (201, "POST /files/{d}/new?append", b"x", {}),
    "append-to-the-limit": (200, "POST /files/{d}/a?append", bytes(MAX_FILE_BYTES - 1), {}),
    "incr": (200, "POST /files/{d}/a?incr=-5", None, {}),
    "conditional-incr": (200, "POST /files/{d}/a?incr=-2", None, {"If-Match": "{now}"}),
    "touch": (200, "PATCH /files/{d}/a", None, {"Expires-In": "900"}),
    "delete": (204, "DELETE /files/{d}/a", None, {}),
    "move": (201, "MOVE /files/{d}/a", None, {"Destination": "/files/{d}/new"}),
    "copy": (201, "COPY /files/{d}/a", None, {"Destination": "/files/{d}/new", "Overwrite": "F"}),
    "move-folder": (201, "MOVE /files/{d}/", None, {"Destination": "/files/{d}-new/"}),
    "delete-folder": (204, "DELETE /files?prefix={d}/", None, {}),
    "delete-listed": (204, "DELETE /files?prefix={d}/%25*", None, {}),
    "set": (200, "GET /set?key={d}/a&val=x", None, {}),
    "get-delete": (200, "GET /delete?key={d}/a", None, {}),
    "revert": (204, "POST /revert/{d}/a?version={old}", None, {}),
    "revert-folder": (200, "POST /revert?prefix={d}/&at={old}", None, {}),
    "revert-some": (200, "POST /revert?prefix={d}/&at={old}&exclude=*.log", None, {}),
    "revert-nothing": (200, "POST /revert?prefix={d}/&at={now}&exclude=*.log", None, {}),
    "undo": (200, "POST /undo?prefix={d}/&since={now}", None, {}),
    "undo-nothing": (200, "POST /undo?prefix={d}/&since={now}&until={now}&by=nobody", None, {}),
    "undo-conflict": (409, "POST /undo?prefix={d}/&since={old}&until={old}", None, {}),
    "purge-one": (204, "DELETE /versions/{d}/a?version={old}", None, {}),
    "purge-folder": (204, "DELETE /versions?prefix={d}/", None, {}),
    "transaction": (200, "POST /transaction", b'{"steps": [{"do": "incr", "path": "count"}]}', {}),
    "missing-file": (404, "DELETE /files/{d}/new", None, {}),
    "missing-folder": (404, "MOVE /files/{d}/sub/", None, {"Destination": "/files/{d}/other/"}),
    "missing-version": (404, "DELETE /versions/{d}/new?version={old}", None, {}),
    "failed-condition": (412, "PUT /files/{d}/a", LARGE, {"If-None-Match": "*"}),
}


@pytest.mark.parametrize("case", CHANGES)
def test_a_repetition_gets_the_first_response_whatever_has_happened_since(web: Web, keyed, case: str) -> None:
    status, line, body, headers = CHANGES[case]
    web.write(f"{case}/%")
    old = web("PUT", f"/files/{case}/a", b"1").etag.strip('"')
    now = web("PUT", f"/files/{case}/a", b"2").etag.strip('"')
    fill = partial(str.format, d=case, old=old, now=now)
    send = partial(keyed, *fill(line).split(), body, **{name: fill(value) for name, value in headers.items()})
    first = send()
    assert first.status == status, first.body

    def check_repetition() -> None:
        before = last_version(web)
        versions = len(web("GET", f"/versions/{case}/a").json["versions"])
        assert essence(send()) == essence(first)
        assert last_version(web) == before
        assert len(web("GET", f"/versions/{case}/a").json["versions"]) == versions

    check_repetition()
    web.write(*(f"{case}/{name}" for name in ("a", "new", "%", "sub/file")))
    check_repetition()
    assert "expires-in" not in web("HEAD", f"/files/{case}/a").headers
    web("DELETE", f"/files?prefix={case}/")
    check_repetition()


@pytest.mark.parametrize("content", [b"small", LARGE], ids=["small", "large"])
def test_another_request_with_the_same_key_is_refused(web: Web, keyed, path: str, content: bytes) -> None:
    first = keyed("PUT", path, content)
    before = last_version(web)
    assert keyed("PUT", path, content[:-1] + b"!").status == 422
    assert keyed("PUT", path + "2", content).status == 422
    assert keyed("PUT", path + "?expires_in=9", content).status == 422
    assert keyed("PUT", path, content, If_Match='"0"').status == 422
    assert keyed("DELETE", path).status == 422
    assert keyed("PUT", path, [content[:2], content[2:]], Client_Name="other").etag == first.etag
    assert last_version(web) == before


def test_only_the_path_of_a_destination_counts(web: Web, keyed, path: str) -> None:
    web("PUT", path, b"")
    assert keyed("COPY", path, Destination=path + "2").status == 201
    assert keyed("COPY", path, Destination=f"http://127.0.0.1:{web.port}{path}2").status == 201
    assert keyed("COPY", path, Destination=path + "3").status == 422


@pytest.mark.parametrize("headers", [{}, {"If-None-Match": "*"}])
def test_simultaneous_copies_are_applied_once(web: Web, keyed, path: str, headers) -> None:
    with ThreadPoolExecutor(8) as pool:
        answers = list(pool.map(lambda _: keyed("POST", path + "?append", b"x", **headers), range(16)))
    stored = web("GET", path)
    assert stored.body == b"x"
    assert {(each.status, each.etag) for each in answers} == {(201, stored.etag)}


def test_an_unfinished_or_corrupt_upload_does_not_use_up_its_key(web: Web, path: str) -> None:
    send = partial(web, "PUT", path, Idempotency_Key="unfinished")
    head = f"PUT {path} HTTP/1.1\r\nHost: localhost\r\nIdempotency-Key: unfinished\r\nContent-Length: 300000\r\n\r\n"
    with web.connect() as stalled:
        stalled.sendall(head.encode() + LARGE[:200_000])
        assert send(b"corrupt", Content_MD5="AAAA").status == 400
        assert send(LARGE).status == 201
    assert send(LARGE).status == 201


@pytest.mark.parametrize(("key", "status"), [("", 400), ("k" * 256, 400), ("é", 400), ("k" * 255, 201), ('"a b"', 201)])
def test_keys_are_printable_ascii(web: Web, key: str, status: int) -> None:
    assert web("PUT", f"/files/{uuid4()}", b"", Idempotency_Key=key).status == status


def test_reads_ignore_a_key_and_settings_refuse_it(keyed) -> None:
    assert keyed("GET", "/files?limit=1").status == 200
    assert keyed("PUT", "/rules?prefix=x/").status == 400


def test_a_long_error_is_shortened(keyed, path: str) -> None:
    noise = "".join(sha256(bytes(number)).hexdigest() for number in range(110))
    answer = keyed("PUT", path, b"", If_Match=noise)
    assert answer.status == 400
    assert answer.json["detail"].lower().startswith("if-match")


def test_a_repeated_revert_still_reports_the_expiry(web: Web, keyed) -> None:
    old = web("PUT", "/files/session", b"1").etag.strip('"')
    web("PUT", "/files/session", b"2", Expires_In="900")
    first = keyed("POST", f"/revert/session?version={old}")
    assert int(first.headers["expires-in"]) > 0
    assert essence(keyed("POST", f"/revert/session?version={old}")) == essence(first)


def test_a_purge_in_several_steps_is_not_repeated(web: Web, keyed) -> None:
    web.write(*["many/file"] * (PURGED_AT_ONCE + 3))
    for _ in range(2):
        assert keyed("DELETE", "/versions?prefix=many/").headers["version-count"] == str(PURGED_AT_ONCE + 2)
        web.write("many/file")
    assert len(web("GET", "/versions/many/file").json["versions"]) == 3


def test_a_revert_in_several_transactions_refuses_a_key(web: Web, keyed) -> None:
    web.write("wide/first")
    at = last_version(web)
    web.write(*(f"wide/{number}" for number in range(BATCH_FILES + 1)))
    before = last_version(web)
    answer = keyed("POST", f"/revert?prefix=wide/&at={at}&exclude=*.log")
    assert answer.status == 400
    assert "several transactions" in answer.json["detail"]
    assert last_version(web) == before
