"""``Expires-In: keep``, ``?incr``, and the rule that an expiry is either applied or rejected."""

from __future__ import annotations

import json
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from fileserver.gateway.rest.routes.openapi import DESCRIPTION
from tests.support.gateway import Web

pytestmark = pytest.mark.full


def ttl(web: Web, path: str) -> int:
    answer = web("HEAD", path)
    assert answer.status == 200
    return int(answer.headers.get("expires-in", 0))


@pytest.mark.parametrize("size", [2, 2 << 20])
@pytest.mark.parametrize("is_conditional", [False, True])
@pytest.mark.parametrize("is_chunked", [False, True])
def test_keep_respects_a_touch_during_the_upload(
    web: Web, path: str, size: int, is_conditional: bool, is_chunked: bool
) -> None:
    def body():
        yield bytes(size - 1)
        web("PATCH", path, Expires_In="5000")
        yield b"x"

    etag = web("PUT", path, b"old", Expires_In="100").etag
    headers = {"Expires-In": "keep"}
    if is_conditional:
        headers["If-Match"] = etag
    if not is_chunked:
        headers["Content-Length"] = str(size)
    assert web("PUT", path, body(), **headers).status == 200
    assert len(web("GET", path).body) == size
    assert ttl(web, path) > 4000


@pytest.mark.parametrize(("method", "query"), [("PUT", ""), ("POST", "append&"), ("POST", "incr=1&")])
def test_keep_in_the_query(web: Web, method: str, query: str) -> None:
    path = f"/files/keep-in-query/{method}-{query[:4]}"
    assert web(method, f"{path}?{query}expires_in=keep").etag
    assert ttl(web, path) == 0
    web("PATCH", path, Expires_In="5000")
    assert web(method, f"{path}?{query}expires_in=keep").status == 200
    assert ttl(web, path) > 4000


def test_set_applies_an_expiry(web: Web) -> None:
    for expiry in ("5000", "keep"):
        assert web("GET", "/set?key=set-expiry&val=1", Expires_In=expiry).status == 200
        assert ttl(web, "/files/set-expiry") > 4000


def test_contradictory_or_meaningless_expiries_are_rejected(web: Web, path: str) -> None:
    assert web("PUT", f"{path}?expires_in=5000", b"x", Expires_In="5000").status == 201
    assert web("PUT", f"{path}?expires_in=60", b"x", Expires_In="0").status == 400
    assert web("PATCH", path, Expires_In="keep").status == 400
    assert "keep" in web("POST", "/share/a", Expires_In="keep").json["detail"]
    assert ttl(web, path) > 4000


def test_every_route_declares_an_expiry_or_rejects_it(web: Web) -> None:
    for route, item in DESCRIPTION["paths"].items():
        operations = item | item.get("x-additionalOperations", {})
        for method, operation in operations.items():
            if "parameters" not in operation or "expir" in str(operation["parameters"]).lower():
                continue
            answer = web(method.upper(), route.format(name="a", version=1, user="anna"), Expires_In="60")
            assert answer.status == 400, (method, route)
            assert method == "head" or "Expires-In" in answer.json["detail"], (method, route)


def test_only_a_new_counter_gets_the_expiry(web: Web, path: str) -> None:
    assert web("POST", f"{path}?incr", Expires_In="5000").body == b"1"
    answer = web("POST", f"{path}?incr=-8&expires_in=60")
    assert answer.status == 200
    assert answer.body == b"-7"
    assert answer.etag == web("GET", path).etag
    assert ttl(web, path) > 4000


def test_conditional_increments(web: Web, path: str) -> None:
    target = f"{path}?incr=5"
    assert web("POST", target, If_Match="*").status == 412
    first = web("POST", target, If_None_Match="*")
    assert first.body == b"5"
    assert web("POST", target, If_None_Match="*").status == 412
    second = web("POST", target, If_Match=first.etag)
    assert second.body == b"10"
    refused = web("POST", target, If_Match=first.etag)
    assert refused.status == 412
    assert refused.etag == second.etag


@pytest.mark.parametrize("headers", [{}, {"If-Match": "*"}])
def test_concurrent_increments_each_count_once(web: Web, path: str, headers: dict[str, str]) -> None:
    web("PUT", path, b" 0\n")
    with ThreadPoolExecutor(8) as clients:
        numbers = clients.map(lambda _: int(web("POST", f"{path}?incr=1", **headers).body), range(40))
    assert sorted(numbers) == [*range(1, 41)]


def test_increments_that_defeat_caches_do_not_compete(web: Web, path: str) -> None:
    with ThreadPoolExecutor(48) as clients:
        answers = clients.map(lambda _: web("POST", f"{path}?incr", If_Modified_Since="0"), range(200))
    assert {answer.status for answer in answers} == {200}
    assert web("GET", path).body == b"200"


@pytest.mark.parametrize("headers", [{}, {"If-Match": "*"}])
def test_a_rejected_increment_changes_nothing(web: Web, path: str, headers: dict[str, str]) -> None:
    for content in (b"", b"text", b"%d" % (2**63 - 1), b"1" + b" " * 5000 + b"x"):
        etag = web("PUT", path, content).etag
        answer = web("POST", f"{path}?incr=1", **headers)
        assert answer.status == 400
        assert answer.json["code"] in ("not_a_counter", "counter_overflow")
        assert web("GET", path).etag == etag
    web("PUT", path, b"0")
    for amount in ("x", "1.5", str(2**63), "1&append"):
        assert web("POST", f"{path}?incr={amount}", **headers).status == 400
    assert web("POST", f"{path}?incr", b"5", **headers).status == 400
    assert web("GET", path).body == b"0"


def test_a_unix_time_is_refused_as_an_expiry(web: Web, path: str) -> None:
    date = int(time.time()) + 60
    step = {"do": "write", "path": path.removeprefix("/files/"), "text": "x", "expires_in": date}
    for answer in (
        web("PUT", path, b"x", Expires_In=str(date)),
        web("POST", "/transaction", json.dumps({"steps": [step]}).encode(), Content_Type="application/json"),
    ):
        assert (answer.status, b"Unix timestamp" in answer.body) == (400, True), answer.body
    assert web("GET", path).status == 404
