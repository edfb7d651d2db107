"""A sender who may write nothing is refused before the body."""

from __future__ import annotations

import json
import socket
import time
from collections.abc import Iterator

import pytest

from fileserver.model.access.token_hashes import hash_token
from tests.support.gateway import Web, web_with_users

ROOT = "Bearer root.secret"
CHANGES = (
    "PUT /files/conf/a HTTP/1.1",
    "POST /files/conf/a?append HTTP/1.1",
    "POST /transaction HTTP/1.1",
    "POST /locks/conf/a HTTP/1.1",
    "PUT /users/eve HTTP/1.1",
    "DELETE /files/conf/a HTTP/1.1\r\nIdempotency-Key: 1",
    "GET /set?key=conf/a&val=1 HTTP/1.1\r\nIdempotency-Key: 1",
)
FRAMINGS = ("Content-Length: 2000000", "Content-Length: 10\r\nExpect: 100-continue")


@pytest.fixture(scope="module")
def web() -> Iterator[Web]:
    for web in web_with_users():
        settings = b"read \ntoken salt %b" % hash_token(b"salt", b"secret")
        with socket.create_connection(("127.0.0.1", web.client_port)) as admin:
            admin.sendall(b"auth root secret\r\nadd-user reader %d\r\n%b\r\nquit\r\n" % (len(settings), settings))
            assert admin.makefile("rb").read() == b"OK\r\n" * 3
        yield web


def first_status(web: Web, *lines: str) -> int:
    """Send only the head of a request."""
    with web.connect() as client:
        client.sendall("\r\n".join((*lines, "Host: localhost", "", "")).encode())
        return int(client.recv(12)[-3:])


@pytest.mark.parametrize("framing", FRAMINGS)
@pytest.mark.parametrize("change", CHANGES)
def test_the_refusal_precedes_the_body(web: Web, change: str, framing: str) -> None:
    assert first_status(web, change, framing) == 401
    may_only_check = "/transaction" in change and framing == FRAMINGS[1]
    assert first_status(web, change, framing, "Authorization: Bearer reader.secret") == (100 if may_only_check else 403)


@pytest.mark.parametrize(("step", "status"), [('"do": "check", "version": 0', b"200"), ('"do": "delete"', b"403")])
def test_a_reader_can_check_even_if_the_body_arrives_late(web: Web, step: str, status: bytes) -> None:
    body = f'{{"steps": [{{{step}, "path": "absent"}}]}}'
    headers = "Authorization: Bearer reader.secret\r\nContent-Type: application/json\r\nExpect: 100-continue"
    head = f"POST /transaction HTTP/1.1\r\nHost: localhost\r\n{headers}\r\nContent-Length: {len(body)}\r\n\r\n"
    with web.connect() as client:
        client.sendall(head.encode())
        assert client.recv(100) == b"HTTP/1.1 100 Continue\r\n\r\n"
        client.sendall(body.encode())
        assert client.recv(12).endswith(status)


@pytest.mark.parametrize("path", ["", "%00", "%ff", "a%0d%0ab", "a%20b", "%C3%A9" * 3000], ids=lambda path: path[:9])
def test_a_malformed_path_is_refused_too(web: Web, path: str) -> None:
    assert first_status(web, f"PUT /files/{path} HTTP/1.1", FRAMINGS[0]) in (400, 401)


@pytest.mark.full
def test_the_refusal_precedes_chunks_and_follows_a_wrong_token(web: Web) -> None:
    assert first_status(web, CHANGES[2], "Transfer-Encoding: chunked") == 401
    assert first_status(web, CHANGES[2], FRAMINGS[0], "Authorization: Bearer root.wrong") == 401


def test_anyone_may_write_from_the_moment_of_the_permission_until_its_removal(web: Web) -> None:
    assert web("PUT", "/files/drop/a", bytes(500_000)).status == 401
    assert web("PUT", "/users/anyone", b'{"write": ["drop/"]}', Authorization=ROOT).status == 201
    assert first_status(web, "PUT /files/drop/a HTTP/1.1", FRAMINGS[1]) == 100
    assert web("PUT", "/files/drop/a", bytes(500_000)).status == 201
    assert web("PUT", "/files/other", bytes(500_000)).status == 401
    assert web("DELETE", "/users/anyone", Authorization=ROOT).status == 204
    assert first_status(web, "PUT /files/drop/a HTTP/1.1", FRAMINGS[0]) == 401


@pytest.mark.full
def test_a_client_that_sends_its_body_slowly_before_it_reads_gets_the_refusal(web: Web) -> None:
    with web.connect() as client:
        client.sendall(b"PUT /files/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2000000\r\n\r\n")
        for _ in range(100):  # This takes longer than a silent client may stay.
            client.sendall(bytes(20_000))
            time.sleep(0.015)
        assert client.recv(12) == b"HTTP/1.1 401"


@pytest.mark.parametrize("size", [1000, 130_000])
def test_a_refused_body_that_has_arrived_leaves_the_connection_usable(web: Web, size: int) -> None:
    request = b"PUT /files/a HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%b" % (size, bytes(size))
    with web.connect() as client:
        client.sendall(request * 2 + b"GET /session HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        responses = client.makefile("rb").read()
    assert (responses.count(b"HTTP/1.1 401"), responses.count(b"HTTP/1.1 200")) == (2, 1)


@pytest.mark.parametrize("size", [1, 200_000, 900_000])
def test_a_repetition_gets_its_response_after_the_permission_has_gone(web: Web, size: int) -> None:
    def set_permissions(permissions: bytes) -> None:
        assert web("PUT", "/users/anyone", permissions, Authorization=ROOT).status in (200, 201)

    path = f"/files/once/{size}?append"
    key = {"Idempotency-Key": f"append {size}"}
    set_permissions(b'{"write": ["once/"]}')
    first = web("POST", path, bytes(size), **key)
    assert first.status == 201
    set_permissions(b'{"read": ["once/"]}')
    try:
        repeated = web("POST", path, bytes(size), **key)
        assert (repeated.status, repeated.etag) == (201, first.etag)
        assert web("POST", path, bytes(size + 1), **key).status == 422
        assert first_status(web, f"POST {path} HTTP/1.1", FRAMINGS[0], "Idempotency-Key: new") == 401
    finally:
        assert web("DELETE", "/users/anyone", Authorization=ROOT).status == 204
    assert first_status(web, f"POST {path} HTTP/1.1", FRAMINGS[0], f"Idempotency-Key: append {size}") == 401


def test_a_reader_learns_that_its_check_with_a_key_has_failed(web: Web) -> None:
    body = json.dumps({"steps": [{"do": "check", "path": "conf/a", "version": 0}]}).encode()
    headers = {"Authorization": "Bearer reader.secret", "Idempotency-Key": "check"}
    assert web("POST", "/transaction", body, **headers).status == 412
