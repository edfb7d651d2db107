"""The gateway passes one end of each private connection to the server process, over a channel that can fill up."""

import asyncio
import os
import socket
from contextlib import suppress

import pytest

from fileserver.gateway import private_connections
from fileserver.gateway.private_connections import connect_privately

pytestmark = [pytest.mark.full, pytest.mark.linux("the capacity of a socket pair")]

CONNECTIONS = 40


async def connect_in_a_burst(*, server_reads: bool) -> tuple[int, list[BaseException]]:
    """Open more connections than the channel holds. Return how many the server has received, and the errors."""
    channel, server = socket.socketpair()
    channel.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1)  # The minimum holds about six messages.
    server.setblocking(False)
    _, writer = await asyncio.open_unix_connection(sock=channel)
    attempts = (connect_privately(channel, writer, "127.0.0.1", b"") for _ in range(CONNECTIONS))
    burst = asyncio.gather(*attempts, return_exceptions=True)
    received = []
    with server:
        while not burst.done():
            await asyncio.wait([burst], timeout=0.01)
            with suppress(BlockingIOError):
                while server_reads:
                    received += socket.recv_fds(server, 1, 1)[1]
        writer.close()
    for descriptor in received:
        os.close(descriptor)
    errors = [each for each in burst.result() if isinstance(each, BaseException)]
    for connection in {*burst.result()} - {*errors}:
        connection.close()
    await asyncio.sleep(0)  # Transports close their sockets in the next turn.
    return len(received), errors


def test_a_burst_waits_until_the_server_has_caught_up() -> None:
    assert asyncio.run(connect_in_a_burst(server_reads=True)) == (CONNECTIONS, [])


def test_a_server_that_hangs_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(private_connections, "_PATIENCE_SECONDS", 0.05)
    _, errors = asyncio.run(connect_in_a_burst(server_reads=False))
    assert {*map(str, errors)} == {"the server process doesn't respond"}
