"""Connects a gateway to scripted replies instead of a server."""

import asyncio
import socket

from fileserver.config import Address, ClusterConfig, ServerConfig
from fileserver.gateway.asyncio_channel import AsyncioChannel
from fileserver.protocol.requests import ASK_FOR_CODES

ADDRESS = Address("127.0.0.1", 1)
CONFIG = ClusterConfig(
    cluster="alone", servers=(ServerConfig(1, ADDRESS, ADDRESS, ADDRESS),), request_timeout_us=30_000_000
)
OK = b"OK\r\n"


def connecting_to(reply_to, servers, status=b"{}"):
    """Return a function that connects to a script. A reply that doesn't end its line is the last on its connection."""

    async def serve(sock):
        reader, writer = await asyncio.open_connection(sock=sock)
        try:
            async for received in reader:
                line = received.removeprefix(ASK_FOR_CODES)
                reply = b"STATUS %d\r\n%b\r\n" % (len(status), status) if line.startswith(b"status") else reply_to(line)
                writer.write(reply or b"")
                if reply is not None and not reply.endswith(b"\n"):
                    break
        finally:
            writer.close()

    async def connect(*_):
        ours, theirs = socket.socketpair()
        servers.append(asyncio.create_task(serve(theirs)))
        return (await asyncio.get_running_loop().create_connection(AsyncioChannel, sock=ours))[1]

    return connect
