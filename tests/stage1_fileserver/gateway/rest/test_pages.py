"""The web page as browsers get it. tests/stage4_cluster/browser has what it does."""

from __future__ import annotations

import re
import socket

import pytest

from fileserver.host.http import probes
from tests.support.gateway import Web, alone, web_next_to


def test_everything_the_page_refers_to_is_there(web: Web) -> None:
    page = web("GET", "/")
    assert (page.status, page.headers["content-type"]) == (200, "text/html; charset=utf-8")
    names = set(re.findall(r'(?:href|src)="([^"#]+)"', page.body.decode()))
    assert len(names) > 30
    types = {"js": "text/javascript", "css": "text/css", "svg": "image/svg+xml"}
    for name in names:
        answer = web("GET", f"/{name}")
        assert answer.status == 200
        assert answer.headers["content-type"].partition(";")[0] == types[name.rpartition(".")[2]]
        assert "immutable" in answer.headers["cache-control"], "its address changes with its content"
        for imported in re.findall(r'^import .*? from "([^"]+)";', answer.body.decode(), re.MULTILINE | re.DOTALL):
            assert imported.startswith("."), f"{name} needs {imported}, which is on another host"
    assert web("GET", f"/{next(iter(names))}.old").status == 404


def test_the_headers_of_the_page_leave_space_in_a_proxy(web: Web) -> None:
    """By default, nginx answers 502 if they exceed 4 KiB."""
    headers = web("GET", "/").headers
    assert sum(len(name) + len(value) for name, value in headers.items()) < 2048


def test_the_page_runs_no_foreign_scripts(web: Web) -> None:
    page = web("GET", "/")
    policy = dict(each.strip().split(" ", 1) for each in page.headers["content-security-policy"].split(";"))
    assert policy["default-src"] == "'none'"
    assert policy["script-src"] == policy["style-src"] == "'self'"
    assert policy["connect-src"] == "http: https:", "it may go on with servers that join later"
    assert not re.search(rb"<script[^>]*>[^<]|<style| style=| on[a-z]+=", page.body)


@pytest.mark.full
def test_the_state_of_all_servers() -> None:
    with alone() as client_port, web_next_to(client_port) as web:
        state = web("GET", "/cluster").json
        assert (state["cluster"], state["id"], state["keeps_history"]) == ("alone", 1, True)
        (server,) = state["servers"]
        assert (server["id"], server["status"]["files"]) == (1, 0)
        description = web("GET", "/openapi.json").json
    answer = description["paths"]["/cluster"]["get"]["responses"]["200"]["content"]["application/json"]["schema"]
    assert {*answer["required"]} == {*state}
    assert {*description["components"]["schemas"]["Server"]["required"]} == {*server}


def test_a_server_that_is_down_has_no_status() -> None:
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))  # It doesn't listen.
        with web_next_to(reserved.getsockname()[1]) as web:
            (server,) = web("GET", "/cluster").json["servers"]
    assert (server["status"], server["why"]) == (None, "it can't be reached")


def test_everything_but_the_page_is_sandboxed(web: Web) -> None:
    for target in {*web("GET", "/openapi.json").json["paths"], "/nothing"} - {"/", "/watch", *probes.PATHS}:
        for method in ("GET", "OPTIONS", "BREW"):
            headers = web(method, target).headers
            assert headers["content-security-policy"] == "sandbox; default-src 'none'"
            assert headers["x-content-type-options"] == "nosniff"


def test_text_of_any_type_is_labelled_if_it_is_utf_8(web: Web, path: str) -> None:
    for encoding, served in (("utf-8", "text/markdown; charset=utf-8"), ("latin-1", "text/markdown")):
        web("PUT", path, "Grüße".encode(encoding), Content_Type="text/markdown")
        assert web("GET", path).headers["content-type"] == served
