"""Runs the HTTP application next to a server of the line protocol, and sends requests to it."""

from __future__ import annotations

import asyncio
import json
import os
import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

import attrs
import uvloop

from fileserver.config import Address, ClusterConfig, ServerConfig
from fileserver.gateway.asyncio_channel import open_channel
from fileserver.gateway.http.connection import Shared
from fileserver.gateway.http.guard import Guard
from fileserver.gateway.http.ledger import Ledger
from fileserver.gateway.http.metrics import RequestCounts
from fileserver.gateway.http.port import serve_port
from fileserver.gateway.rest.app import RestApi, rest_upstreams
from fileserver.host.http.limits import ConnectionLimits
from fileserver.host.http.origins import Origins
from fileserver.model.access.token_hashes import hash_token
from fileserver.model.names import name_of
from tests.support.forks import FORKED
from tests.support.processes import Process

ROOT: Final = Path(__file__).resolve().parent.parent.parent
MAX_FILE_BYTES: Final = 3 << 20


@attrs.frozen
class Answer:
    """A response."""

    status: int
    headers: Mapping[str, str]
    """Their names are in lower case."""
    body: bytes

    @property
    def etag(self) -> str | None:
        return self.headers.get("etag")

    @property
    def json(self) -> Any:
        return json.loads(self.body)


@attrs.frozen
class Web:
    """Sends requests to an HTTP port."""

    port: int
    client_port: int
    """That of the server behind it, for the line protocol."""

    def __call__(self, method: str, path: str, body: Any = None, **headers: str) -> Answer:
        """Send a request. Underscores in the names of headers stand for hyphens."""
        connection = HTTPConnection("127.0.0.1", self.port, timeout=30)
        try:
            fields = {name.replace("_", "-"): value for name, value in headers.items()}
            connection.request(method, path, body, fields)
            response = connection.getresponse()
            return Answer(
                response.status, {name.lower(): value for name, value in response.getheaders()}, response.read()
            )
        finally:
            connection.close()

    def write(self, *paths: str) -> None:
        """Create empty files through the line protocol."""
        with socket.create_connection(("127.0.0.1", self.client_port), timeout=30) as client:
            client.sendall(b"".join(b"write %b 0\r\n\r\n" % name_of(path.encode()) for path in paths) + b"quit\r\n")
            assert b"ERR" not in b"".join(iter(lambda: client.recv(65536), b""))

    def paths(self, prefix: str) -> list[str]:
        """Return the paths with a prefix, without it."""
        return [file["path"][len(prefix) :] for file in self("GET", f"/files?prefix={quote(prefix)}").json["files"]]

    def connect(self) -> socket.socket:
        """Return a bare connection, for requests that no proper client sends."""
        return socket.create_connection(("127.0.0.1", self.port), timeout=30)


@contextmanager
def alone() -> Iterator[int]:
    """Run a server with an empty store, and yield its client port."""
    command = [sys.executable, "-m", "tests.support.relayed_server", str(MAX_FILE_BYTES)]
    with Process(command, cwd=ROOT, env=os.environ | FORKED, stdout=subprocess.PIPE, text=True) as server:
        assert server.stdout is not None
        try:
            yield int(server.stdout.readline())
        finally:
            server.terminate()


@contextmanager
def web_next_to(client_port: int, *, is_open: bool = False, **settings: Any) -> Iterator[Web]:
    """Serve HTTP for a server. If that ``is_open`` to everybody, the gateway never asks whether a sender may write."""
    address = Address("127.0.0.1", client_port)
    servers = (ServerConfig(1, address, Address("127.0.0.1", 1), Address("127.0.0.1", 2)),)
    config = ClusterConfig(cluster="alone", servers=servers, **{"max_file_bytes": MAX_FILE_BYTES, **settings})
    upstreams = rest_upstreams(config, lambda *_: open_channel("127.0.0.1", client_port))
    guard = Guard(Origins(config), upstreams.status)
    generation = 0 if is_open else None
    # Stage 4 tests probes.
    api = RestApi(config, 1, upstreams, guard, probe=None, access_generation=lambda: generation)
    with serving(api, ConnectionLimits.of(config), 1, upstreams.close) as (port, _):
        yield Web(port, client_port)


@contextmanager
def serving(
    api, limits, last_seconds, close=lambda: None, tls=None, **shared
) -> Iterator[tuple[int, Callable[[], object]]]:
    """Serve an API in a thread. Yield its port, and a function that stops it. ``close`` is called in its loop."""
    loop, stop = uvloop.new_event_loop(), asyncio.Event()

    async def serve():
        port = Shared(api, limits, RequestCounts("HTTP"), Ledger(), **shared)
        await serve_port(port, tls, [listener], stop, last_seconds)
        close()

    def run():
        with asyncio.Runner(loop_factory=lambda: loop) as runner:
            runner.run(serve())

    with socket.create_server(("127.0.0.1", 0)) as listener:
        port, thread = listener.getsockname()[1], threading.Thread(target=run)
        thread.start()
        try:
            yield port, lambda: loop.call_soon_threadsafe(stop.set)
        finally:
            with suppress(RuntimeError):  # The test has stopped it.
                loop.call_soon_threadsafe(stop.set)
            thread.join()


def web_with_users() -> Iterator[Web]:
    """Yield a server with the admin root, and anna, who may read ``conf/`` and write ``conf/anna``."""
    with alone() as client_port, web_next_to(client_port) as web:
        commands = []
        for user, permissions in ((b"root", b"admin"), (b"anna", b"read conf/\nwrite conf/anna")):
            settings = b"%b\ntoken salt %b" % (permissions, hash_token(b"salt", b"secret"))
            commands.append(b"add-user %b %d\r\n%b\r\nauth root secret\r\n" % (user, len(settings), settings))
        with socket.create_connection(("127.0.0.1", client_port)) as admin:
            admin.sendall(
                b"".join(commands) + b"write conf/a 1\r\nx\r\nwrite other 1\r\nx\r\nremove-user anyone\r\nquit\r\n"
            )
            while received := admin.recv(1000):
                assert b"ERR" not in received
        yield web
