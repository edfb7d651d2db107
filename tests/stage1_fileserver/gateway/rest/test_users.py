"""Signing in over HTTP."""

from __future__ import annotations

from base64 import b64encode, urlsafe_b64decode, urlsafe_b64encode
from functools import partial

import pytest

from tests.support.gateway import Web, web_next_to, web_with_users


def basic(user: str, token: str) -> str:
    return f"Basic {b64encode(f'{user}:{token}'.encode()).decode()}"


def page_headers(web: Web, user: str) -> dict[str, str]:
    """Sign in as the page does, and return the headers that it then sends."""
    headers = web("POST", "/session", f'{{"user": "{user}", "token": "secret"}}').headers
    return {"Cookie": headers["set-cookie"].partition(";")[0], "Page_Share": headers["page-share"]}


web = pytest.fixture(web_with_users, scope="module", name="web")
own_web = pytest.fixture(web_with_users, name="own_web")
"""For tests that add files, which others would find in their listings."""


@pytest.mark.full
def test_without_credentials_nothing_is_allowed(web: Web) -> None:
    for method, path in (
        ("GET", "/files/conf/a"),
        ("HEAD", "/files/conf/a"),
        ("PUT", "/files/conf/a"),
        ("POST", "/files/conf/a?append"),
        ("DELETE", "/files/conf/a"),
        ("MOVE", "/files/conf/a"),
        ("MOVE", "/files/conf/"),
        ("COPY", "/files/conf/a"),
        ("GET", "/files"),
        ("GET", "/files?format=zip"),
        ("DELETE", "/files?prefix=conf/"),
        ("DELETE", "/files?prefix=conf/%25*"),
        ("GET", "/files?at=1"),
        ("GET", "/files/conf/a?at=1"),
        ("GET", "/versions/conf/a"),
        ("DELETE", "/versions/conf/a?version=all"),
        ("DELETE", "/versions?prefix=conf/"),
        ("GET", "/deleted"),
        ("POST", "/revert/conf/a?version=1"),
        ("POST", "/revert?prefix=conf/&at=1"),
        ("POST", "/undo?prefix=conf/&since=1"),
        ("POST", "/undo?prefix=&since=1h"),
        ("GET", "/rules"),
        ("PUT", "/rules?prefix="),
        ("DELETE", "/rules?prefix="),
        ("GET", "/log"),
        ("GET", "/log/1"),
        ("GET", "/replaced?path=a"),
        ("GET", "/watch"),
        ("GET", "/get?key=conf/a"),
        ("GET", "/set?key=conf/a&val=1"),
        ("GET", "/delete?key=conf/a"),
    ):
        headers = {"Destination": "/files/new"} if method in ("MOVE", "COPY") else {}
        answer = web(method, path, b"" if method in ("PUT", "POST") else None, **headers)
        assert answer.status == 401, path
        assert answer.headers["www-authenticate"].startswith("Bearer ")


@pytest.mark.parametrize(
    ("headers", "is_asked_for_basic"),
    [
        ({"User_Agent": "Mozilla/5.0", "Sec_Fetch_Mode": "navigate", "Sec_Fetch_Site": "none"}, True),
        ({"User_Agent": "Mozilla/5.0", "Accept": "text/html,*/*;q=0.8"}, True),  # A link, over plain HTTP.
        ({"User_Agent": "Mozilla/5.0", "Accept": "*/*"}, False),  # The page, which has its own form.
        ({"User_Agent": "Mozilla/5.0", "Sec_Fetch_Mode": "cors"}, False),
        ({"User_Agent": "Wget/1.21"}, True),
    ],
)
def test_who_is_prompted_for_a_token(web: Web, headers: dict[str, str], is_asked_for_basic: bool) -> None:
    assert ("Basic " in web("GET", "/files/conf/a", **headers).headers["www-authenticate"]) is is_asked_for_basic


@pytest.mark.parametrize("authorization", [basic("anna", "secret"), "Bearer anna.secret", "bearer  anna.secret "])
def test_permissions_of_a_user(web: Web, authorization: str) -> None:
    def status(method: str, path: str, body: bytes | None = None) -> int:
        return web(method, path, body, Authorization=authorization).status

    assert status("GET", "/files/conf/a") == 200
    assert status("GET", "/files/other") == status("PUT", "/files/conf/a", b"y") == 403
    assert status("PUT", "/files/conf/anna", b"y") in (200, 201)
    assert status("PUT", "/files/conf", b"y") == status("DELETE", "/files/conf/a") == 403
    names = [file["name"] for file in web("GET", "/files", Authorization=authorization).json["files"]]
    assert names == ["conf/a", "conf/anna"]
    changes = web("GET", "/log", Authorization=authorization).json["changes"]
    assert {change["name"] for change in changes} == {"conf/a", "conf/anna"}
    assert changes[-1]["client"] == "anna"


def test_permissions_apply_to_both_paths_and_to_folders(own_web: Web) -> None:
    anna = partial(own_web, Authorization="Bearer anna.secret")
    assert anna("COPY", "/files/conf/a", Destination="/files/conf/anna2/a").status == 201
    for method, source, target in (
        ("COPY", "other", "conf/anna3"),
        ("COPY", "conf/a", "conf/b"),
        ("MOVE", "conf/a", "conf/anna3"),
        ("MOVE", "conf/anna2/a", "conf/b"),
        ("MOVE", "conf/anna2/", "conf/"),
        ("MOVE", "conf/", "conf/anna3/"),
    ):
        assert anna(method, f"/files/{source}", Destination=f"/files/{target}").status == 403
    assert anna("DELETE", "/files?prefix=conf/").status == 403
    assert b"other" not in anna("GET", "/files?format=zip").body
    assert anna("DELETE", "/files?prefix=conf/anna2/").headers["file-count"] == "1"


def test_one_users_connection_is_never_used_for_another(web: Web) -> None:
    for _ in range(3):
        assert web("GET", "/files/other", Authorization="Bearer root.secret").status == 200
        assert web("GET", "/files/other", Authorization="Bearer anna.secret").status == 403
        assert web("GET", "/files/other").status == 401


@pytest.mark.parametrize(
    "authorization",
    [
        basic("anna", "wrong"),
        "Bearer root.anna.secret",
        "Bearer secret",
        "Bearer",
        "Basic !",
        "Digest x",
        basic("a b", "c"),
    ],
)
def test_wrong_credentials(web: Web, authorization: str) -> None:
    assert web("GET", "/files/conf/a", Authorization=authorization).status == 401


def test_signing_in_with_a_cookie(web: Web) -> None:
    assert web("POST", "/session", b'{"user": "anna", "token": "wrong"}').status == 401
    assert web("POST", "/session", b'{"user": "anna"}').status == web("POST", "/session", b"[" * 4000).status == 400
    assert web("POST", "/session", bytes(5000)).status == web("POST", "/session", iter([b"{}"])).status == 413
    answer = web("POST", "/session", b'{"user": "anna", "token": " secret"}')
    assert answer.status == 204
    cookie, *attributes = answer.headers["set-cookie"].split("; ")
    assert attributes == ["HttpOnly", "SameSite=strict"]
    page = partial(web, Cookie=f"other=1; {cookie}", Page_Share=answer.headers["page-share"])
    assert page("GET", "/session").json == {"user": "anna", "can_sign_out": True}
    assert web("GET", "/session").json["user"] is None
    assert page("GET", "/files/conf/a").status == 200
    assert page("GET", "/files/other").status == 403
    assert "conf/" in page("GET", "/rights").json["read"]
    for headers in ({"Sec_Fetch_Site": "cross-site"}, {"Origin": "http://evil.example"}):
        assert page("GET", "/files/conf/a", **headers).status == 403
        assert web("POST", "/session", b'{"user": "anna", "token": "secret"}', **headers).status == 403
    assert page("DELETE", "/session").headers["set-cookie"].startswith(f'{cookie.partition("=")[0]}=""; Max-Age=0')


def test_neither_the_cookie_nor_the_share_signs_in_alone(web: Web) -> None:
    cookie, share = page_headers(web, "root").values()
    other_cookie, other_share = page_headers(web, "root").values()
    name, _, value = cookie.partition("=")
    assert b"secret" not in urlsafe_b64decode(value)
    assert value not in other_cookie
    for headers in (
        {"Cookie": cookie},
        {"Page_Share": share},
        {"Cookie": cookie, "Page_Share": other_share},
        {"Cookie": cookie, "Page_Share": "é"},
        {"Cookie": f"{name}=é", "Page_Share": share},
        {"Cookie": f"{name}=", "Page_Share": share},
    ):
        assert web("GET", "/files/conf/a", **headers).status == 401, headers
    assert web("GET", "/files/conf/a", Cookie=f"{other_cookie}; {cookie}", Page_Share=share).status == 200


def test_a_share_in_the_query_counts_only_for_reading(web: Web) -> None:
    cookie, share = page_headers(web, "root").values()
    for query in ("", "download=true&"):
        answer = web("GET", f"/files/conf/a?{query}page-share={share}", Cookie=cookie)
        assert (answer.body, answer.headers["cache-control"]) == (b"x", "no-store")
    assert web("GET", f"/files/conf/a?page-share={share}").status == 401
    assert web("DELETE", f"/files/conf/a?page-share={share}", Cookie=cookie).status in (400, 401)


@pytest.mark.parametrize(
    "headers",
    [{"X_Forwarded_Proto": "https"}, {"Forwarded": "for=10.0.0.7;proto=https"}, {"Origin": "https://localhost"}],
)
def test_the_cookie_is_secure_if_a_proxy_ends_tls(web: Web, headers: dict[str, str]) -> None:
    answer = web("POST", "/session", b'{"user": "anna", "token": "secret"}', Host="localhost", **headers)
    assert answer.headers["set-cookie"].endswith("; Secure")


def test_a_cookie_with_a_wrong_token_is_removed(own_web: Web) -> None:
    headers = page_headers(own_web, "anna")
    assert own_web("DELETE", "/users/anna", Authorization="Bearer root.secret").status in (200, 204)
    answer = own_web("GET", "/files/conf/a", **headers)
    assert answer.status == 401
    assert answer.headers["set-cookie"].startswith(f'{headers["Cookie"].partition("=")[0]}=""; Max-Age=0')


def test_another_port_cannot_change_the_user_in_a_cookie(own_web: Web) -> None:
    """Anna and root have the same token here, so a cookie that could be altered would sign her in as root."""
    cookie, share = page_headers(own_web, "anna").values()
    name, _, value = cookie.partition("=")
    encrypted = urlsafe_b64decode(value)
    user = bytes(byte ^ old ^ new for byte, old, new in zip(encrypted, b"anna", b"root", strict=False))
    altered = urlsafe_b64encode(user + encrypted[len(user) :]).decode()
    assert own_web("GET", "/files/conf/a", Cookie=f"{name}={altered}", Page_Share=share).status == 401


def test_the_size_of_a_sign_in_is_limited_whatever_content_length_says(web: Web) -> None:
    with web.connect() as client:
        head = b"POST /session HTTP/1.1\r\nHost: localhost\r\nContent-Length: 10\r\nTransfer-Encoding: chunked\r\n\r\n"
        client.sendall(head + b"2000\r\n" + bytes(0x2000) + b"\r\n0\r\n\r\n")
        assert client.recv(12) == b"HTTP/1.1 400", "RFC 9112, 6.3: such a request may be smuggling another"


def test_a_sign_in_that_stops_halfway_is_disconnected(web: Web) -> None:
    with web_next_to(web.client_port, request_progress_timeout_us=200_000) as strict, strict.connect() as client:
        client.sendall(b"POST /session HTTP/1.1\r\nHost: localhost\r\nContent-Length: 10\r\n\r\n")
        assert client.makefile("rb").read().startswith(b"HTTP/1.1 408 ")


def test_a_large_body_ends_the_connection_of_a_client_that_has_to_sign_in(web: Web) -> None:
    answer = web("PUT", "/files/conf/a", bytes(2_000_000))
    assert (answer.status, answer.headers.get("connection")) == (401, "close")
    assert "connection" not in web("PUT", "/files/conf/a", bytes(1000)).headers


def test_only_an_admin_changes_rules_and_purges(own_web: Web) -> None:
    root, anna = (partial(own_web, Authorization=basic(user, "secret")) for user in ("root", "anna"))
    rule, file = "/rules?prefix=conf/anna/kept/", "conf/anna/kept/a"
    assert (root("GET", rule).json["is_admin"], anna("GET", rule).json["is_admin"]) == (True, False)
    assert (anna("PUT", rule).status, root("PUT", rule).status, anna("DELETE", rule).status) == (403, 204, 403)
    version = anna("PUT", f"/files/{file}", b"one").etag.strip('"')
    anna("DELETE", f"/files/{file}")
    assert anna("DELETE", f"/versions/{file}?version=all").status == 403
    assert anna("DELETE", "/versions?prefix=conf/anna/kept/").status == 403
    assert anna("POST", f"/revert/{file}?version={version}").status == 204
    assert anna("GET", "/versions/other").status == 403
    anna("DELETE", f"/files/{file}")


@pytest.mark.parametrize("target", ["/set?key=conf/a&val=y", "/delete?key=conf/a", "/%64elete?key=conf/a"])
def test_the_cookie_is_no_permission_to_change_files_with_a_get(web: Web, target: str) -> None:
    page = partial(web, "GET", **page_headers(web, "root"))
    answer = page(target, Sec_Fetch_Site="same-origin")
    assert answer.status == 401
    assert "set-cookie" not in answer.headers, "the user stays signed in"
    assert page(target, Authorization=basic("anna", "secret")).status == 403
    assert page("/get?key=conf/a").body == b"x"


@pytest.mark.full
def test_idempotency_keys_belong_to_their_user(own_web: Web) -> None:
    send = partial(own_web, "POST", Idempotency_Key="same")
    denied = b'{"steps": [{"do": "incr", "path": "conf/anna"}, {"do": "check", "path": "other", "version": 0}]}'
    assert send("/transaction", denied, Authorization=basic("anna", "secret")).status == 403
    for user, number in ("anna", b"1"), ("root", b"2"), ("anna", b"1"):
        assert send("/files/conf/anna?incr", Authorization=basic(user, "secret")).body == number
    assert send("/files/conf/anna?incr", Client_Name="anna").status == 401
    assert send("/files/conf/anna?incr", Authorization=basic("anna", "wrong")).status == 401
