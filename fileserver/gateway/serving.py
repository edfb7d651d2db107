"""What the gateway does: serve the application on the sockets that the server process has sent."""

from __future__ import annotations

import asyncio
import json
import logging
import os
import signal
import socket
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import attrs
import uvicorn
from starlette.types import ASGIApp

from fileserver.config import parse_config
from fileserver.gateway.http.metrics import HttpMetrics
from fileserver.gateway.http.port import S3Port
from fileserver.gateway.http.tls import HttpsServer, follow_certificates
from fileserver.gateway.http_connection import HttpConnection, PathOnly, WholeBody
from fileserver.gateway.private_connections import connect_privately
from fileserver.gateway.rest.app import make_app
from fileserver.gateway.rest.probes import Probes
from fileserver.gateway.s3.app import make_application
from fileserver.gateway.s3.guard import guarded
from fileserver.host.http_limits import REQUEST_SECONDS, ConnectionLimits

HEARTBEAT_SECONDS: Final = 0.5
LAST_RESPONSES_SECONDS: Final = 3
"""How long requests can go on after SIGTERM."""
_ANSWER_BYTES_MAX: Final = 64 * 1024 * 1024
_LISTENERS_MAX: Final = 64


async def serve(server_id: int, channel: socket.socket) -> None:
    """Tell the server process that this one is ready, get the listening sockets from it, and serve."""
    try:
        channel.sendall(b"\n")
        _, descriptors, *_ = socket.recv_fds(channel, 1, _LISTENERS_MAX)
        reader, writer = await asyncio.open_unix_connection(sock=channel, limit=_ANSWER_BYTES_MAX)
        text, directory, certificates, ports = json.loads(await reader.readuntil(b"\n"))
    except (ConnectionError, asyncio.IncompleteReadError):
        return  # The server process has ended.
    listeners: dict[str, list[socket.socket]] = {"http": [], "s3": []}
    for port, descriptor in zip(ports, descriptors, strict=True):
        listeners[port].append(socket.socket(fileno=descriptor))
    config = attrs.evolve(parse_config(text), directory=Path(directory))
    metrics = HttpMetrics()
    probes = Probes(reader, writer, metrics.text)
    make: Callable[[uvicorn.Config], uvicorn.Server] = uvicorn.Server
    limits = ConnectionLimits.of(config)
    to_other_servers = s3_tls = None
    if certificates:
        encryption = follow_certificates(config, server_id, certificates)
        to_other_servers = encryption.dialling("client")
        s3_tls = encryption.ports.get("s3")
        if "http" in encryption.ports:
            make = partial(HttpsServer, port=encryption.ports["http"], limits=limits)
    connect = partial(connect_privately, channel, writer)
    app = make_app(config, server_id, probes, connect, to_other_servers)
    server = make_server(metrics.counting(app), limits, make)

    async def follow_server() -> None:
        with suppress(ConnectionError):  # It was killed before it had read everything.
            await probes.receive()
        os._exit(0)  # The server process has ended.

    async def send_heartbeats() -> None:
        while True:
            writer.write(b"\n")
            await asyncio.sleep(HEARTBEAT_SECONDS)

    tasks = [asyncio.create_task(each()) for each in (follow_server, send_heartbeats)]
    stop = asyncio.Event()
    s3_port = S3Port(guarded(make_application(config, connect), config), limits, metrics.s3, s3_tls)

    async def notice_stop() -> None:
        while not server.should_exit:  # Uvicorn handles the signals.  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        stop.set()

    signal.signal(signal.SIGTERM, server.handle_exit)  # Uvicorn raises the signal again when it has finished.
    await asyncio.gather(
        server.serve(listeners["http"]), notice_stop(), s3_port.serve(listeners["s3"], stop, LAST_RESPONSES_SECONDS)
    )
    for task in tasks:
        task.cancel()


def make_server(
    app: ASGIApp, limits: ConnectionLimits, make: Callable[[uvicorn.Config], uvicorn.Server] = uvicorn.Server
) -> uvicorn.Server:
    """Make an HTTP server for the application, with our settings."""
    return make(
        uvicorn.Config(
            PathOnly(WholeBody(app)),
            http=partial(HttpConnection, limits),  # type: ignore[arg-type]  # Uvicorn only calls it.
            ws="none",
            loop="asyncio",
            log_config=None,
            log_level=logging.ERROR,
            access_log=False,
            server_header=False,
            proxy_headers=False,
            timeout_keep_alive=round(REQUEST_SECONDS),
            timeout_graceful_shutdown=LAST_RESPONSES_SECONDS,
        )
    )
