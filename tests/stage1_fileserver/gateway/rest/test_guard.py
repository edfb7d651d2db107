"""Requests that web pages cause."""

from __future__ import annotations

import pytest

from tests.support.gateway import Web

OTHER_SERVER = "http://localhost:1"
"""The origin of a page from the HTTP port in the configuration."""


@pytest.mark.parametrize("headers", [{"Sec_Fetch_Site": "cross-site"}, {"Origin": "http://evil.example"}])
def test_pages_of_other_sites_can_neither_read_nor_change_anything(
    web: Web, path: str, headers: dict[str, str]
) -> None:
    web("PUT", path, b"secret")
    key = path.removeprefix("/files/")
    for method, target in (
        *((method, path) for method in ("GET", "PUT", "DELETE", "MOVE", "COPY")),
        ("GET", f"/set?key={key}&val=x"),
        ("GET", f"/files?prefix={key}&format=zip"),
        ("DELETE", f"/files?prefix={key}*"),
    ):
        answer = web(method, target, Destination=f"{path}2", **headers)
        assert (answer.status, answer.headers["content-type"]) == (403, "application/problem+json")
        assert "pages of other sites" in answer.json["detail"]
        assert "access-control-allow-origin" not in answer.headers
    assert web("GET", path).body == b"secret"


def test_unknown_hosts_are_refused(web: Web) -> None:
    answer = web("GET", "/files", Host="evil.example:8180")
    assert answer.status == 403
    assert "'evil.example'" in answer.json["detail"]
    assert "http_hosts" in answer.json["detail"]


def test_the_page_of_one_server_can_use_the_others(web: Web, path: str) -> None:
    asked = web(
        "OPTIONS",
        path,
        Origin=OTHER_SERVER,
        Access_Control_Request_Method="PUT",
        Access_Control_Request_Headers="if-match,expires-in",
    )
    assert asked.status == 200
    assert asked.headers["access-control-allow-origin"] == OTHER_SERVER
    assert {"PUT", "MOVE", "COPY"} <= {*asked.headers["access-control-allow-methods"].split(", ")}
    assert asked.headers["access-control-allow-headers"] == "if-match,expires-in"
    written = web("PUT", path, b"x", Origin=OTHER_SERVER, Sec_Fetch_Site="same-site")
    assert (written.status, written.headers["access-control-allow-origin"]) == (201, OTHER_SERVER)
    assert "ETag" in written.headers["access-control-expose-headers"]
    missing = web("GET", f"{path}2", Origin=OTHER_SERVER, Sec_Fetch_Site="same-site")
    assert (missing.status, missing.headers["access-control-allow-origin"]) == (404, OTHER_SERVER)
