"""How a real server's HTTPS connections begin and end, and records that arrive at awkward moments."""

import re
import socket
import ssl
from contextlib import closing, suppress
from random import Random
from uuid import uuid4

import pytest

from tests.support.prepared_servers import Site
from tests.support.s3.public_bucket import PublicBucket, status_on

CONTENT = Random(0).randbytes(3_000_000)
RECORD_BYTES = 16_384
CLOSE = "Connection: close"


class Peer:
    """A TLS client that sends its records only when told to, and tells close_notify from a cut connection."""

    def __init__(self, bucket):
        self.socket = bucket.connect_tcp()
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = bucket.context.wrap_bio(self._incoming, self._outgoing, server_hostname="127.0.0.1")
        self._complete(self._tls.do_handshake)

    def records(self, data=b""):
        """Encrypt data, and return all that is unsent. In TLS 1.3, that begins with the end of the handshake."""
        if data:
            self._tls.write(data)
        return self._outgoing.read()

    def send(self, data):
        self.socket.sendall(self.records(data))

    def close_notify(self):
        """Return the alert that ends the client's output."""
        with suppress(ssl.SSLWantReadError):
            self._tls.unwrap()
        return self.records()

    def read_to_close_notify(self):
        """Return the rest of the server's output. Raises SSLError if it ends in another way."""
        received = bytearray()
        with suppress(ssl.SSLZeroReturnError):
            while piece := self._complete(lambda: self._tls.read(RECORD_BYTES)):
                received += piece
        return bytes(received)

    def wait_for_disconnect(self):
        with suppress(ConnectionResetError):
            while self.socket.recv(RECORD_BYTES):
                pass

    def close(self):
        self.socket.close()

    def _complete(self, operation):
        while True:
            with suppress(ssl.SSLWantReadError):
                return operation()
            if unsent := self.records():
                self.socket.sendall(unsent)
            if received := self.socket.recv(RECORD_BYTES):
                self._incoming.write(received)
            else:
                self._incoming.write_eof()


@pytest.fixture(scope="module")
def lasting_bucket(tmp_path_factory):
    with Site(tmp_path_factory.mktemp("site")) as site:
        site.found().start()
        bucket = PublicBucket(site)
        bucket.store("small", b"hello")
        bucket.store("large", CONTENT)
        yield bucket


@pytest.fixture(params=[ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3], ids=lambda version: version.name)
def bucket(lasting_bucket, request):
    lasting_bucket.context.maximum_version = request.param
    lasting_bucket.context.options &= ~ssl.OP_IGNORE_UNEXPECTED_EOF
    return lasting_bucket


@pytest.fixture
def peer(bucket):
    with closing(Peer(bucket)) as connected:
        yield connected


@pytest.fixture
def key():
    return uuid4().hex


def statuses(output):
    return [int(status) for status in re.findall(rb"HTTP/1\.1 (\d{3}) ", output)]


@pytest.mark.parametrize(("name", "content"), [("small", b"hello"), ("large", CONTENT)], ids=["small", "large"])
def test_the_last_response_is_complete_and_ends_with_close_notify(bucket, peer, name, content):
    peer.send(bucket.get(name, CLOSE))
    assert peer.read_to_close_notify().endswith(b"\r\n\r\n" + content)


def test_a_request_after_the_last_one_does_not_truncate_the_response(bucket, peer):
    # Closing a socket with unread input resets the connection, which discards the output that is still on its way.
    peer.send(bucket.get("large", CLOSE))
    peer.socket.recv(1, socket.MSG_PEEK)
    peer.send(bucket.get("small"))
    assert peer.read_to_close_notify().endswith(b"\r\n\r\n" + CONTENT)


def test_close_notify_is_answered_with_close_notify(bucket):
    # Clients such as asyncio wait for the answer, for half a minute.
    with bucket.connect() as connection:
        connection.sendall(bucket.get("small"))
        assert status_on(connection) == 200
        assert connection.unwrap().recv(1) == b""


@pytest.mark.parametrize("size_bytes", [100, 100_000, len(CONTENT)])
@pytest.mark.parametrize("ending", ["close_notify", "no alert", "half a record", "corrupt record"])
def test_a_truncated_upload_leaves_the_old_content(bucket, peer, key, size_bytes, ending):
    bucket.store(key, b"old")
    peer.send(bucket.put(key, size_bytes) + CONTENT[: size_bytes - 10])
    if ending == "close_notify":
        peer.socket.sendall(peer.close_notify())
    elif ending == "half a record":
        peer.socket.sendall(peer.records(bytes(10))[:-1])
    elif ending == "corrupt record":
        record = bytearray(peer.records(bytes(10)))
        record[-1] ^= 1
        peer.socket.sendall(record)
    if ending in {"no alert", "half a record"}:
        peer.socket.shutdown(socket.SHUT_WR)
    peer.socket.settimeout(30)  # The server must not need its timeout for silent clients.
    peer.wait_for_disconnect()
    assert bucket.read(key) == b"old"


def test_a_request_may_arrive_one_byte_at_a_time(bucket, peer, key):
    peer.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    request = bucket.put(key, 5, CLOSE) + b"hello"
    for byte in b"".join(peer.records(request[start : start + 50]) for start in range(0, len(request), 50)):
        peer.socket.sendall(bytes([byte]))
    assert statuses(peer.read_to_close_notify()) == [200]
    assert bucket.read(key) == b"hello"


@pytest.mark.parametrize("records", [1, 2, 3, 8, 9, 33])
@pytest.mark.parametrize("excess_bytes", [-1, 0, 1])
def test_requests_behind_an_upload_are_served_without_further_input(bucket, peer, key, records, excess_bytes):
    # When a server resumes reading, the rest may be in its TLS buffers already, and the socket never wakes it again.
    total_bytes = records * RECORD_BYTES + excess_bytes
    content = CONTENT[: total_bytes - len(bucket.put(key, total_bytes - 1000))]
    peer.send(bucket.put(key, len(content)) + content + bucket.get("small") + bucket.get(key, CLOSE))
    output = peer.read_to_close_notify()
    assert statuses(output) == [200, 200, 200]
    assert output.endswith(b"\r\n\r\n" + content)


def test_a_client_that_sends_its_whole_body_first_can_read_the_refusal(bucket, peer, key):
    peer.send(bucket.head("PUT", f"/pub/{key}", "Content-Length: 100000", CLOSE) + CONTENT[:100_000])
    output = peer.read_to_close_notify()
    assert statuses(output) == [403]
    assert output.rstrip().endswith(b"</Error>")


def test_plain_http_is_disconnected_and_gets_no_content(bucket):
    with bucket.connect_tcp() as connection, connection.makefile("rb") as output:
        connection.sendall(bucket.head("GET", "/pub/small"))
        with suppress(ConnectionResetError):
            assert b"hello" not in output.read()
    assert bucket.read("small") == b"hello"
