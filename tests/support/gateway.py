"""Runs the HTTP application next to a server of the line protocol, and sends requests to it."""

from __future__ import annotations

import json
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

import attrs

from fileserver.config import Address, ClusterConfig, ServerConfig
from fileserver.gateway.asyncio_channel import AsyncioChannel, open_channel
from fileserver.gateway.line_client import Requester
from fileserver.gateway.rest.app import make_app
from fileserver.gateway.serving import make_server
from fileserver.host.http_limits import ConnectionLimits
from fileserver.model.names import name_of
from tests.support.processes import Process

ROOT: Final = Path(__file__).resolve().parent.parent.parent
MAX_FILE_BYTES: Final = 3 << 20
_ALONE: Final = f"""
from functools import partial
import trio
from fileserver.server.frontends.limits import Limits
from fileserver.server.alone import serve_alone

async def main():
    async with trio.open_nursery() as nursery:
        limits = Limits(max_file_bytes={MAX_FILE_BYTES})
        print(await nursery.start(partial(serve_alone, port=0, limits=limits)), flush=True)

trio.run(main)
"""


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


class NoProbes:
    """Stands in for the server process, which answers probes. They have tests of their own."""

    def routes(self) -> list[Any]:
        return []


@contextmanager
def alone() -> Iterator[int]:
    """Run a server with an empty store, and yield its client port."""
    with Process([sys.executable, "-c", _ALONE], cwd=ROOT, stdout=subprocess.PIPE, text=True) as server:
        assert server.stdout is not None
        try:
            yield int(server.stdout.readline())
        finally:
            server.terminate()


@contextmanager
def web_next_to(client_port: int, **settings: Any) -> Iterator[Web]:
    """Serve HTTP for a server."""
    address = Address("127.0.0.1", client_port)
    servers = (ServerConfig(1, address, Address("127.0.0.1", 1), Address("127.0.0.1", 2)),)
    config = ClusterConfig(cluster="alone", servers=servers, **{"max_file_bytes": MAX_FILE_BYTES, **settings})
    with socket.create_server(("127.0.0.1", 0)) as listener:

        async def connect(_: Requester) -> AsyncioChannel:
            return await open_channel("127.0.0.1", client_port)

        app = make_app(config, 1, NoProbes(), connect)  # type: ignore[arg-type]
        server = make_server(app, ConnectionLimits.of(config))
        thread = threading.Thread(target=server.run, args=([listener],))
        thread.start()
        try:
            yield Web(listener.getsockname()[1], client_port)
        finally:
            server.should_exit = True
            thread.join()
