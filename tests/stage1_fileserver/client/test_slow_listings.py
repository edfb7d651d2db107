"""A server with many files gets more time for a whole listing."""

import time
from socketserver import StreamRequestHandler, ThreadingTCPServer
from threading import Thread

import pytest

from fileserver.client import Client
from fileserver.client.session import run
from fileserver.model.queries import ListFiles

pytestmark = pytest.mark.slow

TIMEOUT_SECONDS = 1.0
STATUS = b'{"files": 1000000}'


class SlowLister(StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            if line.startswith(b"status"):
                self.wfile.write(b"STATUS %d\r\n%b\r\n" % (len(STATUS), STATUS))
            else:
                time.sleep(2.5 * TIMEOUT_SECONDS)
                self.wfile.write(b"LIST 8\r\na 1 0 0\n\r\n")


def test_a_listing_may_outlast_the_timeout():
    with ThreadingTCPServer(("127.0.0.1", 0), SlowLister) as server:
        Thread(target=server.serve_forever).start()
        try:
            with Client(f"127.0.0.1:{server.server_address[1]}", timeout_seconds=TIMEOUT_SECONDS) as client:
                assert len(client.list()) == 1
                with run(client.session.download(ListFiles(b""))) as listing:
                    assert len(listing.item.files) == 1
        finally:
            server.shutdown()
