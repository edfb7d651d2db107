"""Connections to the server that need neither its port nor a certificate.

Each is a pair of sockets, of which the server process gets one over the channel between the two processes.
"""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress
from time import monotonic
from typing import Final

from fileserver.gateway.asyncio_channel import AsyncioChannel
from fileserver.gateway.http.budget import refuse_spare
from fileserver.host.ports.introductions import send_introduction
from fileserver.platforms import server_sockets

_PATIENCE_SECONDS: Final = 5.0
_RETRY_SECONDS: Final = 0.01
_SEND_BUFFER_BYTES: Final = 512 * 1024
"""Linux doubles this, up to its limit. Then a piece of an upload takes one write, and wakes the server once."""


async def connect_privately(
    channel: socket.socket, writer: asyncio.StreamWriter, address: str, certified_user: bytes
) -> AsyncioChannel:
    """Return a new connection for the line protocol. ``writer`` is that of the channel. Raises OSError."""
    loop = asyncio.get_running_loop()
    ours, theirs = socket.socketpair()
    try:
        with theirs:
            refuse_spare(ours.fileno())
            ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _SEND_BUFFER_BYTES)
            send_introduction(ours, address, certified_user)
            await _pass_on(theirs, channel, writer)
            server_sockets.protect_in_transit(theirs, loop)
        _, connection = await loop.create_unix_connection(AsyncioChannel, sock=ours)
        return connection
    except BaseException:
        ours.close()
        raise


async def _pass_on(theirs: socket.socket, channel: socket.socket, writer: asyncio.StreamWriter) -> None:
    """Send a socket to the server process. A burst of uploads can fill the channel, which holds a few hundred."""
    deadline = monotonic() + _PATIENCE_SECONDS
    pause_seconds = 0.0  # One turn usually suffices, since uvloop sends what was written at its end.
    while True:
        if not writer.transport.get_write_buffer_size():  # Otherwise the message would end up in the middle of another.
            with suppress(BlockingIOError):
                socket.send_fds(channel, [b"\n"], [theirs.fileno()])
                return
        if monotonic() > deadline:
            raise BlockingIOError("the server process doesn't respond")
        await asyncio.sleep(pause_seconds)
        pause_seconds = _RETRY_SECONDS
