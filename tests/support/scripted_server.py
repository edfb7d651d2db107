"""Servers that give prepared replies, to put the client into situations that real servers are rarely in."""

from __future__ import annotations

import re
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import TypeVar

import trio

from fileserver.config import Address
from fileserver.protocol.requests import ASK_FOR_CODES

T = TypeVar("T")
HEALTHY = b'STATUS 13\r\n{"leader": 1}\r\n'


class Script:
    """A server that answers each request with the next of its replies. For None it closes the connection instead.

    Status requests get the next of ``statuses``, and once these have run out, a healthy one.
    """

    def __init__(self, *replies: bytes | None, statuses: Sequence[bytes | None] = ()) -> None:
        self._replies: Iterator[bytes | None] = iter(replies)
        self._statuses = iter(statuses)
        self.requests: list[bytes] = []
        """All but the status requests. Changes come without their ``once``."""
        self.identities: list[bytes] = []
        """The client and the number of each change."""

    async def serve(self, stream: trio.SocketStream) -> None:
        """Serve one connection."""
        async with stream:
            received = b""
            async for chunk in stream:
                received += chunk.removeprefix(ASK_FOR_CODES)
                if not _is_complete(received):
                    continue
                reply = self._reply_to(received)
                received = b""
                if reply is None:
                    return
                await stream.send_all(reply)
                if reply.endswith((b"closes\r\n", b"closes")):
                    return

    def _reply_to(self, request: bytes) -> bytes | None:
        if request == b"status\r\n":
            return next(self._statuses, HEALTHY)
        if request.startswith(b"once "):
            _, client, number, request = request.split(b" ", 3)
            self.identities.append(b"%b %b" % (client, number))
        self.requests.append(request)
        return next(self._replies)


class SlowServer(Script):
    """A server that gives the same reply to every request, after some time."""

    def __init__(self, delay_seconds: float, reply: bytes = b"OK 8\r\n") -> None:
        super().__init__(*[reply] * 100)
        self._delay_seconds = delay_seconds

    async def serve(self, stream: trio.SocketStream) -> None:
        """Serve one connection."""
        async with stream:
            async for chunk in stream:
                reply = self._reply_to(bytes(chunk).removeprefix(ASK_FOR_CODES))
                assert reply is not None
                if reply != HEALTHY:  # Wait by the client's clock, not by Trio's.
                    await trio.to_thread.run_sync(time.sleep, self._delay_seconds, abandon_on_cancel=True)
                with suppress(trio.BrokenResourceError):
                    await stream.send_all(reply)


class HastyServer(Script):
    """A server that replies to a change, and closes the connection, when it has received only the beginning."""

    def __init__(self, reply: bytes) -> None:
        super().__init__()
        self._reply = reply

    async def serve(self, stream: trio.SocketStream) -> None:
        """Serve one connection."""
        async with stream:
            while (await stream.receive_some()).removeprefix(ASK_FOR_CODES) == b"status\r\n":
                await stream.send_all(HEALTHY)
            await stream.send_all(self._reply)


def _is_complete(received: bytes) -> bool:
    """Return whether the request has its content, if it needs any. The tests use names that contain no line end."""
    has_content = re.match(rb"(once \S+ \d+ )?(write|append|cas|import-file)", received)
    return received.count(b"\r\n") >= (2 if has_content else 1)


@asynccontextmanager
async def scripted(*scripts: Script, host: str = "127.0.0.1", port: int = 0) -> AsyncIterator[tuple[Address, ...]]:
    """Run a server for each script and yield their addresses. Without ``port``, each has a free one."""
    async with trio.open_nursery() as nursery:
        addresses = []
        for script in scripts:
            (listener,) = await nursery.start(partial(trio.serve_tcp, script.serve, port, host=host))
            addresses.append(Address(host, listener.socket.getsockname()[1]))
        yield tuple(addresses)
        nursery.cancel_scope.cancel()


async def in_thread(call: Callable[[], T]) -> T:
    """Call a blocking function while the servers continue to run."""
    return await trio.to_thread.run_sync(call)
