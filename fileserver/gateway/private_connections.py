"""Connections to the server that need neither its port nor a certificate.

Each is a pair of sockets, of which the server process gets one over the channel between the two processes.
"""

from __future__ import annotations

import asyncio
import socket
from typing import Final

from fileserver.gateway.asyncio_channel import AsyncioChannel
from fileserver.gateway.http.budget import refuse_spare
from fileserver.host.ports.introductions import send_introduction
from fileserver.platforms import server_sockets

_TURNS_MAX: Final = 100
"""How long to wait for the channel. Uvloop sends what was written only at the end of a turn of its loop."""
_SEND_BUFFER_BYTES: Final = 512 * 1024
"""Linux doubles this, up to its limit. Then a piece of an upload takes one write, and wakes the server once."""


async def connect_privately(
    channel: socket.socket, writer: asyncio.StreamWriter, address: str, certified_user: bytes
) -> AsyncioChannel:
    """Return a new connection for the line protocol. ``writer`` is that of the channel. Raises OSError."""
    turns = 0
    while writer.transport.get_write_buffer_size():  # The message would end up in the middle of another.
        turns += 1
        if turns > _TURNS_MAX:
            raise BlockingIOError("the server process doesn't respond")
        await asyncio.sleep(0)
    loop = asyncio.get_running_loop()
    ours, theirs = socket.socketpair()
    try:
        with theirs:
            refuse_spare(ours.fileno())
            ours.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _SEND_BUFFER_BYTES)
            send_introduction(ours, address, certified_user)
            socket.send_fds(channel, [b"\n"], [theirs.fileno()])
            server_sockets.protect_in_transit(theirs, loop)
        _, connection = await loop.create_unix_connection(AsyncioChannel, sock=ours)
        return connection
    except BaseException:
        ours.close()
        raise
