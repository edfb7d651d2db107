"""What arrives on a connection: other protocols, odd but valid requests, and none at all."""

from __future__ import annotations

import logging
import socket
from contextlib import ExitStack

import pytest

from fileserver.host.http.heads import NOT_HTTP
from tests.support.gateway import Web, web_next_to

pytestmark = pytest.mark.full


def everything_said(web: Web, *sent: bytes) -> bytes:
    """Send these pieces, and return all that arrives until the server closes the connection."""
    received = b""
    with web.connect() as client:
        for piece in sent:
            client.sendall(piece)
        while more := client.recv(65536):
            received += more
    return received


@pytest.mark.parametrize("sent", [(b"read x\r\n",), (b"re", b"ad x\n"), (b"GET /files\r\n",)])
def test_the_line_protocol_gets_a_hint(web: Web, sent: tuple[bytes, ...]) -> None:
    head, _, body = everything_said(web, *sent).partition(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 400 ")
    assert body == f"{NOT_HTTP}\n".encode()


@pytest.mark.parametrize(
    ("request_head", "status", "why"),
    [
        (b"GET /files HTTP/1.1\r\n\r\n", 400, b"exactly one Host: header"),
        (b"GET /files HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n", 400, b"Host: header"),
        (b"GET /" + b"x" * 70_000, 431, b"too long"),
        (b"PUT /files/x HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\nno number\r\n", 400, b"chunk"),
    ],
)
def test_invalid_requests_are_told_what_is_wrong(web: Web, request_head: bytes, status: int, why: bytes) -> None:
    head, _, body = everything_said(web, request_head).partition(b"\r\n\r\n")
    assert head.startswith(f"HTTP/1.1 {status} ".encode())
    assert why in body


def test_an_invalid_body_after_the_response(web: Web, caplog: pytest.LogCaptureFixture) -> None:
    """There can't be another response. This must not look like a crash in the log."""
    head = b"DELETE /nothing HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n"
    with web.connect() as client, caplog.at_level(logging.ERROR):
        client.sendall(head)
        assert client.recv(12) == b"HTTP/1.1 404"
        client.sendall(b"no number\r\n")
        while client.recv(65536):
            pass
    assert caplog.messages == []


@pytest.mark.parametrize("target", [b"http://localhost:8180/files?prefix=none", b"/%66iles?prefix=none"])
def test_a_path_may_be_written_in_other_ways(web: Web, target: bytes) -> None:
    said = everything_said(
        web, b"\r\n", b"GET " + target + b" HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
    )
    assert said.startswith(b"HTTP/1.1 200 ")


@pytest.mark.usefixtures("running_clock")
def test_connections_without_requests_are_closed(web: Web) -> None:
    """So they can't keep others out by using up the open files."""
    with web_next_to(web.client_port, idle_timeout_us=500_000, request_progress_timeout_us=200_000) as strict:
        assert everything_said(strict) == b""
        assert everything_said(strict, b"GET /fi").endswith(b"didn't arrive within 0.2 s\n")
        twice = everything_said(strict, b"GET /files HTTP/1.1\r\nHost: localhost\r\n\r\n", b"GET /files HTTP/1.1\r\n")
    assert twice.startswith(b"HTTP/1.1 200 ")
    assert b"HTTP/1.1 408 " in twice


@pytest.mark.usefixtures("running_clock")
def test_the_rest_of_a_refused_body_does_not_keep_a_connection_open(web: Web) -> None:
    with web_next_to(web.client_port, idle_timeout_us=500_000) as strict, strict.connect() as client:
        client.sendall(b"PUT /nothing HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\nExpect: 100-continue\r\n\r\n")
        assert client.recv(12) == b"HTTP/1.1 404"
        client.sendall(b"x")
        while client.recv(65536):
            pass


def test_the_size_of_a_head_is_limited_however_it_arrives(web: Web) -> None:
    assert web("GET", "/files?limit=0", Cookie="x" * 60_000).status == 200
    assert web("GET", "/files?limit=0", Cookie="x" * 70_000).status == 431


def test_a_refused_head_request_gets_no_content(web: Web) -> None:
    for request in (b"HEAD /files HTTP/1.1\r\n\r\n", b"HEAD / HTTP/2.0\r\n\r\n", b"HEAD /" + b"x" * 70_000):
        assert everything_said(web, request).endswith(b"\r\n\r\n")


def test_clients_that_send_everything_before_they_read_get_early_responses(web: Web) -> None:
    """urllib, for example. There is more on its way than fits into the buffers of the sockets."""
    size = 8 << 20
    head = f"PUT /files/x HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {size}\r\n\r\n".encode()
    assert everything_said(web, head, bytes(size)).startswith(b"HTTP/1.1 413 ")


def test_a_client_may_say_that_it_sends_no_more_requests(web: Web) -> None:
    with web.connect() as client:
        client.sendall(b"GET /files HTTP/1.1\r\nHost: localhost\r\n\r\n" * 3)
        client.shutdown(socket.SHUT_WR)
        said = b""
        while more := client.recv(65536):
            said += more
    assert said.count(b"HTTP/1.1 200 ") == 3


@pytest.mark.parametrize(
    "end",
    [
        b"Range: bytes=0-" + b" " * 60_000 + b"x\r\n\r\n",
        b'Cookie: a="' + b"\\" * 60_000 + b'"\r\n\r\n',
        b"X:" + b" " * 60_000 + b"\0\r\n\r\n",
        b"Transfer-Encoding: chunked\r\n\r\n1;" + b" " * 60_000 + b"\nx\r\n",
    ],
    ids=["range", "cookie", "header", "chunk"],
)
def test_long_runs_of_one_character_take_linear_time(web: Web, path: str, end: bytes) -> None:
    """Quadratic time would be minutes in all, and the connections would time out."""
    web("PUT", path, b"x")
    with ExitStack() as stack:
        clients = [stack.enter_context(web.connect()) for _ in range(20)]
        for client in clients:
            client.sendall(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n".encode() + end)
        assert clients[-1].recv(12) in (b"HTTP/1.1 200", b"HTTP/1.1 400")


def test_lines_that_are_typed_into_nc_end_in_a_line_feed(web: Web) -> None:
    assert everything_said(web, b"GET /files HTTP/1.0\n\n").endswith(b'"next": null}')
    assert everything_said(web, b"GET /log HTTP/1.1\nHost: localhost\nConnection: close\n\n").endswith(b"0\r\n\r\n")


def test_chunks_need_both_line_ends(web: Web, path: str) -> None:
    head = f"PUT {path} HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n".encode()
    assert everything_said(web, head + b"1\nx\n0\n\n").startswith(b"HTTP/1.1 400 ")
    assert web("GET", path).status == 404


def test_an_offer_of_http_2_does_not_lose_the_body(web: Web, path: str) -> None:
    """Java's client makes it with every request."""
    assert web("PUT", path, b"hello", Connection="Upgrade, HTTP2-Settings", Upgrade="h2c").status == 201
    assert web("GET", path).body == b"hello"


def test_the_names_of_headers_are_in_lower_case(web: Web, path: str) -> None:
    """Shell scripts look for them with grep."""
    said = everything_said(web, f"PUT {path} HTTP/1.0\r\n\r\n".encode())
    assert b'\r\netag: "' in said
    assert b"\r\ncontent-length: 0\r\n" in said
