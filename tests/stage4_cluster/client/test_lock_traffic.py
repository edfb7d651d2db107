"""Waiters and observers don't download the files next to their lock, or a large file in its place."""

import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from itertools import islice

import pytest

from fileserver import testing
from fileserver.client import Address, BadRequestError, Client, Leader
from tests.stage4_cluster.client.test_locks import LONG, lined_up, name, taker  # noqa: F401 - `name` is a fixture

# The tests use the imported fixture.
# ruff: noqa: F811

LARGE = bytes(2 << 20)


class Relay:
    """Leads to a server, and counts the bytes of its replies."""

    def __init__(self, server):
        self.received_bytes = 0
        self._server = server
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = Address(*self._listener.getsockname())
        self._thread = threading.Thread(target=self._accept)
        self._thread.start()

    def close(self):
        self._listener.shutdown(socket.SHUT_RDWR)
        self._thread.join()
        self._listener.close()

    def _accept(self):
        with ExitStack() as sockets, ThreadPoolExecutor(50) as threads, suppress(OSError):
            while True:
                near = sockets.enter_context(self._listener.accept()[0])
                far = sockets.enter_context(socket.create_connection((self._server.host, self._server.port)))
                threads.submit(self._pump, near, far, is_reply=False)
                threads.submit(self._pump, far, near, is_reply=True)

    def _pump(self, source, target, is_reply):
        with suppress(OSError):
            while data := source.recv(65536):
                self.received_bytes += is_reply * len(data)
                target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


@pytest.fixture(scope="module")
def cluster():
    with testing.cluster() as running:
        yield running


@pytest.fixture
def plain(cluster):
    with Client(cluster.servers) as client:
        yield client


@pytest.fixture
def frugal(cluster):
    """A client that must receive much less than one large file."""
    relay = Relay(cluster.address())
    try:
        with Client(relay.address) as client:
            yield client
    finally:
        relay.close()
    assert relay.received_bytes < len(LARGE) / 4


def test_a_waiter_receives_no_content_of_longer_names(plain, frugal, name):
    with plain.lock(name), lined_up(plain, name, [taker(frugal, name)]) as (future,):
        versions = [plain.write(f"{name}s/{number}", LARGE) for number in range(3)]
    assert future.result(60) > max(versions)


def test_an_observer_receives_only_the_values_of_leaders(plain, frugal, name):
    with frugal.watch_leader(name) as leaders:
        plain.write(f"{name}s/large", LARGE)
        with plain.election(name, "anna") as term:
            pass
        assert [*islice(leaders, 3)] == [None, Leader(b"anna", term.version), None]


def test_a_large_file_is_not_downloaded_to_find_that_it_is_no_lock(plain, frugal, name):
    plain.write(name, LARGE)
    for use in taker(frugal, name), lambda: frugal.leader(name), lambda: frugal.watch_leader(name):
        with pytest.raises(BadRequestError, match="never expires"):
            use()


def test_a_long_value_is_returned_whole(plain, name):
    with plain.election(name, LARGE, lease_seconds=LONG) as term:
        assert plain.leader(name) == Leader(LARGE, term.version)
