"""What large uploads cost: calls and system calls for each MiB, flushes for each blob, and memory."""

from __future__ import annotations

import asyncio
import socket
import tracemalloc
from collections import Counter
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

from crc32c import crc32c

from fileserver.client import Client
from fileserver.gateway.http.connection import Connection, Shared
from fileserver.gateway.http.ledger import Ledger
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.http.metrics import RequestCounts
from fileserver.host.http.limits import ConnectionLimits
from fileserver.model.content.blobs import BLOB_BYTES_MAX, BlobId
from fileserver.server.blobs.directory import BlobDirectory
from fileserver.testing import cluster
from raftnode.storage.errors import DiskHealth
from raftnode.storage.filesystem import OsFileSystem
from tests.stage6_speed.counting import lines_run
from tests.support import fake_backend
from tests.support.clusters import noise

MIB = 1 << 20
LINES_PER_MIB_MAX = 800
"""About a fifth above today's count."""


def test_the_gateway_takes_what_has_arrived_at_once_and_keeps_none_of_it() -> None:
    sizes = []

    class Api:
        async def handle(self, request: Request) -> Response:
            while piece := await request.receive():
                sizes.append(len(piece))
            return Response(200)

    async def put(client: socket.socket, accepted: socket.socket) -> int:
        """Return how much memory the connection has taken when it is idle again."""
        loop, connection = asyncio.get_running_loop(), Connection(Shared(Api(), limits, RequestCounts("s3"), Ledger()))
        tracemalloc.start()
        try:
            await loop.connect_accepted_socket(lambda: connection, accepted)
            connection.data_received(b"PUT /b/k HTTP/1.1\r\nHost: h\r\nContent-Length: 750000\r\n\r\n")
            for _ in range(3):
                connection.data_received(bytes(250_000))
            assert (await loop.sock_recv(client, 4096)).startswith(b"HTTP/1.1 200")
            return tracemalloc.get_traced_memory()[0]
        finally:
            tracemalloc.stop()
            await connection.shut_down()

    limits = ConnectionLimits()
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.create_connection(listener.getsockname()) as client:
        client.setblocking(False)
        assert asyncio.run(put(client, listener.accept()[0])) < 100_000
    assert sizes == [750_000]


def test_a_server_takes_an_upload_in_few_steps() -> None:
    server, size_bytes, amounts = fake_backend.Server(blob_bytes=BLOB_BYTES_MAX), 16 * MIB, []
    client = fake_backend.Client(server, max_file_bytes=size_bytes)
    client.sends(b"write x %d\r\n" % size_bytes)

    def upload() -> None:
        while left_bytes := size_bytes - sum(amounts):
            amounts.append(min(client.conversation.input.staging.room_bytes, left_bytes))
            client.sends(bytes(amounts[-1]))
            assert not client.conversation.input.is_full, "pausing the socket would take two system calls"
            server.complete_all()

    assert lines_run(upload) / 16 <= LINES_PER_MIB_MAX
    assert len(amounts) <= 20
    client.sends(b"\r\n")
    assert client.takes_all() == b"OK 1\r\n"


def test_many_uploads_receive_no_more_than_their_shares() -> None:
    server = fake_backend.Server()
    clients = [fake_backend.Client(server, max_file_bytes=16 * MIB) for _ in range(512)]
    for client in clients:
        client.sends(b"write x %d\r\n" % (16 * MIB))
    assert sum(client.conversation.input.staging.room_bytes for client in clients) <= 64 * MIB


def test_a_blob_takes_one_flush_of_a_directory(tmp_path: Path) -> None:
    flushes = Counter[Path]()

    class Counting(OsFileSystem):
        def flush_directory(self, path: Path) -> None:
            flushes[path] += 1

    directory = BlobDirectory(Counting(), tmp_path, DiskHealth())
    for number in range(1, 5):
        flushes.clear()
        directory.write(BlobId(number, 1, crc32c(b"x")), [b"x"])
        directory.flush()
        assert (tmp_path in flushes) == (number == 1)
        assert flushes[directory.path] == 1


def test_a_server_caches_no_upload_that_the_gateway_reads_from_disk() -> None:
    content = noise(0, BLOB_BYTES_MAX + 1)
    with cluster(1) as servers, Client(servers.servers) as client:
        address = servers.address(1, "s3")
        client.write("b/k", b"")
        with closing(HTTPConnection(address.host, address.port, timeout=60)) as connection:
            for key, body, cached_bytes in ("large", content, 0), ("medium", content[:MIB], MIB):
                connection.request("PUT", f"/b/{key}", body)
                assert connection.getresponse().read() == b""
                assert client.status()["content"]["cached_bytes"] == cached_bytes
        client.write("b/by the line protocol", content)
        assert client.status()["content"]["cached_bytes"] == MIB + len(content)
        assert client.read("b/large").content == content


def test_a_server_caches_only_the_first_large_file_of_a_transaction() -> None:
    files = {f"photos/{number}": noise(number, MIB) for number in range(3)}
    with cluster(1) as servers, Client(servers.servers) as client:
        with client.transaction() as transaction:
            for name, content in files.items():
                transaction.write(name, content)
        assert client.status()["content"]["cached_bytes"] == MIB
        assert {name: client.read(name).content for name in files} == files
