"""``POST /transaction``, locks, and the version of a listing."""

from __future__ import annotations

import json
from base64 import b64encode

import pytest

from fileserver.gateway.rest.routes.openapi import DESCRIPTION
from fileserver.gateway.rest.transaction_steps import body_limit
from tests.support.gateway import MAX_FILE_BYTES, Answer, Web

pytestmark = pytest.mark.full
CANARY = {"do": "write", "path": "canary", "text": ""}


def run(web: Web, *steps: object, **headers: str) -> Answer:
    return web("POST", "/transaction", json.dumps({"steps": steps}), **headers)


def version_of(answer: Answer) -> int:
    return int(answer.etag.strip('"'))


def test_every_kind_of_step(web: Web) -> None:
    old = version_of(web("PUT", "/files/steps/old", b""))
    answer = run(
        web,
        {"do": "check", "path": "steps/a b", "version": 0},
        {"do": "write", "path": "steps/a b", "text": "", "version": 0, "expires_in": 900},
        {"do": "write", "path": "steps/a b", "text": "é", "expires_in": "keep"},
        {"do": "append", "path": "steps/a b", "base64": "/wA="},
        {"do": "copy", "path": "steps/a b", "to": "steps/copy"},
        {"do": "rename", "path": "steps/copy", "to": "steps/%20"},
        {"do": "touch", "path": "steps/%20", "expires_in": 900},
        {"do": "delete", "path": "steps/old", "version": old},
        {"do": "incr", "path": "steps/n", "by": -5, "expires_in": 900},
        {"do": "incr", "path": "steps/n"},
    )
    counter = web("GET", "/files/steps/n")
    assert answer.json == {"version": version_of(counter)}
    assert counter.body == b"-4"
    assert web.paths("steps/") == ["%20", "a b", "n"]
    assert web("GET", "/files/steps/%2520").body == b"\xc3\xa9\xff\0"
    assert all(file["expires_in"] for file in web("GET", "/files?prefix=steps/").json["files"])


@pytest.mark.parametrize(
    "step",
    [{"do": "check"}, {"do": "write", "text": ""}, {"do": "delete"}, {"do": "touch", "expires_in": 5}],
    ids=lambda step: step["do"],
)
def test_the_first_failed_condition_is_reported(web: Web, step: dict) -> None:
    current = version_of(web("PUT", "/files/100%25%20%C3%A9", b""))
    for path, version in ("100% é", current), ("not there", 0):
        failing = {**step, "path": path, "version": current + 99}
        answer = run(web, CANARY, failing, {"do": "delete", "path": "neither"})
        assert answer.status == 412
        assert answer.json["path"] == path
        assert answer.json["version"] == version
    assert web("GET", "/files/canary").status == 404


@pytest.mark.parametrize(
    ("step", "field"),
    [
        ({"do": "read"}, "do"),
        ({"do": []}, "do"),
        ({"do": "check"}, "version"),
        *(({"do": "delete", "version": bad}, "version") for bad in (None, True, "1", 1.5, -1, 2**64)),
        *(({"do": "delete", "path": bad}, "path") for bad in ("", 1, "x" * 1025, "\ud800")),
        ({"do": "delete", "if_version": 1}, "if_version"),
        ({"do": "write"}, "text"),
        ({"do": "write", "text": "", "base64": ""}, "text"),
        ({"do": "write", "base64": "a-b_"}, "base64"),
        ({"do": "append", "text": "", "version": 1}, "version"),
        ({"do": "copy", "to": "b", "expires_in": 5}, "expires_in"),
        ({"do": "touch", "expires_in": "keep"}, "expires_in"),
        ({"do": "rename", "to": "done/"}, "to"),
        ({"do": "incr", "by": 2**63}, "by"),
    ],
)
def test_a_malformed_step_is_named(web: Web, step: dict, field: str) -> None:
    answer = run(web, CANARY, {"path": "a", **step})
    assert answer.status == 400
    assert answer.json["detail"].startswith(f"steps[1].{field} ")
    assert web("GET", "/files/canary").status == 404


def test_malformed_bodies(web: Web) -> None:
    twice = b'{"steps": [{"do": "incr", "path": "a", "path": "b"}]}'
    pairs = b'[["steps", [{"do": "incr", "path": "a"}]]]'
    for body in b"", b"\xff", b"{}", b'{"steps": []}', b'{"steps": [1]}', b"[" * 20_000, b"1" * 9000, twice, pairs:
        assert web("POST", "/transaction", body).status == 400, body[:50]
    assert run(web, CANARY, If_Match="*").status == 400
    assert run(web, CANARY, Expires_In="5").status == 400
    assert run(web, CANARY, {"do": "incr", "path": "canary"}).json["detail"].startswith("canary: ")


def test_limits(web: Web) -> None:
    step = {"do": "write", "path": "limits", "text": '[{,"', "expires_in": 900}
    assert run(web, *[step] * 1000).status == 200
    assert "1000 steps" in run(web, *[step] * 1001).json["detail"]
    assert "1000 steps" in run(web, *[{}] * 100_000).json["detail"]
    largest = {"do": "write", "path": "limits", "base64": b64encode(bytes(MAX_FILE_BYTES)).decode()}
    assert run(web, largest, step).status == 413
    first = run(web, largest, Idempotency_Key="limits")
    assert run(web, largest, Idempotency_Key="limits").json == first.json
    assert web("GET", "/files/limits").body == bytes(MAX_FILE_BYTES)
    too_long = str(body_limit(MAX_FILE_BYTES) + 1)
    assert web("POST", "/transaction", Content_Length=too_long).status == 413
    assert web("POST", "/transaction", Content_Length=too_long, Idempotency_Key="too long").status == 413


def test_a_folder_revert_spares_a_lock(web: Web) -> None:
    web("PUT", "/rules?prefix=spared/")
    at = version_of(web("PUT", "/files/spared/data", b""))
    web("POST", "/locks/spared/lock?expires_in=900")
    assert web("POST", f"/revert?prefix=spared/&at={at}").status == 200
    assert web.paths("spared/") == ["data", "lock"]


@pytest.mark.parametrize("query", ["lock", "lock=true", "expires_in=9&lock"])
def test_a_put_that_asks_for_a_lock_is_sent_to_the_locks_route(web: Web, path: str, query: str) -> None:
    refusal = web("PUT", f"{path}?{query}", Expires_In="9")
    assert (refusal.status, b"POST /locks/" in refusal.body) == (400, True)
    assert web("GET", path).status == 404


def test_a_listing_has_the_version_from_which_to_watch(web: Web) -> None:
    web.write("paged/a", "paged/b", "elsewhere")
    version = web("GET", "/files?prefix=paged/&limit=1").json["version"]
    web.write("paged/0")
    changes = web("GET", f"/log?prefix=paged/&from={version + 1}").json["changes"]
    assert [change["path"] for change in changes] == ["paged/0"]
    assert web("GET", "/files?prefix=nothing/&delimiter=/").json["version"] > version


def test_operations_have_distinct_ids() -> None:
    operations = [each for item in DESCRIPTION["paths"].values() for each in item.values() if "responses" in each]
    assert len({each["operationId"] for each in operations}) == len(operations)


def test_a_rule_keeps_what_is_saved_over_a_lock(web: Web) -> None:
    web("PUT", "/rules?prefix=disguised/&days=1")
    token = web("POST", "/locks/disguised/notes?expires_in=900", b"old").json["token"]
    saved = web("PUT", "/files/disguised/notes?expires_in=keep", b"new", Keep_Attributes="true", If_Match=f'"{token}"')
    web("DELETE", "/files/disguised/notes")
    web("POST", f"/revert?prefix=disguised/&at={version_of(saved)}")
    assert web("GET", "/files/disguised/notes").body == b"new"


def test_create_fails_the_transaction_if_the_file_exists(web):
    steps = [{"do": "incr", "path": "create/sum", "by": 30}, {"do": "create", "path": "create/paid", "text": "30"}]
    first, second = (web("POST", "/transaction", json.dumps({"steps": steps})) for _ in range(2))
    assert (first.status, second.status) == (200, 412)
    assert (second.json["path"], second.json["version"]) == ("create/paid", first.json["version"])
    assert web("GET", "/files/create/sum").body == web("GET", "/files/create/paid").body == b"30"
