"""Timeouts limit the time without progress: large files can take longer, and a frozen server is left at once."""

from __future__ import annotations

import io
import socket
import threading
import time
from collections.abc import Callable
from contextlib import suppress

import pytest

from fileserver import client as library
from fileserver.client import Address, Client, File
from fileserver.client.core import retries, stream
from fileserver.protocol.requests import ASK_FOR_CODES
from tests.support.scripted_server import HEALTHY

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("every_kind")]

TIMEOUT_SECONDS = 0.6
LARGE = bytes(range(256)) * (12 << 10)
"""3 MiB: the system's buffers take it at once, although it arrives slowly."""


@pytest.fixture(autouse=True)
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(retries, "PATIENCE_SECONDS", 0.3)


class Server:
    """Serves connections, each in a thread, after its first request, which is for the status."""

    def __init__(self, serve: Callable[[socket.socket], None]) -> None:
        self.is_frozen = False
        """Whether to ignore new connections."""
        self.status = HEALTHY
        self._serve = serve
        self._listener = socket.socket()
        self._listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
        self._listener.bind(("127.0.0.1", 0))
        self._listener.listen()
        self.address = Address("127.0.0.1", self._listener.getsockname()[1])
        self._thread = threading.Thread(target=self._accept)

    def __enter__(self) -> Server:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._thread.join()
        self._listener.close()

    def _accept(self) -> None:
        with suppress(OSError):
            while not self.is_frozen:
                threading.Thread(target=self._answer, args=(self._listener.accept()[0],)).start()

    def _answer(self, connection: socket.socket) -> None:
        with connection:
            if not self.is_frozen and connection.recv(100) == ASK_FOR_CODES + b"status\r\n":
                connection.sendall(self.status)
                self._serve(connection)


def receive_request(connection: socket.socket, size: int, received: bytes = b"", pause: float = 0.0) -> None:
    """Receive a write of this size up to its last line end. A reply before that would violate the protocol."""
    count, tail = len(received), received[-2:]
    while (count < size or tail != b"\r\n") and (piece := connection.recv(1 << 17)):
        count, tail = count + len(piece), (tail + piece)[-2:]
        time.sleep(pause)


def receive_slowly(connection: socket.socket) -> None:
    receive_request(connection, len(LARGE), pause=0.05)
    connection.sendall(b"OK 8\r\n")
    connection.recv(1)


def send_slowly(connection: socket.socket) -> None:
    connection.recv(100)
    connection.sendall(b"CONTENTS 8 %d 0\r\n" % len(LARGE))
    for start in range(0, len(LARGE), 1 << 17):
        connection.sendall(LARGE[start : start + (1 << 17)])
        time.sleep(0.05)
    connection.sendall(b"\r\n")
    connection.recv(1)


def client_of(*servers: Server) -> Client:
    return Client([server.address for server in servers], timeout_seconds=TIMEOUT_SECONDS)


def test_a_large_file_can_take_longer_than_the_timeout_to_arrive() -> None:
    with Server(receive_slowly) as address, client_of(address) as client:
        started_at = time.monotonic()
        assert client.write("a", LARGE) == 8
        assert time.monotonic() - started_at > TIMEOUT_SECONDS


def test_a_large_file_can_take_longer_than_the_timeout_to_be_read() -> None:
    with Server(send_slowly) as address, client_of(address) as client:
        assert client.read("a") == File(8, len(LARGE), 0, LARGE)


def test_a_server_that_stops_receiving_is_left() -> None:
    is_over = threading.Event()

    def freeze(connection: socket.socket) -> None:
        connection.recv(1 << 16)
        is_over.wait()

    with Server(freeze) as frozen, Server(receive_slowly) as address, client_of(frozen, address) as client:
        assert client.write("a", LARGE) == 8
        is_over.set()


@pytest.mark.parametrize("is_streamed", [True, False])
def test_a_server_may_pause_in_a_long_transfer(is_streamed: bool) -> None:
    """Its disk may be slow. Beginning again would take longer than waiting."""
    requests = []

    def pause_late(connection: socket.socket) -> None:
        requests.append(connection.recv(100))
        connection.sendall(b"CONTENTS 8 %d 0\r\n" % len(LARGE))
        for start in range(0, len(LARGE), 1 << 17):
            time.sleep(0.05 if start + (1 << 17) < len(LARGE) else 0.4)
            connection.sendall(LARGE[start : start + (1 << 17)])
        connection.sendall(b"\r\n")
        connection.recv(1)

    with Server(pause_late) as server, Client([server.address]) as client:
        target = io.BytesIO()
        if is_streamed:
            client.read_into("a", target)
        else:
            target.write(client.read("a").content)
    assert len(requests) == 1
    assert target.getvalue() == LARGE


def test_a_server_that_freezes_before_it_replies_is_left() -> None:
    """It may need minutes for a large file, so the client asks on another connection whether it still works."""
    is_over = threading.Event()

    def freeze(connection: socket.socket) -> None:
        receive_request(connection, len(LARGE))
        frozen.is_frozen = True
        is_over.wait()

    with (
        Server(freeze) as frozen,
        Server(receive_slowly) as other,
        Client([frozen.address, other.address], timeout_seconds=30) as client,
    ):
        started_at = time.monotonic()
        try:
            assert client.write("a", LARGE) == 8
        finally:
            is_over.set()
        assert time.monotonic() - started_at < 10, "long before the timeout"


@pytest.mark.parametrize("copies", [1, 10], ids=["in the system's buffers", "still being sent"])
def test_a_busy_server_that_answers_other_connections_may_pause_reading(copies: int) -> None:
    attempts = []

    def pause(connection: socket.socket) -> None:
        if received := connection.recv(1 << 17):  # Otherwise this connection was only for the status.
            attempts.append(received)
            time.sleep(1.5)
            receive_request(connection, copies * len(LARGE), received)
            connection.sendall(b"OK 8\r\n")
            connection.recv(1 << 20)

    with Server(pause) as server, library.Client([server.address], timeout_seconds=20) as client:
        assert client.write("a", LARGE * copies) == 8
    assert len(attempts) == 1


def test_a_server_that_fails_after_the_timeout_can_be_replaced() -> None:
    """The timeout doesn't run while the content flows."""

    def fail_late(connection: socket.socket) -> None:
        for _ in range(20):
            connection.recv(1 << 17)
            time.sleep(0.05)

    with Server(fail_late) as failing, Server(receive_slowly) as address, client_of(failing, address) as client:
        assert client.write("a", LARGE) == 8


def test_a_file_that_never_gets_through_is_given_up() -> None:
    def fail(connection: socket.socket) -> None:
        connection.recv(1 << 17)

    with Server(fail) as address, client_of(address) as client, pytest.raises(library.NotAppliedError):
        client.write("a", LARGE * 10)  # If the system's buffers took all of it, the outcome would be unknown.


@pytest.mark.parametrize("size", [200_000, len(LARGE)])
def test_content_is_not_resent_while_a_working_server_replicates_it(size: int) -> None:
    attempts = []

    def replicate_slowly(connection: socket.socket) -> None:
        if received := connection.recv(1 << 17):
            attempts.append(received)
            receive_request(connection, size, received)
            time.sleep(2 * TIMEOUT_SECONDS)
            connection.sendall(b"OK 8\r\n")
            connection.recv(1)

    with Server(replicate_slowly) as server, client_of(server) as client:
        assert client.write("a", LARGE[:size]) == 8
    assert len(attempts) == 1


def status_with_backlog() -> bytes:
    fields = b'{"leader": 1, "content": {"replicating_bytes": 30000000}}'
    return b"STATUS %d\r\n%s\r\n" % (len(fields), fields)


@pytest.mark.parametrize("size", [200_000, 4 * len(LARGE)], ids=["in the system's buffers", "still being sent"])
def test_an_upload_waits_behind_those_of_other_clients(size: int) -> None:
    attempts = []

    def serve_others_first(connection: socket.socket) -> None:
        if received := connection.recv(100):
            attempts.append(received)
            time.sleep(2 * TIMEOUT_SECONDS)
            receive_request(connection, size, received)
            connection.sendall(b"OK 8\r\n")
            connection.recv(1)

    with Server(serve_others_first) as server, client_of(server) as client:
        server.status = status_with_backlog()
        assert client.write("a", bytes(size)) == 8
    assert len(attempts) == 1


def test_a_stuck_upload_is_given_up_once_the_backlog_is_gone(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stream, "STALL_SECONDS", 0.3)
    is_over = threading.Event()

    def never_read(connection: socket.socket) -> None:
        if connection.recv(100):
            time.sleep(TIMEOUT_SECONDS)
            server.status = HEALTHY
            is_over.wait()

    with Server(never_read) as server, client_of(server) as client:
        server.status = status_with_backlog()
        try:
            with pytest.raises(library.NotAppliedError):
                client.write("a", LARGE * 4)
        finally:
            is_over.set()
