"""Receives the gateway's messages, and the connections for the line protocol that it passes with them."""

from __future__ import annotations

import socket
from array import array
from collections.abc import Callable
from contextlib import suppress
from typing import Final, TypeAlias

import trio

from fileserver.host.ports.introductions import receive_introduction

Serve: TypeAlias = Callable[[socket.socket, str, bytes], None]
"""Takes over a connection, given the address and the user of its client."""

_RECEIVE_BYTES: Final = 16 * 1024
_ANCILLARY_BYTES: Final = socket.CMSG_SPACE(64 * array("i").itemsize)
_MESSAGES_MAX: Final = 64
"""How many messages are received before other work gets a turn."""


async def receive_from_gateway(channel: socket.socket, serve: Serve) -> bytes:
    """Wait for data, and serve the connections among it. Return nothing once the gateway has closed the channel.

    The kernel returns only one connection per call, and a busy server runs this task once per turn. If each connection
    of a burst took a turn, the last ones would time out, and their retries would queue behind them and time out too.
    """
    received = b""
    while not received:
        await trio.lowlevel.wait_readable(channel)
        with suppress(BlockingIOError):
            for _ in range(_MESSAGES_MAX):
                message = _receive_now(channel, serve)
                if not message:
                    return received
                received += message
    return received


def _receive_now(channel: socket.socket, serve: Serve) -> bytes:
    message, ancillary, _, _ = channel.recvmsg(_RECEIVE_BYTES, _ANCILLARY_BYTES, socket.MSG_DONTWAIT)
    for _, _, data in ancillary:
        for descriptor in array("i", data):
            client = socket.socket(fileno=descriptor)
            try:
                serve(client, *receive_introduction(client))
            except OSError:  # The system can't watch another socket. The gateway's other connections still work.
                client.close()
    return message
