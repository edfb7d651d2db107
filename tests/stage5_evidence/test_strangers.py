"""Thousands of slow and oversized requests without credentials, on every port of a server with 512 MiB."""

from __future__ import annotations

import json
import re
import resource
import socket
import ssl
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPSConnection
from itertools import cycle, islice
from pathlib import Path
from threading import Event

import pytest

from fileserver.server.frontends.limits import raise_open_files_limit
from tests.support.mounts import until
from tests.support.prepared_servers import Site
from tests.support.s3_clients import s3_client

pytestmark = [pytest.mark.linux("prlimit"), pytest.mark.timeout(600)]

MIB = 1 << 20
CAP_BYTES = 512 * MIB
SERVER_BUDGET_BYTES = 128 * MIB
"""For 1,024 handshakes, and for as many connections that follow them."""
GATEWAY_BUDGET_BYTES = 128 * MIB
CONNECTIONS_PER_PORT = 1000
THREADS_PER_PORT = 8
OFFSETS = {"client": 0, "http": 100, "memcached": 200, "s3": 300, "peer": 1000}
PART = bytes(120_000)
HOST = b" HTTP/1.1\r\nHost: 127.0.0.1\r\n"
IN_HTTP = (
    b"PUT /b/a" + HOST + b"Cookie: " + b"x" * 60_000,
    b"PUT /b/a" + HOST + b"a:\r\n" * 15_000,
    b"",
)
REQUESTS = {
    "client": (
        b"write a 130000\r\n" + PART,
        b"write a 100000000\r\n" + PART * 2,
        b"write a 1\r\nx\r\n" * 100,
        b"begin\r\n" + b"write a 30000\r\n%b\r\n" % bytes(30_000) * 2,
        b"auth admin wrong\r\n" + b"write a 120000\r\n%b\r\n" % PART * 2,
        b"",
    ),
    "memcached": (
        b"set a 0 0 130000\r\n" + PART,
        b"set a 0 0 100000000\r\n" + PART * 2,
        b"delete a\r\n" * 100,
        b"get " + b"a " * 60_000,
        b"",
    ),
    "http": (
        b"POST /transaction" + HOST + b"Content-Length: 130000\r\n\r\n" + PART,
        b"POST /transaction" + HOST + b"Content-Length: 30000000\r\n\r\n" + PART * 3,
        b"PUT /files/a" + HOST + b"Content-Length: 1\r\n\r\nx",
        b"DELETE /files/a" + HOST + b"Idempotency-Key: 1\r\nContent-Length: 8000000\r\n\r\n" + PART,
        b"PUT /files/a" + HOST + b"Authorization: Bearer admin.wrong\r\nContent-Length: 8000000\r\n\r\n" + PART * 3,
        b"POST /session" + HOST + b"Content-Length: 4000\r\n\r\n{",
        *IN_HTTP,
    ),
    "s3": (
        b"PUT /b/a" + HOST + b"Content-Length: 130000\r\n\r\n" + PART,
        b"PUT /b/a" + HOST + b"Content-Length: 100000000\r\n\r\n" + PART * 3,
        b"PUT /b/a" + HOST + b"Content-Length: 1\r\n\r\nx",
        b"POST /b?delete" + HOST + b"Transfer-Encoding: chunked\r\n\r\n100000\r\n" + PART,
        b"POST /b" + HOST + b"Content-Type: multipart/form-data; boundary=b\r\nContent-Length: 9000000\r\n\r\n--b",
        *IN_HTTP,
    ),
    "peer": (None,),  # Nobody gets further without a certificate.
}


def memory_bytes(pid: int, field: str) -> int:
    return int(re.search(rf"{field}:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) << 10


def children_of(pid: int) -> list[int]:
    return [int(child) for each in Path(f"/proc/{pid}/task").glob("*/children") for child in each.read_text().split()]


def client_hello(tls: ssl.SSLContext) -> bytes:
    outgoing = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        tls.wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="127.0.0.1").do_handshake()
    return outgoing.read()


def open_crowd(port: int, requests: list[bytes | None], tls: ssl.SSLContext, sockets: ExitStack) -> int:
    """Send each request on a connection that stays open. Return how many got through their handshake."""
    hello = client_hello(tls)
    count = 0
    for request in requests:
        client = sockets.enter_context(socket.create_connection(("127.0.0.1", port), 60))
        with suppress(OSError):
            if request is None:  # This one stops in the middle of its handshake.
                client.sendall(hello)
                continue
            encrypted = sockets.enter_context(tls.wrap_socket(client, server_hostname="127.0.0.1"))
            count += 1
            encrypted.settimeout(0.02)
            encrypted.sendall(request)
    return count


@contextmanager
def repeating(*checks: Callable[[], None]) -> Iterator[None]:
    """Run the checks again and again during a ``with`` block, and raise their first failure."""
    is_over = Event()

    def repeat() -> None:
        while not is_over.wait(0.05):
            for check in checks:
                check()

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(repeat)
        try:
            yield
        finally:
            is_over.set()
        running.result()


def test_strangers_cost_only_their_budget(tmp_path: Path) -> None:
    if raise_open_files_limit() < 2 * len(OFFSETS) * CONNECTIONS_PER_PORT:
        pytest.skip("the limit on open files is too low")
    with Site(tmp_path) as site, ExitStack() as sockets:
        machine = site.found()
        ports = {name: machine.port + offset for name, offset in OFFSETS.items()}
        (entry,) = json.loads((machine.directory / "cluster.json").read_text())["servers"]
        machine.configure(servers=[entry | {name: f"127.0.0.1:{ports[name]}" for name in ("memcached", "s3")}])
        machine.start(prefix=("prlimit", f"--data={CAP_BYTES}"))
        tls = ssl.create_default_context(cafile=site.tls.ca)
        admin = sockets.enter_context(site.admin(machine))
        s3 = sockets.enter_context(s3_client(ports["s3"], "admin", admin.users.new_key("admin"), site.tls.ca))

        def ask_http(method: str, body: bytes | None = None) -> tuple[int, bytes]:
            with closing(HTTPSConnection("127.0.0.1", ports["http"], context=tls, timeout=60)) as connection:
                connection.request(method, "/files/b/a", body, {"Authorization": f"Bearer admin.{site.admin_token}"})
                response = connection.getresponse()
                return response.status, response.read()

        def ask(port: str, requests: bytes) -> bytes:
            plain = socket.create_connection(("127.0.0.1", ports[port]), 60)
            with tls.wrap_socket(plain, server_hostname="127.0.0.1") as client, client.makefile("rb") as replies:
                client.sendall(requests + b"quit\r\n")
                return replies.read()

        def read() -> None:
            """Sign in anew through every port."""
            credentials = f"admin {site.admin_token}".encode()
            assert ask("client", b"auth %b\r\nread b/a\r\n" % credentials).endswith(b"\r\nx\r\nOK\r\n")
            sign_in = b"set user 0 0 %d\r\n%b\r\n" % (len(credentials), credentials)
            assert ask("memcached", sign_in + b"get b/a\r\n").endswith(b"\r\nx\r\nEND\r\n")
            assert ask_http("GET") == (200, b"x")
            assert s3.get_object(Bucket="b", Key="a")["Body"].read() == b"x"

        def write() -> None:
            assert ask_http("PUT", b"x")[0] in (200, 201)
            s3.put_object(Bucket="b", Key="large", Body=bytes(300_000))
            admin.write("large", bytes(300_000))

        def crowd_every_port(size: int) -> None:
            counts = {}
            with ThreadPoolExecutor(THREADS_PER_PORT * len(ports)) as pool:
                for name, port in ports.items():
                    share = [*islice(cycle((*REQUESTS[name], None)), size // THREADS_PER_PORT)]
                    counts[name] = [pool.submit(open_crowd, port, share, tls, sockets) for _ in range(THREADS_PER_PORT)]
            for name in ports.keys() - {"peer"}:
                assert sum(each.result() for each in counts[name]) > size // 2

        def log_index() -> int:
            return machine.status()["commit_index"]

        def are_uses_recorded() -> bool:
            """The first use of each secret adds an entry to the log."""
            user = json.loads(site.fs(machine, "users", "--json").stdout)
            return bool(user["token_used"] and user["key_used"])

        write()
        read()
        until(are_uses_recorded, 60)
        server = machine.process.pid
        (gateway,) = children_of(server)
        assert resource.prlimit(gateway, resource.RLIMIT_DATA)[0] == CAP_BYTES
        before = {pid: memory_bytes(pid, "VmRSS") for pid in (server, gateway)}
        index = log_index()

        with repeating(read):
            crowd_every_port(CONNECTIONS_PER_PORT)
        assert log_index() == index
        with repeating(read, write):
            crowd_every_port(CONNECTIONS_PER_PORT // 4)

        assert children_of(server) == [gateway]
        growth = {pid: memory_bytes(pid, "VmHWM") - size for pid, size in before.items()}
        assert growth[server] <= SERVER_BUDGET_BYTES
        assert growth[gateway] <= GATEWAY_BUDGET_BYTES
        until(lambda: len([*Path(f"/proc/{server}/fd").iterdir()]) < 200, 60)
