"""An HTTP port: accept connections, time them out, and end them when the server stops."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from time import monotonic
from typing import Final

from fileserver.gateway.http.connection import Connection, Shared
from fileserver.gateway.http.tls import HttpsAcceptor
from fileserver.host.ports.binding import BACKLOG
from fileserver.host.ports.tls_acceptor import TlsPort
from raftnode.containment import keep_running

_CHECK_SECONDS: Final = 0.25
"""How often to look for silent clients. A timer for each request would cost more."""


async def serve_port(
    shared: Shared, tls: TlsPort | None, listeners: Sequence[socket.socket], stop: asyncio.Event, last_seconds: float
) -> None:
    """Serve an API until ``stop`` is set. Then close the sockets, and give requests ``last_seconds`` to finish."""
    loop = asyncio.get_running_loop()
    connections = shared.connections
    with ExitStack() as accepting:
        accepting.callback(asyncio.create_task(keep_running(partial(_check_deadlines, shared), asyncio.sleep)).cancel)
        if tls is None:
            for each in listeners:
                server = await loop.create_server(partial(Connection, shared), sock=each, backlog=BACKLOG)
                accepting.callback(server.close)
        else:
            acceptor = HttpsAcceptor(tls, shared.limits, shared.unauthenticated, partial(Connection, shared))
            acceptor.start(listeners)
            accepting.callback(acceptor.stop)
        await stop.wait()
    deadline = monotonic() + last_seconds
    if tasks := [each.shut_down() for each in connections]:
        _, unfinished = await asyncio.wait(tasks, timeout=last_seconds)
        for task in unfinished:
            task.cancel()
    # The end of the process would discard what the transports haven't sent yet.
    while monotonic() < deadline and any(each.is_delivering() for each in connections):  # noqa: ASYNC110 - no event
        await asyncio.sleep(_CHECK_SECONDS)


async def _check_deadlines(shared: Shared) -> None:
    while True:
        # Measured before the pause, so that what has arrived during a stall of this process is read first.
        now = monotonic()
        await asyncio.sleep(_CHECK_SECONDS)
        for each in shared.connections:
            each.tick(now)
