"""Large puts that overlap, stall or break off don't affect each other's bytes."""

import hashlib
import socket
from contextlib import ExitStack
from http.client import HTTPResponse

import pytest

from fileserver.client import Client
from tests.support.clusters import noise
from tests.support.s3.open_server import files as files  # noqa: PLC0414 - a fixture
from tests.support.s3.open_server import server as server  # noqa: PLC0414 - a fixture
from tests.support.s3.raw_requests import begin

pytestmark = pytest.mark.full

SIZE = (5 << 20) + 7
STEP = 700_001


def test_a_client_that_stops_midway_leaves_its_bytes_in_no_object(server, files: Client):
    contents = {key: noise(number, SIZE) for number, key in enumerate(("k", "one", "other"))}
    with ExitStack() as stack:
        sockets = {
            key: stack.enter_context(begin(server, f"PUT /b/{key}", f"Content-Length: {SIZE}")) for key in contents
        }
        for start in range(0, SIZE, STEP):
            for key, each in sockets.items():
                if key != "k" or start < 7 * STEP:
                    each.sendall(contents[key][start : start + STEP])
        broken = sockets.pop("k")
        broken.shutdown(socket.SHUT_WR)
        assert broken.recv(4096).startswith(b"HTTP/1.1 400")
        for key, each in sockets.items():
            with HTTPResponse(each) as response:
                response.begin()
                assert response.headers["ETag"] == f'"{hashlib.md5(contents[key]).hexdigest()}"'
            assert files.read(f"b/{key}").content == contents[key]
    assert files.read("b/k").content == b"old"


def test_requests_that_arrive_with_the_end_of_large_content_are_executed(server, files: Client):
    address, sizes = server.address(), (SIZE, 200_000, 3, 1 << 20)
    sent = b"".join(b"write b/%d %d\r\n%b\r\n" % (size, size, noise(size, size)) for size in sizes)
    with socket.create_connection((address.host, address.port), 60) as client, client.makefile("rb") as replies:
        client.sendall(sent)
        assert [replies.readline()[:3] for _ in sizes] == [b"OK "] * len(sizes)
    assert all(files.read(f"b/{size}").content == noise(size, size) for size in sizes)
