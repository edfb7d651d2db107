"""What clients get if the server behind the HTTP port refuses, is slow, or has gone."""

from __future__ import annotations

import socket
import socketserver
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress

import pytest

from fileserver.model.errors import Reason
from fileserver.protocol.requests import ASK_FOR_CODES
from tests.support.gateway import Web, web_next_to
from tests.support.scripted_server import HEALTHY

NOT_FOUND = b"ERR_FILE_NOT_FOUND\r\n"
BEGINNING = b"CONTENTS 1 1 0 1000000 @0 {}\r\nx\r\n"
LARGE_BYTES = 1 << 30
BUFFERS_BYTES_MAX = 64 << 20
"""More than the system's socket buffers may hold, all together."""


@contextmanager
def scripted(
    converse: Callable[[socket.socket], None], first: bytes | None = None, **settings: object
) -> Iterator[Web]:
    """Serve HTTP next to a server that does this with each connection, and then closes it.

    ``first`` is the reply to the first request for an HTTP request, which has a connection of its own.
    """

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            self.request.settimeout(20)
            greeting = self.request.recv(1000).removeprefix(ASK_FOR_CODES)
            assert greeting.startswith((b"act-as ", b"continue-as "))
            self.request.sendall(b"OK\r\n")
            if first is not None and greeting.startswith(b"act-as "):
                replying(first)(self.request)
            else:
                converse(self.request)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        try:
            with web_next_to(server.server_address[1], is_open=True, **settings) as web:
                yield web
        finally:
            server.shutdown()
            thread.join()


def replying(*replies: bytes) -> Callable[[socket.socket], None]:
    """Reply to each request that arrives."""

    def converse(connection: socket.socket) -> None:
        for reply in replies:
            is_introduced = connection.recv(100_000).startswith(b"client ")
            connection.sendall(b"OK\r\n" * is_introduced + reply)
        connection.shutdown(socket.SHUT_WR)  # Closing it with unread input would reset it.
        ignore(connection)

    return converse


def introduced(connection: socket.socket) -> None:
    """Receive and confirm the name of the author, with which an upload begins."""
    assert connection.recv(1000).startswith(b"client ")
    connection.sendall(b"OK\r\n")


def ignore(connection: socket.socket) -> None:
    """Receive everything, and never reply."""
    while connection.recv(100_000):
        pass


@pytest.mark.parametrize(
    ("reply", "status", "retry_after", "detail"),
    [
        (b"ERR_BUSY 7 too many changes", 503, "7", "nothing was changed: too many changes"),
        (b"ERR_INTERNAL not applied: no leader", 503, "1", "not applied: no leader"),
        (b"ERR_INTERNAL outcome unknown: no reply", 504, None, "outcome unknown: no reply"),
        (b"ERR_CMD_ERR strange", 400, None, "strange"),
        (b"ERR_CMD_ERR:too_large the file would become larger than the limit", 413, None, "larger"),
        (b"ERR_CMD_ERR:too_large:x any larger words", 413, None, "larger"),
        (b"ERR_VERSION 5", 412, None, "version 5"),
        (b"OK five", 504, None, "outcome unknown: unexpected line in a reply: 'OK five'"),
        (b"STAT 1 1 0", 504, None, "outcome unknown: expected int as the reply, got Metadata"),
    ],
)
def test_errors(reply: bytes, status: int, retry_after: str | None, detail: str) -> None:
    with scripted(replying(reply + b"\r\n"), NOT_FOUND) as web:
        answer = web("PUT", "/files/x", b"y", If_None_Match="*")
    assert (answer.status, answer.headers.get("retry-after")) == (status, retry_after)
    assert answer.headers["content-type"] == "application/problem+json"
    assert detail in answer.json["detail"]


def test_a_lost_connection() -> None:
    with scripted(replying()) as web:
        assert web("GET", "/files/x").status == 503
    with scripted(replying(b""), NOT_FOUND) as web:
        answer = web("PUT", "/files/x", b"y")
        assert (answer.status, "outcome unknown" in answer.json["detail"]) == (504, True)
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))  # It doesn't listen.
        with web_next_to(reserved.getsockname()[1]) as web:
            answer = web("PUT", "/files/x", b"y")
    assert (answer.status, "not applied" in answer.json["detail"]) == (503, True)


def test_a_server_that_does_not_reply(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fileserver.gateway.rest.app._EXTRA_SECONDS", 0.1)
    with scripted(ignore, request_timeout_us=1000) as web:
        answer = web("GET", "/files/x")
    assert (answer.status, "timed out" in answer.json["detail"]) == (503, True)


def test_a_server_that_refuses_content_halfway() -> None:
    """Its reply counts, not the broken connection."""

    def converse(connection: socket.socket) -> None:
        introduced(connection)
        for _ in range(5):
            connection.recv(10_000)
        connection.sendall(b"ERR_BUSY 5 the content arrived too slowly\r\n")
        connection.shutdown(socket.SHUT_WR)
        ignore(connection)

    with scripted(converse, NOT_FOUND) as web:
        answer = web("PUT", "/files/x", bytes(2_000_000))
    assert (answer.status, answer.headers["retry-after"]) == (503, "5")


def test_a_refusal_does_not_wait_for_more_content() -> None:
    def converse(connection: socket.socket) -> None:
        introduced(connection)
        connection.sendall(b"ERR_BUSY 5 too many uploads\r\n")
        ignore(connection)

    with scripted(converse, NOT_FOUND, request_progress_timeout_us=600_000_000) as web, web.connect() as client:
        client.sendall(b"PUT /files/x HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000\r\n\r\nthe beginning")
        assert client.recv(1000).startswith(b"HTTP/1.1 503 ")


@pytest.mark.parametrize(("fails_at", "status"), [(b"more", 503), (b"commit", 504)])
def test_chunks_have_an_unknown_outcome_only_after_the_commit(fails_at: bytes, status: int) -> None:
    def converse(connection: socket.socket) -> None:
        with connection.makefile("rb") as lines:
            for line in lines:
                if line.startswith(fails_at):
                    break
                if line.startswith((b"begin", b"client", b"write", b"more")):
                    connection.sendall(b"OK\r\n")
        connection.shutdown(socket.SHUT_WR)
        ignore(connection)

    with scripted(converse, NOT_FOUND) as web:
        assert web("PUT", "/files/x", iter([bytes(200_000)])).status == status


@pytest.mark.parametrize("size", [10, 1_000_000])
@pytest.mark.usefixtures("running_clock")
def test_a_client_that_stops_halfway(size: int) -> None:
    def converse(connection: socket.socket) -> None:
        introduced(connection)
        ignore(connection)

    with scripted(converse, NOT_FOUND, request_progress_timeout_us=100_000) as web, web.connect() as client:
        client.sendall(f"PUT /files/x HTTP/1.1\r\nHost: localhost\r\nContent-Length: {size}\r\n\r\nxyz".encode())
        assert client.recv(1000).startswith(b"HTTP/1.1 408 ")


def test_an_incomplete_content_is_not_taken_for_a_whole_one(caplog: pytest.LogCaptureFixture) -> None:
    with (
        scripted(replying(b"CONTENTS 1 1000000 0 1000000 @0 {}\r\n" + b"x" * 1000), BEGINNING) as web,
        web.connect() as client,
    ):
        client.sendall(b"GET /files/x HTTP/1.1\r\nHost: localhost\r\n\r\n")
        received = b""
        while data := client.recv(100_000):
            received += data
    assert b"content-length: 1000000" in received
    assert len(received) < 3000
    assert [record.exc_info for record in caplog.records if record.exc_info] == []


@pytest.mark.parametrize("refusal", [b"ERR_DENIED sign in first\r\n", NOT_FOUND])
def test_a_range_is_read_again_if_the_file_was_replaced_meanwhile(refusal: bytes) -> None:
    """A public version becomes private when it is replaced."""
    replies = iter([refusal, b"CONTENTS 2 3 0 3 @0 {}\r\nnew\r\n", b"CONTENTS 2 2 0 3\r\new\r\n"])

    def converse(connection: socket.socket) -> None:
        while request := connection.recv(1000):
            connection.sendall(HEALTHY if request == b"status\r\n" else next(replies))

    with scripted(converse, BEGINNING) as web:
        response = web("GET", "/files/x", Range="bytes=1-")
    assert (response.status, response.body) == (206, b"ew")


def test_followers_that_do_not_forward_name_the_leader() -> None:
    """Its HTTP address, not that of its client port, which the line protocol names. It may have joined later."""
    status = b'{"servers": [{"client": "10.0.0.6:8080", "http": "10.0.0.6:8180"}]}'

    def converse(connection: socket.socket) -> None:
        is_status = connection.recv(100, socket.MSG_PEEK).startswith(b"status")
        reply = b"STATUS %d\r\n%b\r\n" % (len(status), status) if is_status else b"ERR_REDIRECT 10.0.0.6:8080\r\n"
        replying(reply)(connection)

    with scripted(converse) as web:
        answer = web("GET", "/files/x%20y?version=5")
        assert (answer.status, answer.headers["location"]) == (307, "http://10.0.0.6:8180/files/x%20y?version=5")
    with scripted(replying(b"ERR_REDIRECT 127.0.0.1:1\r\n")) as web:
        assert web("GET", "/files/x").status == 503


def test_a_file_that_changes_between_the_steps_of_a_request() -> None:
    """A server without a history can't return the version whose conditions were checked."""
    first, gone, second = b"CONTENTS 1 3 0 3\r\none\r\n", b"ERR_GONE 6\r\n", b"CONTENTS 5 3 0 3\r\ntwo\r\n"
    with scripted(replying(gone, second, second), first) as web:
        answer = web("GET", "/files/x", If_None_Match='"0"')
        assert (answer.status, answer.etag, answer.body) == (200, '"5"', b"two")
    info = b'{"name":"x","path":"x","version":5,"size":3,"expires_in":null,"modified":null,"attributes":{}}'
    with scripted(replying(NOT_FOUND), b"INFO %d\r\n%b\r\n" % (len(info), info)) as web:
        answer = web("PUT", "/files/x", b"three", If_Match='"5"')
        assert (answer.status, answer.etag) == (412, None)


@pytest.mark.parametrize("reply", [b"", b"ERR_BUSY 1 5\r\n"])
@pytest.mark.usefixtures("running_clock")
def test_a_watch_ends_if_its_server_cannot_go_on(monkeypatch: pytest.MonkeyPatch, reply: bytes) -> None:
    """Browsers then continue after the last id, if necessary with another server."""
    monkeypatch.setattr("fileserver.gateway.rest.routes.history.KEEP_ALIVE_SECONDS", 0.05)

    def converse(connection: socket.socket) -> None:
        replying(b"WATCH 5\r\n" + reply)(connection)

    with scripted(converse) as web:
        assert web("GET", "/watch").body == b"retry: 1000\nid: 5\n\n"


@pytest.mark.parametrize("reply", [b"", b"ERR_BUSY 1 slow down\r\n", b"ERR_INTERNAL not applied: no leader\r\n"])
def test_an_event_source_is_told_to_retry_instead_of_getting_503(reply: bytes) -> None:
    with scripted(replying(reply)) as web:
        assert web("GET", "/watch").status == 503
        answer = web("GET", "/watch", Accept="text/event-stream")
    assert (answer.status, answer.headers["content-type"]) == (200, "text/event-stream; charset=utf-8")
    assert answer.body.endswith(b"\nretry: 1000\n")


@pytest.mark.usefixtures("running_clock")
def test_a_change_may_overtake_the_reply_to_a_keep_alive(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("fileserver.gateway.rest.routes.history.KEEP_ALIVE_SECONDS", 0.5)
    replies = b"WATCH 5\r\n", b"DATED @1 6 write a 1 0 - 0\r\nPROGRESS 6\r\n", b"OK\r\n"
    scripts = [replying(*replies), replying(b"")]  # After the pause, the server has gone.
    with scripted(lambda connection: scripts.pop(0)(connection)) as web:  # noqa: PLW0108
        body = web("GET", "/watch?pause=1").body
    assert b"id: 6\nevent: write\n" in body
    assert body.endswith(b": paused\n"), "proxies close connections that are silent during a long pause"


def push(connection: socket.socket) -> int:
    """Send until nothing moves for a moment, and return how much was sent."""
    connection.settimeout(0.5)
    sent = 0
    try:
        while sent < LARGE_BYTES:
            sent += connection.send(bytes(1 << 20))
    except TimeoutError:
        pass
    return sent


@pytest.mark.usefixtures("running_clock")
@pytest.mark.linux("TCP_USER_TIMEOUT")
def test_a_client_that_does_not_read_fills_no_memory_and_is_disconnected() -> None:
    sent: list[int] = []

    def converse(connection: socket.socket) -> None:
        _, _, _, count, _ = connection.recv(1000).split()
        connection.sendall(b"CONTENTS 1 %b 0 %d\r\n" % (count, LARGE_BYTES))
        sent.append(push(connection))
        connection.settimeout(20)
        with suppress(ConnectionResetError):
            assert connection.recv(1) == b""
        done.set()

    done = threading.Event()
    beginning = b"CONTENTS 1 1 0 %d @0 {}\r\nx\r\n" % LARGE_BYTES
    with scripted(converse, beginning, request_progress_timeout_us=1_000_000) as web, web.connect() as client:
        client.sendall(b"GET /files/x HTTP/1.1\r\nHost: localhost\r\n\r\n")
        assert done.wait(20)
    assert sent[0] < BUFFERS_BYTES_MAX


def test_a_server_that_does_not_read_stops_the_client() -> None:
    done = threading.Event()

    def converse(connection: socket.socket) -> None:
        introduced(connection)
        done.wait(20)

    with scripted(converse, NOT_FOUND, max_file_bytes=LARGE_BYTES) as web, web.connect() as client:
        client.sendall(f"PUT /files/x HTTP/1.1\r\nHost: localhost\r\nContent-Length: {LARGE_BYTES}\r\n\r\n".encode())
        assert push(client) < BUFFERS_BYTES_MAX
        done.set()


def test_damaged_content_does_not_fail_the_requests_that_share_its_connection() -> None:
    """The server closes the connection after that error."""

    def converse(connection: socket.socket) -> None:
        with connection.makefile("rb") as lines:
            for line in lines:
                if b" damaged " in line:
                    connection.sendall(b"ERR_INTERNAL:content_damaged not applied: damaged\r\n")
                    break
                connection.sendall(b"CONTENTS 1 1 0 1 @0 {}\r\nx\r\n")
        replying()(connection)

    names = [b"damaged", b"good", b"good"] * 10
    with scripted(converse) as web, ExitStack() as stack:
        clients = [stack.enter_context(web.connect()) for _ in names]
        for client, name in zip(clients, names, strict=True):
            client.sendall(b"GET /files/%b HTTP/1.0\r\n\r\n" % name)
        assert [client.recv(12)[-3:] for client in clients] == [b"503", b"200", b"200"] * 10


def test_a_value_over_the_limit_does_not_reach_the_server() -> None:
    """The server would close a connection that the changes of other clients share."""
    with scripted(replying(), max_file_bytes=10) as web:
        answer = web("GET", "/set?key=a&val=01234567890")
    assert (answer.status, answer.json["code"], " 10" in answer.json["detail"]) == (400, "content_too_large", True)


def test_a_key_can_be_sent_again_while_the_cluster_version_is_being_raised() -> None:
    refusal = f"ERR_CMD_ERR:upgrading {Reason.UPGRADING.text(9, 8)}\r\n".encode()
    with scripted(replying(refusal)) as web:
        assert web("DELETE", "/files/a", Idempotency_Key="k").status == 503
